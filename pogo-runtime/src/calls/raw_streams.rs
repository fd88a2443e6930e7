//! Byte streams between members that use the call transport but not the call protocol. The HTTP API
//! fetches the output of children over them.

use std::sync::{Mutex, PoisonError};

use pogo_core::membership::Stream;
use tokio::sync::mpsc;

/// The first bytes of a raw stream. No call begins with them, because they exceed the largest length of a frame.
pub(crate) const PREAMBLE: [u8; 4] = *b"raw1";
/// Maximum number of streams waiting to be accepted.
const BACKLOG: usize = 64;

/// The receivers of a member's inbound raw streams, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Acceptors(Mutex<Vec<mpsc::Sender<Stream>>>);

impl Acceptors {
    pub(crate) fn add(&self) -> mpsc::Receiver<Stream> {
        let (sender, streams) = mpsc::channel(BACKLOG);
        let mut senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        senders.retain(|existing| !existing.is_closed());
        senders.push(sender);
        streams
    }

    /// Passes a stream to the oldest receiver. Closes it if there is none or its backlog is full.
    pub(super) fn deliver(&self, stream: Stream) {
        let senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = senders.iter().find(|sender| !sender.is_closed()) {
            drop(sender.try_send(stream));
        }
    }
}
