# shellcheck shell=bash
# Runs stages, overlaps those that compute with those that wait, and prints a summary. Sourced by scripts/test.sh.

# The process groups of the stages that run in the background.
background_groups=()

print_heading() {
    printf '%-11s %-7s %6s %6s\n' stage result wall CPU
}

# Runs the stage $1, and writes its line of the summary to a file. $2 is 1 if its output should be shown meanwhile.
#
# The CPU time covers the processes that the stage has waited for, and therefore no containers.
run_stage() {
    local stage=$1 verbose=$2 log=$LOGS/$1.log TIMEFORMAT='%0R %0U %0S' status outcome=ok wall user system
    local terminal=/dev/null
    if ((verbose)); then terminal=/dev/stdout; fi
    # Inside `if` or `||`, bash would ignore `set -e` and with it every error of the stage but the last.
    set +e
    { time (set -e; "stage_$stage") 2>&1 | tee "$log" >>"$terminal"; } 2>"$LOGS/$stage.time"
    status=${PIPESTATUS[0]}
    set -e

    if ((status != 0)); then outcome=FAILED; fi
    read -r wall user system < <(tail -n 1 "$LOGS/$stage.time")
    printf '%-11s %-7s %5ds %5ds  %s\n' "$stage" "$outcome" "$wall" "$((user + system))" \
        "$(sed -nE 's/^(summary:| *Summary \[[^]]*\]) //p' "$log" | tail -n 1 | sed -E 's/, [0-9]+ skipped$//')" |
        tee "$LOGS/$stage.result"
    if ((status != 0)); then
        if ((!verbose)); then tail -n 200 "$log" | cut -c -400; fi
        # Server and agent logs can push the cause out of the last lines.
        grep -a -m 8 -A 8 'panicked at' "$log" | cut -c -400 || true
        echo "stage '$stage' failed; its full output is in $log"
    fi
}

has_passed() {
    grep -qs "^$1 *ok " "$LOGS/$1.result"
}

# Runs the stages $2... one after another. $1 is the same as $2 of `run_stage`.
run_in_sequence() {
    local stage
    for stage in "${@:2}"; do run_stage "$stage" "$1"; done
}

# Starts the stages $@ at the lowest priority, so that they use only the CPU time that other stages leave.
start_in_background() {
    # With job control, the stages get a process group, through which an interrupted run can end them all.
    set -m
    (
        # Linux compares priorities only within a session, so this must not start a new one.
        renice -n 19 -p "$BASHPID" >/dev/null
        run_in_sequence 0 "$@"
    ) </dev/null &
    set +m
    background_groups+=($!)
    trap stop_background EXIT
}

stop_background() {
    local group
    for group in $(jobs -pr); do kill -- "-$group"; done
}

# Runs the stages $@. Those in WAITING_STAGES run beside COMPUTING_STAGES and COMPILING_STAGES. All others run alone.
run_overlapped() {
    local stage waiting=() computing=() compiling=()
    for stage in "$@"; do
        if [[ " ${WAITING_STAGES[*]} " == *" $stage "* ]]; then
            waiting+=("$stage")
        elif [[ " ${COMPUTING_STAGES[*]} " == *" $stage "* ]]; then
            computing+=("$stage")
        elif [[ " ${COMPILING_STAGES[*]} " == *" $stage "* ]]; then
            compiling+=("$stage")
        else
            run_stage "$stage" 0
        fi
    done
    if [[ ${#waiting[@]} -eq 0 ]]; then
        run_in_sequence 0 "${computing[@]}" "${compiling[@]}"
        return
    fi
    start_in_background "${computing[@]}"
    start_in_background "${compiling[@]}"
    run_in_sequence 0 "${waiting[@]}"
    # The summary counts a stage without a result as failed.
    wait "${background_groups[@]}" || true
}

# Prints the results of the stages $@, and their total CPU time.
print_summary() {
    local stage
    printf '\nsummary\n'
    print_heading
    for stage in "$@"; do
        if [[ -f $LOGS/$stage.result ]]; then cat "$LOGS/$stage.result"; else printf '%-11s not run\n' "$stage"; fi
    done | awk -v wall="$SECONDS" '{ print; cpu += $4 } END { printf "%-19s %5ds %5ds\n", "total", wall, cpu }'
}
