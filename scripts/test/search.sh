# shellcheck shell=bash
# The soak stage that looks for bugs with new seeds. All other stages use fixed seeds. Sourced by scripts/test.sh.

# The distance between two first seeds, which is more than one search uses.
SEEDS_PER_SEARCH=10000000

stage_search() {
    local first=${POGO_FIRST_SEED:-$(((RANDOM << 15 | RANDOM) * SEEDS_PER_SEARCH))} minutes=${POGO_SEARCH_MINUTES:-10}
    local findings=$TARGET/search/$first log=$LOGS/search.json tests=pass status=0 program summary
    program=$(tier_program)
    mkdir -p "$findings"
    echo "searching from seed $first; failures are saved in $findings"

    "$program" sim --seeds "$first..$((first + SEEDS_PER_SEARCH))" --minutes "$minutes" --nodes 5 --children 20 --seconds 60 \
        --no-shrink --json --save "$findings" >"$log" || status=$?
    without_plans "$log"
    summary=$(simulator_summary "$log")
    if ! run_profiles "$first" 1000 "$findings"; then tests=fail status=1; fi

    # These tests run once at their default sizes. A failed one prints its seed, and its plan if it has one.
    if POGO_SOAK='' POGO_FIRST_SEED=$first PROPTEST_RNG_SEED=$first "${NEXTEST[@]}" search 2>&1 | tee "$findings/tests.log"; then
        rm "$findings/tests.log"
    else
        tests=fail status=1
    fi

    if ((status == 0)); then rmdir "$findings"; else echo "to repeat: POGO_FIRST_SEED=$first scripts/test.sh search"; fi
    echo "summary: $(number_in "$summary" seeds) seeds from $first, $(number_in "$summary" violations) violations;" \
        "the profiles and the random tests $tests"
    return "$status"
}
