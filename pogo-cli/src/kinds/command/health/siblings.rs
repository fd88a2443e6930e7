//! Keeps a replica from passing its health check with the response of another replica on this member.
//!
//! If both have the same port, only one of them can normally listen on it. A shared target alone is no fault: the replicas
//! may share the port with `SO_REUSEPORT`, or check another service. So the owner of the listening socket decides.

use std::sync::{Mutex, PoisonError};

use pogo::{ChildId, ChildSpec};
use tokio::task::spawn_blocking;

use super::settings::{Check, Method};
use crate::{kinds::service_monitor::Target, text::REPLICA_OF};

/// The running programs that have a network check.
static PROGRAMS: Mutex<Vec<Program>> = Mutex::new(Vec::new());

#[derive(Debug, Clone, PartialEq, Eq)]
struct Program {
    /// The root of the program's process tree.
    process: i32,
    child: ChildId,
    /// The replica group, or else the child's id.
    group: String,
    target: Target,
}

/// A program's entry in the list of this member. It must last until the program has exited.
#[derive(Debug)]
pub(in crate::kinds::command) struct Registration(Program);

impl Registration {
    /// Registers a program. Returns `None` if its check has no port.
    pub(in crate::kinds::command) fn new(
        spec: &ChildSpec,
        check: &Check,
        process: i32,
    ) -> Option<Self> {
        let Method::Probe(service) = &check.method else { return None };
        let group = spec.labels.get(REPLICA_OF).cloned().unwrap_or_else(|| spec.id.to_string());
        let program =
            Program { process, child: spec.id.clone(), group, target: service.target().clone() };

        with_programs(|all| all.push(program.clone()));
        Some(Self(program))
    }

    /// Fails if the response to a check may have come from another replica, and not from this one.
    pub(super) async fn check_responder(&self) -> Result<(), String> {
        let own = &self.0;
        let is_sibling = |other: &&Program| {
            other.group == own.group && other.target == own.target && *other != own
        };
        let siblings: Vec<_> =
            with_programs(|all| all.iter().filter(is_sibling).cloned().collect());
        if siblings.is_empty() {
            return Ok(());
        }

        let process = own.process;
        let port = port_of(&own.target);
        let responder = spawn_blocking(move || other_responder(process, siblings, port)).await;

        responder.map_err(|error| error.to_string())?.map_or(Ok(()), |other| {
            Err(format!(
                "{} has the same port {port} on this member: give each replica its own port, and set `port_step`",
                other.child
            ))
        })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        with_programs(|all| all.retain(|program| *program != self.0));
    }
}

fn with_programs<T>(access: impl FnOnce(&mut Vec<Program>) -> T) -> T {
    access(&mut PROGRAMS.lock().unwrap_or_else(PoisonError::into_inner))
}

fn port_of(target: &Target) -> u16 {
    match target {
        Target::Tcp(address) => {
            address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or_default()
        }
        Target::Http { url, .. } => url.port_u16().unwrap_or(80),
    }
}

/// Returns a sibling that may listen on `port`, unless `process` is known to listen on it too.
#[cfg(target_os = "linux")]
fn other_responder(process: i32, siblings: Vec<Program>, port: u16) -> Option<Program> {
    let listeners = super::listeners::Listeners::on(port);
    if listeners.belong_to(process) == Some(true) {
        return None;
    }
    siblings.into_iter().find(|sibling| listeners.belong_to(sibling.process) != Some(false))
}

/// Returns any sibling, because the owner of a socket is unknown on this system.
#[cfg(not(target_os = "linux"))]
fn other_responder(_process: i32, siblings: Vec<Program>, _port: u16) -> Option<Program> {
    siblings.into_iter().next()
}
