//! A machine-wide lock that delays a program until its previous run has fully exited.
//!
//! Other agents take over a killed agent's children within milliseconds. On a busy machine, the old
//! shims may not have killed their programs by then. Each shim therefore binds an abstract Unix
//! socket, which the kernel releases when it exits, and the next shim waits for that name.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{Settings, schedule::DUE};

/// Maximum wait for the lock. A holder that takes longer cannot be killed, or belongs to an
/// identical child in another cluster.
const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Returns the lock name, which is the same for all runs of a child on any agent.
pub(super) fn name(child: &str, settings: &Settings) -> String {
    let mut hasher = DefaultHasher::new();
    // Ignore the due time, so that all runs of a schedule share the lock.
    let env: Vec<_> = settings.env.iter().filter(|(name, _)| *name != DUE).collect();
    (child, &settings.program, &settings.args, env).hash(&mut hasher);
    format!("program-{:016x}", hasher.finish())
}

/// Acquires the lock, which is held until the returned socket is dropped. Returns `None` on a
/// timeout or error.
pub(super) async fn wait(name: &str) -> Option<UnixDatagram> {
    let address = SocketAddr::from_abstract_name(name).ok()?;
    let end = Instant::now() + TIMEOUT;
    loop {
        match UnixDatagram::bind_addr(&address) {
            Ok(lock) => return Some(lock),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < end => {
                sleep(RETRY_DELAY).await;
            }
            Err(_) => return None,
        }
    }
}
