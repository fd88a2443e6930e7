#!/usr/bin/env bash
# Runs the test stages and prints a summary. The stages and their requirements are defined in scripts/test/.
set -euo pipefail
if ((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1] < 404)); then
    echo "this script needs Bash 4.4 or newer, but this is $BASH_VERSION (on macOS: brew install bash)" >&2
    exit 2
fi
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# Some systems keep the network tools outside a user's PATH.
PATH+=:/usr/sbin:/sbin

# A build from scratch has no use for incremental state or small codegen units, and a panic names its line without debug info.
if [[ ${POGO_INCREMENTAL:-} != 1 ]]; then
    export CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_INCREMENTAL=0
fi

QUICK_STAGES=(fmt rules links scripts clippy pure test)
STAGES=("${QUICK_STAGES[@]}" agent doctest doc package demo sim counts network wan stores faults containers browser api alerts)
SOAK_STAGES=("${STAGES[@]}" versions mutants msrv semver platforms deny workflows book)
# The stages that need the Linux kernel, or programs that the script installs only on Linux.
LINUX_STAGES="counts network wan stores faults containers browser alerts versions mutants platforms latency"

mkdir -p "${CARGO_TARGET_DIR:-target}/test-logs"
TARGET=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)
LOGS=$TARGET/test-logs

source scripts/test/requirements.sh
source scripts/test/lint.sh
source scripts/test/stages.sh
source scripts/test/release.sh

usage() {
    cat <<'TEXT'
usage: scripts/test.sh [--quick | --soak] [--yes] [--verbose] [STAGE...]

Runs the named stages, or all stages of the tier.

tiers:
  --quick     format, lint, unit and in-process tests (the stages marked *); needs no Docker, browser or root
  (default)   all stages: tests every behaviour at least once, as CI does
  --soak      all stages, with many more repetitions, the release build and the release checks

stages:
* fmt         formatting (cargo fmt --check)
* rules       the conventions in CONTRIBUTING.md that a text search can check
* links       the manual's links, anchors, paths and rule numbers, and that SUMMARY.md lists every page
* scripts     linters for shell, Python and JavaScript files
* clippy      clippy on every target
* pure        clippy on pogo-core without its runtime (no tokio, clock or randomness)
* test        unit tests and in-process cluster tests
  agent       the pogo program and the examples, as real processes
  doctest     the code examples in the documentation
  doc         the API documentation builds without warnings
  package     the crates can be packaged, and examples build outside the checkout from the packages (soak: and from git)
  demo        the demo kills members, loses no child and runs none twice
  sim         random clusters keep every invariant in the simulator
  counts      messages, allocations, instructions and memory stay within their limits
  network     agents under partitions and packet loss, in network namespaces
  wan         every member is replaced and the key is rotated, across three simulated regions
  stores      the etcd and Redis backends against real servers that fail
  faults      entities stay linearizable on all four backends under kills, freezes, partitions and restarts
  containers  the container image, the Compose files and the Debian package
  browser     the dashboard in Chromium
  api         the HTTP API matches its OpenAPI document
  alerts      every Prometheus alert fires when it should

soak tier only:
  versions    the Redis tests, including the conformance suite, on current Valkey and Redis releases
  mutants     the simulator and the backend tests detect every mutant
  msrv        every target compiles with the minimum supported Rust version
  semver      the public API is compatible with the last release
  platforms   clippy for macOS and Windows
  deny        the licences and sources of all dependencies are allowed by deny.toml
  workflows   actionlint on the GitHub Actions workflows
  book        mdBook builds the manual without warnings

benchmark, run only if named:
  latency     checks limits on real time, one test at a time; needs an idle machine

options:
  --yes       install missing programs without asking (the default if there is no terminal)
  --verbose   show the output of each stage while it runs
  --help      show this text

environment:
  POGO_INCREMENTAL=1   share the build of a plain `cargo test`: slower and larger at first, but faster after an edit

A stage is never skipped because a program is missing. On systems other than Linux, a tier omits the stages that need
Linux and names them in its summary. docs/development/testing.md lists what each stage needs.
TEXT
}

