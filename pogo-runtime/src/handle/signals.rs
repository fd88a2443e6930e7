//! Raising and receiving [`Signal`]s. `pogo-schedule` uses them to trigger runs.

use pogo_core::node::Signal;
use tokio::sync::{mpsc::WeakUnboundedSender, watch};

use super::supervisor::Supervisor;
use crate::{error::Stopped, messages::command::Command};

/// Lowers its signal when it is dropped.
struct Raised(Signal, WeakUnboundedSender<Command>);

impl Raised {
    fn set(&self, is_raised: bool) {
        if let Some(commands) = self.1.upgrade() {
            // The signals of a stopped supervisor have ended with its session.
            drop(commands.send(Command::Signal(self.0.clone(), is_raised)));
        }
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// Shows `signal` to all members until the returned guard is dropped.
#[must_use = "the signal is lowered when the guard is dropped"]
pub fn raise<B>(member: &Supervisor<B>, signal: Signal) -> impl Send + use<B> {
    let raised = Raised(signal, member.inner.commands.downgrade());
    raised.set(true);
    raised
}

/// Subscribes to the raised signals of all members.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
///
/// # Cancel safety
/// This method is cancel safe.
pub async fn signals<B>(member: &Supervisor<B>) -> Result<watch::Receiver<Vec<Signal>>, Stopped> {
    member.inner.ask(Command::WatchSignals).await
}
