//! Raising and receiving [`Signal`]s. `pogo-schedule` uses them to trigger runs.

use tokio::sync::{mpsc::WeakUnboundedSender, watch};

use super::{Stopped, Supervisor, driver::Command};
use crate::node::{Inspect, Signal};

/// A driver's channel to the runs that watch signals. It is created on first use.
pub(super) struct SignalWatchers(Option<watch::Sender<Vec<Signal>>>);

impl SignalWatchers {
    pub(super) const NONE: Self = Self(None);

    /// Passes the current signals to the watchers, if there are any.
    pub(super) fn refresh(&self, node: Inspect<'_>) {
        if let Some(sender) = &self.0 {
            let signals = node.signals();
            sender.send_if_modified(|known| std::mem::replace(known, signals) != *known);
        }
    }

    pub(super) fn subscribe(&mut self, node: Inspect<'_>) -> watch::Receiver<Vec<Signal>> {
        self.refresh(node);
        self.0.get_or_insert_with(|| watch::Sender::new(node.signals())).subscribe()
    }
}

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

impl<B> Supervisor<B> {
    /// Shows `signal` to all members until the returned guard is dropped.
    #[doc(hidden)]
    #[must_use = "the signal is lowered when the guard is dropped"]
    pub fn raise(&self, signal: Signal) -> impl Send + use<B> {
        let raised = Raised(signal, self.inner.commands.downgrade());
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
    #[doc(hidden)]
    pub async fn signals(&self) -> Result<watch::Receiver<Vec<Signal>>, Stopped> {
        self.inner.ask(Command::WatchSignals).await
    }
}
