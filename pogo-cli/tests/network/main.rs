//! Tests the `pogo` binary across network namespaces and containers.
//!
//! This is a separate test binary because it has extra prerequisites. See `scripts/test.sh --help`.
#![cfg(target_os = "linux")]

#[cfg(test)]
mod addresses;
#[cfg(test)]
mod agent;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod compose;
#[cfg(test)]
mod container_init;
#[cfg(test)]
mod counters;
#[cfg(test)]
mod delayed_demo;
#[cfg(test)]
mod http;
#[cfg(test)]
mod lan;
#[cfg(feature = "libp2p")]
#[cfg(test)]
mod libp2p;
#[cfg(test)]
mod manual_commands;
#[cfg(test)]
mod names;
#[cfg(test)]
mod namespace;
#[cfg(test)]
mod netsplit;
#[cfg(test)]
mod power_failure;
#[cfg(test)]
mod processes;
#[cfg(test)]
mod refusals;
#[cfg(test)]
mod schedules;
#[cfg(test)]
mod scripts;
#[cfg(test)]
mod spans;
#[cfg(test)]
mod wait;
