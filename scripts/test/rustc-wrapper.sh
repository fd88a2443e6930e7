#!/usr/bin/env bash
# Cargo runs this script in place of rustc for the crates of the workspace. It optimizes the libraries that compute, but
# not their test programs. A Cargo profile cannot distinguish the two.

# The other packages mostly wait for I/O, and would take several times as long to build.
PACKAGES=(pogo-backend pogo-core pogo-entity pogo-gossip pogo-membership-gossip pogo-membership-libp2p pogo-membership-memory
    pogo-net pogo-runtime pogo-schedule pogo-sim pogo-test-support)
# These test programs compute, so optimizing them saves more time than it costs. Each entry is a package and a target.
TEST_PROGRAMS=(pogo-backend::pogo_backend pogo-core::pogo_core pogo-entity::pogo_entity pogo-gossip::pogo_gossip
    pogo-membership-memory::pogo_membership_memory pogo-runtime::pogo_runtime)

should_optimize() {
    # Cargo passes a level if the profile optimizes, as in a release build.
    if [[ " $* " == *" opt-level="* ]]; then return 1; fi

    if [[ " $* " == *" --test "* ]]; then
        [[ " ${TEST_PROGRAMS[*]} " == *" ${CARGO_PKG_NAME:-}::${CARGO_CRATE_NAME:-} "* ]]
    else
        [[ " ${PACKAGES[*]} " == *" ${CARGO_PKG_NAME:-} "* ]]
    fi
}

# Optimization would otherwise turn off debug assertions and overflow checks.
if should_optimize "$@"; then exec "$@" -C opt-level=1 -C debug-assertions=on; fi
exec "$@"
