//! Tests entities in real processes under injected faults, on every backend.
//!
//! A scenario consists of a member program in `programs` and a [`fault::Workload`]. The modules `cluster` and `fault` are
//! independent of both. See `scripts/test.sh --help` for the prerequisites.
#![cfg(target_os = "linux")]

#[cfg(test)]
mod carts;
#[cfg(test)]
mod cluster;
#[cfg(test)]
#[path = "../programs/control.rs"]
mod control;
#[cfg(test)]
mod expulsion;
#[cfg(test)]
mod failover;
#[cfg(test)]
mod fault;
#[cfg(test)]
mod guardians;
#[cfg(test)]
mod linearizability;
#[cfg(test)]
mod roles;
#[cfg(test)]
mod rolling_effects;
#[cfg(test)]
mod store_keys;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod transfers;
#[cfg(test)]
mod upgrade;
