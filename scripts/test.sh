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
# A plain `cargo test` is not optimized, and its searches are small.
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/test/rustc-wrapper.sh POGO_DEEP=1
if [[ " $* " == *" --soak "* ]]; then export POGO_SOAK=1; fi

QUICK_STAGES=(test compute)
# These stages mostly wait for timers and servers.
WAITING_STAGES=(agent network wan stores faults containers browser api alerts manifests)
LINT_STAGES=(fmt rules links scripts clippy minimal doc)
# No test in the next two lists depends on real time, so they can run at the lowest priority. Each list often uses only one
# core, so they also run beside each other. Only the second takes cargo's lock on the build directory.
COMPUTING_STAGES=(compute sim counts)
COMPILING_STAGES=(doctest package "${LINT_STAGES[@]}")
DEFAULT_STAGES=("${QUICK_STAGES[@]}" load "${WAITING_STAGES[@]}" sim counts doctest package)
SOAK_STAGES=("${DEFAULT_STAGES[@]}" search demo versions upgrade mutants msrv semver platforms deny workflows book)
# The stages that need the Linux kernel, or programs that the script installs only on Linux.
LINUX_STAGES="counts network wan stores load faults containers browser alerts versions upgrade mutants platforms latency kubernetes"

mkdir -p "${CARGO_TARGET_DIR:-target}/test-logs"
TARGET=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)
LOGS=$TARGET/test-logs
# The tests have their own local token, and get no waiver from the caller.
export XDG_STATE_HOME=$TARGET/test-state
unset POGO_ACCEPT_LOCAL_CLIENTS POGO_ACCEPT_LOSS

is_soak() {
    [[ ${POGO_SOAK:-} == 1 ]]
}

source scripts/test/requirements.sh
source scripts/test/runner.sh
source scripts/test/build.sh
source scripts/test/lint.sh
source scripts/test/stages.sh
source scripts/test/search.sh
source scripts/test/upgrade.sh
source scripts/test/release.sh
source scripts/test/kubernetes/stage.sh

