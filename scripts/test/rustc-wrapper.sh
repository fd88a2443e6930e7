#!/usr/bin/env bash
# Cargo runs this script in place of rustc for the crates of the workspace. It turns optimization off for test programs,
# which a Cargo profile cannot do without also turning it off for their libraries.

# These test programs compute, so optimizing them saves more time than it costs. Each entry is a package and a target.
OPTIMIZED=(pogo-core::pogo_core pogo-entity::pogo_entity pogo-gossip::pogo_gossip)

target=${CARGO_PKG_NAME:-}::${CARGO_CRATE_NAME:-}
if [[ " $* " == *" --test "* && " ${OPTIMIZED[*]} " != *" $target "* ]]; then exec "$@" -C opt-level=0; fi
exec "$@"
