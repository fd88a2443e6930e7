//! Tests Pogo against real etcd, Redis and PostgreSQL servers, with fault injection.
//!
//! This is a separate test binary because it has extra prerequisites. See `scripts/test.sh --help`.
#![cfg(target_os = "linux")]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test names what it looks for; whatever else there is fails it or is passed over"
)]

#[cfg(test)]
mod backend_change;
#[cfg(test)]
mod backups;
#[cfg(test)]
mod bench;
#[cfg(test)]
mod calls_under_faults;
#[cfg(test)]
mod catching_up;
#[cfg(test)]
mod chat_service;
#[cfg(test)]
mod claims;
#[cfg(test)]
mod conformance;
#[cfg(test)]
mod conformance_harness;
#[cfg(test)]
mod declared;
#[cfg(test)]
mod default_calls;
#[cfg(test)]
mod diagnostics;
#[cfg(test)]
mod documented_urls;
#[cfg(test)]
mod dumps;
#[cfg(test)]
mod each_store;
#[cfg(test)]
mod effects;
#[cfg(test)]
mod entities;
#[cfg(test)]
mod epoch;
#[cfg(test)]
mod erasure;
#[cfg(test)]
mod etcd;
#[cfg(test)]
mod etcd_access;
#[cfg(test)]
mod etcd_large_leases;
#[cfg(test)]
mod etcd_slow_login;
#[cfg(test)]
mod etcd_token_expiry;
#[cfg(test)]
mod expulsion;
#[cfg(test)]
mod fenced_writers;
#[cfg(test)]
mod fencing_deadline;
#[cfg(test)]
mod first_start;
#[cfg(test)]
mod fixture_checks;
#[cfg(test)]
mod flow_control;
#[cfg(test)]
mod full_store;
#[cfg(test)]
mod garbage_collection;
#[cfg(test)]
mod guide;
#[cfg(test)]
mod holds;
#[cfg(test)]
mod hung_disk;
#[cfg(test)]
mod idle;
#[cfg(test)]
mod job_faults;
#[cfg(test)]
mod jobs;
#[cfg(test)]
mod lost_members;
mod lost_renewal;
#[cfg(test)]
mod members;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod partitions;
#[cfg(test)]
mod postgres;
#[cfg(test)]
mod power_cut;
#[cfg(test)]
mod proofs;
#[cfg(test)]
mod random_outages;
#[cfg(test)]
mod redis;
#[cfg(test)]
mod restarts;
#[cfg(test)]
mod restored;
#[cfg(test)]
mod rotation;
#[cfg(test)]
mod server_host;
#[cfg(test)]
mod shared_clients;
#[cfg(test)]
mod slow_link;
#[cfg(test)]
mod stamps;
#[cfg(test)]
mod state_summaries;
#[cfg(test)]
mod stored_data;
#[cfg(test)]
mod strict;
#[cfg(test)]
mod supervisors;
#[cfg(test)]
mod support;
#[cfg(test)]
mod temp_dirs;
#[cfg(test)]
mod tokens_after_wipe;
#[cfg(test)]
mod triggers;
#[cfg(test)]
mod unsupported_members;

#[cfg(test)]
use pogo_test_support::{proxy, wait};