usage() {
    cat <<'TEXT'
usage: scripts/test.sh [--quick | --soak] [--yes] [--verbose] [tests] [lints] [STAGE...]

Builds once, and then runs the named stages. `tests` stands for the tests of the tier, and is the default. `lints` stands
for the lints. CI runs both.

tiers:
  --quick     unit and in-process tests (the stages marked *); needs no Docker, browser or root
  (default)   tests every behaviour once, with fixed seeds; the stages that compute run beside those that wait
  --soak      one stage at a time, with many more repetitions, the release build and the release checks

tests:
* test        unit tests and in-process cluster tests
* compute     tests in virtual time: scenarios, saved plans, fault tests and exhaustive searches; the macro's errors
  load        the store tests that need an idle machine
  agent       the pogo program and the examples, as real processes
  network     agents under partitions and packet loss, in network namespaces
  wan         every member is replaced and the key is rotated, across three simulated regions
  stores      the etcd, Redis and PostgreSQL backends against real servers that fail
  faults      entities stay linearizable on all backends under kills, freezes, partitions and restarts
  containers  the container image, the Compose files and the Debian package
  browser     the dashboard in Chromium
  api         the HTTP API matches its OpenAPI document
  alerts      every Prometheus alert fires when it should
  manifests   the Kubernetes manifests match Kubernetes' schemas
  sim         random clusters keep every promise and invariant in the simulator
  counts      messages, allocations, instructions and memory stay within their limits, and grow linearly
  doctest     the code examples in the documentation
  package     the crates can be packaged (soak: examples build outside the checkout, from the packages and from git)

soak tier only:
  search      the simulator and the random tests with new seeds; saves each failing plan
  demo        the README's first command builds without bench and sim, and both demos lose nothing
  versions    the Redis and PostgreSQL tests, including the conformance suite, on current releases
  upgrade     a cluster of the last release is upgraded and rolled back, on every backend
  mutants     the simulator and the backend tests detect every mutant
  msrv        every target compiles with the minimum supported Rust version
  semver      the last release's examples and the code of its manual still work
  platforms   clippy for macOS and Windows
  deny        the licences and sources of all dependencies are allowed by deny.toml
  workflows   actionlint on the GitHub Actions workflows
  book        mdBook builds the manual without warnings

lints:
  fmt         formatting (cargo fmt --check)
  rules       the conventions in CONTRIBUTING.md that a text search can check
  links       the manual's links, anchors, paths and rule numbers, and that SUMMARY.md lists every page
  scripts     linters for shell, Python and JavaScript files
  clippy      clippy on every target
  minimal     clippy without default features, on pogo-core (no tokio, clock or randomness) and on the demo's program
  doc         the API documentation builds without warnings

run only if named:
  kubernetes  the manifests on a real cluster: scaling, updates, a broken release, crashes and backups
  latency     checks limits on real time, one test at a time; needs an idle machine

options:
  --yes       install missing programs without asking (the default if there is no terminal)
  --verbose   run one stage at a time, and show its output
  --help      show this text

environment:
  POGO_INCREMENTAL=1          build incrementally and with line numbers: slower and larger at first, but faster after an edit
  POGO_FIRST_SEED=N           start the random tests at this seed (default: 0; for `search`, a new one)
  POGO_SEARCH_MINUTES=N       for `search`: how long the simulator runs (default: 10)
  POGO_RELEASED_MEMBER=PATH   for `upgrade`: the program `upgrade_member`, already built against the last release
  POGO_KUBECONFIG=PATH        for `kubernetes`: use this cluster instead of starting a private one
  POGO_LOAD_IMAGE=COMMAND     loads the image archive in its last argument into that cluster

A stage is never skipped because a program is missing. On systems other than Linux, a tier omits the stages that need
Linux and names them in its summary. design/testing.md lists what each stage needs.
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

# Adds the stage $1 to `selected`, or the stages of the group with that name.
select_by_name() {
    case $1/$tier in
        tests/--quick) select_supported "${QUICK_STAGES[@]}" ;;
        tests/--soak) select_supported "${SOAK_STAGES[@]}" ;;
        tests/*) select_supported "${DEFAULT_STAGES[@]}" ;;
        lints/*) select_supported "${LINT_STAGES[@]}" ;;
        *)
            if [[ $1 == build ]] || ! declare -F "stage_$1" >/dev/null; then usage_error "unknown stage or option '$1'"; fi
            is_supported_here "$1" || usage_error "the stage '$1' needs Linux"
            selected+=("$1")
            ;;
    esac
}

check_settings() {
    [[ ${POGO_FIRST_SEED:-0} =~ ^(0|[1-9][0-9]{0,17})$ ]] || usage_error "POGO_FIRST_SEED must be a number of at most 18 digits"
    [[ ${POGO_SEARCH_MINUTES:-1} =~ ^[0-9]*[1-9][0-9]*$ ]] || usage_error "POGO_SEARCH_MINUTES must be a whole number above 0"
}

main() {
    local assume_yes=0 verbose=0 tier='' names=() selected=() omitted=() failed=() build=() argument stage
    for argument in "$@"; do
        case $argument in
            --quick | --soak)
                [[ ${tier:-$argument} == "$argument" ]] || usage_error "--quick and --soak cannot be combined"
                tier=$argument
                ;;
            --yes) assume_yes=1 ;;
            --verbose) verbose=1 ;;
            --help | -h) usage; exit 0 ;;
            *) names+=("$argument") ;;
        esac
    done
    for argument in "${names[@]:-tests}"; do select_by_name "$argument"; done
    check_settings

    mapfile -t BUILD_TARGETS < <(targets_of_all "${selected[@]}")
    if [[ ${#BUILD_TARGETS[@]} -gt 0 ]]; then build=(build); fi
    install_missing "$assume_yes" "${build[@]}" "${selected[@]}"
    for stage in "${build[@]}" "${selected[@]}"; do rm -f "$LOGS/$stage.result"; done

    if [[ ${#build[@]} -gt 0 ]]; then echo "the first build takes 10 to 20 minutes on two cores"; fi
    print_heading
    run_in_sequence "$verbose" "${build[@]}"
    if [[ ${#build[@]} -gt 0 ]] && ! has_passed build; then exit 1; fi
    if ((verbose)) || is_soak; then run_in_sequence "$verbose" "${selected[@]}"; else run_overlapped "${selected[@]}"; fi

    print_summary "${build[@]}" "${selected[@]}"
    for stage in "${selected[@]}"; do has_passed "$stage" || failed+=("$stage"); done
    if [[ ${#omitted[@]} -gt 0 ]]; then echo "not run, because they need Linux: ${omitted[*]}"; fi
    if [[ ${#failed[@]} -gt 0 ]]; then
        echo "to repeat the failed stages: ${POGO_FIRST_SEED:+POGO_FIRST_SEED=$POGO_FIRST_SEED }scripts/test.sh ${tier:+$tier }${failed[*]}"
    fi
    # Counts stages, not tests, because a stage can also fail to build.
    echo "stages: $((${#selected[@]} - ${#failed[@]})) passed, ${#failed[@]} failed"
    [[ ${#failed[@]} -eq 0 ]]
}

main "$@"
