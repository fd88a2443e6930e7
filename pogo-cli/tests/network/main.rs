//! Tests the `pogo` binary across network namespaces and containers.
//!
//! This is a separate test binary because it has extra prerequisites. See `scripts/test.sh --help`.
#![cfg(target_os = "linux")]

#[cfg(test)]
mod agent;
#[cfg(test)]
mod calls_under_faults;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod compose;
#[cfg(test)]
mod container_init;
#[cfg(test)]
mod credentials;
#[cfg(test)]
mod data_syncs;
#[cfg(test)]
mod demo_on_slow_host;
#[cfg(test)]
mod discovery;
#[cfg(test)]
mod documented_commands;
#[cfg(test)]
mod http;
#[cfg(test)]
mod lan_checks;
#[cfg(feature = "libp2p")]
#[cfg(test)]
mod libp2p;
#[cfg(test)]
mod name_conflicts;
#[cfg(test)]
mod netsplit;
#[cfg(test)]
mod power_failure;
#[cfg(test)]
mod process_cleanup;
#[cfg(test)]
mod processes;
#[cfg(test)]
mod refused_connections;
#[cfg(test)]
mod run_intervals;
#[cfg(test)]
mod schedules;
#[cfg(test)]
mod silent_streams;

#[cfg(test)]
use pogo_test_support::{lan, namespace, wait::blocking as wait};
