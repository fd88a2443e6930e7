//! End-to-end tests of `pogo agent` and the client commands.

mod apply;
mod calls;
mod client;
mod collector;
#[cfg(unix)]
mod command;
#[cfg(target_os = "linux")]
mod fencing;
mod gossip;
mod http;
#[cfg(feature = "libp2p")]
mod libp2p;
mod lifecycle;
mod limits;
mod log;
mod packaging;
pub(crate) mod process;
#[cfg(target_os = "linux")]
mod programs;
#[cfg(target_os = "linux")]
mod schedules;
mod settings;
mod settings_page;
#[cfg(unix)]
mod signals;
mod status;
#[cfg(all(feature = "tls", target_os = "linux"))]
mod tls;
mod values;
