//! Lets the code of a real child end the process of its member.

use std::sync::OnceLock;

use pogo_core::id::MemberName;
use pogo_runtime::{Supervisor, internal};
use tokio::sync::{mpsc, oneshot};

use super::World;

/// A request to crash a member.
#[derive(Debug)]
pub(crate) struct Abort {
    host: MemberName,
    /// Resumes the child if its member is not crashed.
    spared: oneshot::Sender<()>,
}

/// Connects the supervisor of one process to the simulation.
#[derive(Debug, Default)]
pub(crate) struct AbortHook(OnceLock<(MemberName, mpsc::UnboundedSender<Abort>)>);

impl AbortHook {
    pub(super) fn install(
        member: &Supervisor<()>,
        host: &MemberName,
        requests: &mpsc::UnboundedSender<Abort>,
    ) {
        internal::extension::<_, Self>(member).0.get_or_init(|| (host.clone(), requests.clone()));
    }

    /// Crashes the process. Returns only if it is not simulated, or if no fault is allowed now.
    pub(crate) async fn abort(&self) {
        let Some((host, requests)) = self.0.get() else { return };
        let (spared, response) = oneshot::channel();
        if requests.send(Abort { host: host.clone(), spared }).is_ok() && response.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl World {
    /// Sets whether children may crash their members.
    pub(crate) const fn allow_aborts(&mut self, are_allowed: bool) {
        if let Some(application) = &mut self.application {
            application.may_abort = are_allowed;
        }
    }

    pub(crate) fn abort(&mut self, Abort { host, spared }: Abort) {
        if self.is_healing || self.application.as_ref().is_none_or(|it| !it.may_abort) {
            let _resumed = spared.send(());
        } else if self.up(&host).is_some() {
            self.end_process_of_fatal_child(&host);
        }
    }
}