usage_error() {
    echo "$1; see scripts/test.sh --help" >&2
    exit 2
}

is_supported_here() {
    [[ $(uname -s) == Linux || " $LINUX_STAGES " != *" $1 "* ]]
}

# Adds each of the stages $@ to `selected`, or to `omitted` if it cannot run on this system.
select_supported() {
    local stage
    for stage in "$@"; do
        if is_supported_here "$stage"; then selected+=("$stage"); else omitted+=("$stage"); fi
    done
}

# Runs a stage and adds its result to the summary, with its last output line that starts with "summary:".
run_stage() {
    local stage=$1 log="$LOGS/$1.log" began=$SECONDS status outcome=ok result
    printf '%-11s ' "$stage"
    # Inside `if` or `||`, bash would ignore `set -e` and with it every error of the stage but the last.
    set +e
    if ((verbose)); then
        echo
        (set -e; "stage_$stage") 2>&1 | tee "$log"
        status=${PIPESTATUS[0]}
    else
        (set -e; "stage_$stage") >"$log" 2>&1
        status=$?
    fi
    set -e

    if ((status != 0)); then outcome=FAILED; fi
    printf -v result '%-7s %4ds  %s' "$outcome" "$((SECONDS - began))" \
        "$(sed -nE 's/^(summary:| *Summary \[[^]]*\]) //p' "$log" | tail -n 1 | sed -E 's/, [0-9]+ skipped$//')"
    echo "$result"
    results+=("$(printf '  %-11s %s' "$stage" "$result")")
    if ((status != 0)); then
        failed+=("$stage")
        if ((!verbose)); then tail -n 200 "$log" | cut -c -400; fi
        # Server and agent logs can push the cause out of the last lines.
        grep -a -m 8 -A 8 'panicked at' "$log" | cut -c -400 || true
        echo "stage '$stage' failed; its full output is in $log"
    fi
}

main() {
    local assume_yes=0 verbose=0 tier='' selected=() omitted=() failed=() results=() argument stage
    for argument in "$@"; do
        case $argument in
            --quick | --soak)
                [[ ${tier:-$argument} == "$argument" ]] || usage_error "--quick and --soak cannot be combined"
                tier=$argument
                ;;
            --yes) assume_yes=1 ;;
            --verbose) verbose=1 ;;
            --help | -h) usage; exit 0 ;;
            *)
                declare -F "stage_$argument" >/dev/null || usage_error "unknown stage or option '$argument'"
                is_supported_here "$argument" || usage_error "the stage '$argument' needs Linux"
                selected+=("$argument")
                ;;
        esac
    done
    if [[ ${#selected[@]} -eq 0 ]]; then
        case $tier in
            --quick) select_supported "${QUICK_STAGES[@]}" ;;
            --soak) select_supported "${SOAK_STAGES[@]}" ;;
            *) select_supported "${STAGES[@]}" ;;
        esac
    fi
    if [[ $tier == --soak ]]; then export POGO_SOAK=1; fi

    install_missing "$assume_yes" "${selected[@]}"
    for stage in "${selected[@]}"; do run_stage "$stage"; done

    printf '\nsummary (%ds in total)\n' "$SECONDS"
    printf '%s\n' "${results[@]}"
    if [[ ${#omitted[@]} -gt 0 ]]; then echo "not run, because they need Linux: ${omitted[*]}"; fi
    if [[ ${#failed[@]} -gt 0 ]]; then
        echo "to repeat the failed stages: scripts/test.sh ${tier:+$tier }${failed[*]}"
    fi
    # Counts stages, not tests, because a stage can also fail to build.
    echo "stages: $((${#selected[@]} - ${#failed[@]})) passed, ${#failed[@]} failed"
    [[ ${#failed[@]} -eq 0 ]]
}

main "$@"
