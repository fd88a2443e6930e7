//! End-to-end tests of `pogo agent` and the client commands.

mod access;
mod apply;
mod calls;
mod client;
#[cfg(unix)]
mod command;
mod data_directory;
#[cfg(target_os = "linux")]
mod deploys;
mod documented_scan;
mod documented_settings;
mod embedded;
mod erasure;
#[cfg(target_os = "linux")]
mod fencing;
mod gossip;
mod health;
#[cfg(target_os = "linux")]
mod health_checks;
mod http;
#[cfg(target_os = "linux")]
mod items;
mod jobs;
#[cfg(target_os = "linux")]
mod keys;
#[cfg(feature = "libp2p")]
mod libp2p;
mod lifecycle;
mod limits;
mod listings;
#[cfg(target_os = "linux")]
mod local_users;
mod log;
mod operators;
mod option_parsing;
mod otlp_export;
#[cfg(target_os = "linux")]
mod output;
mod packaging;
pub(crate) mod process;
#[cfg(target_os = "linux")]
mod process_cleanup;
mod recovery;
#[cfg(target_os = "linux")]
mod reload;
#[cfg(target_os = "linux")]
mod rollbacks;
mod runbook;
#[cfg(target_os = "linux")]
mod schedules;
#[cfg(target_os = "linux")]
mod secrets;
mod sets;
mod settings;
mod sharded;
#[cfg(unix)]
mod signals;
mod snapshots;
#[cfg(target_os = "linux")]
mod state;
mod status;
mod stop;
#[cfg(target_os = "linux")]
mod termination;
#[cfg(all(feature = "tls", target_os = "linux"))]
mod tls;
#[cfg(unix)]
mod unsupported_members;
mod upgrade;
