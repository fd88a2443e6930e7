//! Byte streams between members that use the call transport but not the call protocol. The HTTP API
//! fetches the output of children over them.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use tokio::{
    io::AsyncWriteExt,
    sync::{mpsc, watch},
};

use crate::{id::MemberName, membership::Stream, runtime::supervisor::Supervisor};

/// The first bytes of a raw stream. Version 0.1.0 reads them as the length of an oversized call
/// frame, and closes the stream.
pub(super) const PREAMBLE: [u8; 4] = *b"raw1";
/// Maximum number of streams waiting to be accepted.
const BACKLOG: usize = 64;

/// The receivers of a member's inbound raw streams, oldest first.
#[derive(Debug, Default)]
pub(super) struct Acceptors(Mutex<Vec<mpsc::Sender<Stream>>>);

impl Acceptors {
    fn add(&self) -> mpsc::Receiver<Stream> {
        let (sender, streams) = mpsc::channel(BACKLOG);
        let mut senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        senders.retain(|it| !it.is_closed());
        senders.push(sender);
        streams
    }

    /// Passes a stream to the oldest receiver. Closes it if there is none or its backlog is full.
    pub(super) fn deliver(&self, stream: Stream) {
        let senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = senders.iter().find(|it| !it.is_closed()) {
            drop(sender.try_send(stream));
        }
    }
}

impl<B> Supervisor<B> {
    /// Opens a byte stream to another member. If that member accepts no raw streams, it closes the
    /// stream without sending anything. Reserved for `pogo-http`.
    ///
    /// # Errors
    /// Fails if the member is unknown or unreachable, or if the backend has no call transport.
    ///
    /// # Cancel safety
    /// Dropping the future closes the stream.
    #[doc(hidden)]
    pub async fn open_raw_stream(&self, to: &MemberName) -> io::Result<Stream> {
        let pending = self.inner.router.directory.connect(to).await.map_err(io::Error::other)?;
        let pending = pending.ok_or_else(|| io::Error::other("the member has left"))?;
        let mut stream = pending.await.map_err(io::Error::other)?;
        stream.write_all(&PREAMBLE).await?;
        stream.flush().await?;
        Ok(stream)
    }

    /// Returns a flag that becomes true once the local children have stopped and the member is about
    /// to leave. The member can still open raw streams until the receiver is dropped, for at most 2 s.
    /// Reserved for `pogo-http`.
    #[doc(hidden)]
    pub fn leave_signal(&self) -> watch::Receiver<bool> {
        self.inner.router.local_runs.leave_signal.subscribe()
    }

    /// Returns the raw streams that other members open. Reserved for `pogo-http`.
    #[doc(hidden)]
    pub fn accept_raw_streams(&self) -> mpsc::Receiver<Stream> {
        self.inner.router.local_runs.raw_streams.add()
    }
}
