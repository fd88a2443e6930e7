# shellcheck shell=bash
# Builds the programs of all selected stages at once, and runs them without cargo. Sourced by scripts/test.sh.
#
# A stage that waits must not call cargo, because a stage in the background may hold the lock on the build directory.

# Every build selects the whole workspace and a test or example. Any other selection would resolve different features,
# and cargo would compile the dependencies again.
WORKSPACE=(--locked --workspace)

# Prints the cargo options that select the programs of the stage $1, if it has any.
targets_of() {
    case $1 in
        # --tests would omit the programs with `test = false`, even if another option names them.
        test | compute) echo --lib '--test=*' ;;
        search | latency) echo --lib '--test=*' --examples ;;
        agent) echo --test=main --examples ;;
        network | containers) echo --test=network --examples ;;
        stores | load | versions) echo --test=stores --examples ;;
        faults | upgrade) echo --test=faults --examples ;;
        browser) echo --test=browser ;;
        sim | counts | wan | api | kubernetes) echo --examples ;;
    esac
}

# Prints the cargo options for the programs of the stages $@, one on each line.
targets_of_all() {
    local stage options
    options=$(for stage in "$@"; do targets_of "$stage"; done | tr ' ' '\n' | sort -u)
    if [[ $options == *'--test=*'* ]]; then options=$(grep -v '^--test=[a-z]' <<<"$options"); fi
    if [[ -n $options ]]; then echo "$options"; fi
}

# Builds BUILD_TARGETS, and records where the test programs are.
stage_build() {
    local option tests=()
    for option in "${BUILD_TARGETS[@]}"; do
        if [[ $option != --examples ]]; then tests+=("$option"); fi
    done
    if [[ ${#tests[@]} -gt 0 ]]; then
        cargo metadata --locked --format-version 1 >"$LOGS/cargo-metadata.json"
        cargo nextest list "${WORKSPACE[@]}" --cargo-quiet "${tests[@]}" --list-type binaries-only --message-format json \
            >"$LOGS/binaries.json"
    fi
    if [[ ${BUILD_TARGETS[*]} == *--examples* ]]; then cargo build "${WORKSPACE[@]}" --quiet --examples --bins; fi
}

# Followed by the name of a profile in .config/nextest.toml, which selects and schedules the tests.
NEXTEST=(cargo nextest run --cargo-metadata "$LOGS/cargo-metadata.json" --binaries-metadata "$LOGS/binaries.json")
# Tests in a module named `soak` repeat what other tests cover.
if ! is_soak; then NEXTEST+=(--filterset 'not test(/(^|::)soak::/)'); fi
NEXTEST+=(--profile)

# Runs the store tests with the options $@. With nextest's process for each test, they could not share their servers.
run_store_tests() (
    local program
    program=$(grep -oE '"[^"]*/out/stores-[0-9a-f]+"' "$LOGS/binaries.json" | tr -d '"')
    cd tests && CARGO_MANIFEST_DIR=$PWD RUST_TEST_THREADS=${RUST_TEST_THREADS:-6} timeout --foreground 40m "$program" "$@"
)

# Prints the path of the pogo program with all backends. Only the soak tier uses the release build.
tier_program() {
    if is_soak; then scripts/program.sh; else echo "$TARGET/debug/pogo"; fi
}
