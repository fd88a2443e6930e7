//! Publishes the raised signals of all members to the runs that watch them.

use pogo_core::node::{Inspect, Signal};
use tokio::sync::watch;

/// A driver's channels to the runs that watch signals. Each run has its own, so that they wake in a fixed order.
#[derive(Default)]
pub(crate) struct SignalWatchers {
    senders: Vec<watch::Sender<Vec<Signal>>>,
}

impl SignalWatchers {
    /// Passes the current signals to the watchers, if they have changed.
    pub(crate) fn refresh(&self, node: Inspect<'_>) {
        let Some(first) = self.senders.first() else { return };
        let signals = node.signals();
        if *first.borrow() != signals {
            for sender in &self.senders {
                sender.send_replace(signals.clone());
            }
        }
    }

    pub(super) fn subscribe(&mut self, node: Inspect<'_>) -> watch::Receiver<Vec<Signal>> {
        self.refresh(node);

        // Closed channels are removed only when the vector is full, so that a call takes amortized constant time.
        if self.senders.len() == self.senders.capacity() {
            self.senders.retain(|sender| !sender.is_closed());
            self.senders.reserve(self.senders.len());
        }

        let (sender, receiver) = watch::channel(node.signals());
        self.senders.push(sender);
        receiver
    }
}
