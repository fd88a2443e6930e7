//! Direct streams between members, used for calls to children.
//!
//! They are separate from record replication, so that large or slow calls cannot delay membership
//! updates.

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::timeout,
};

use crate::id::BootId;

/// An ordered, bidirectional byte stream whose peer has already been authenticated.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

/// A stream between two members.
pub type Stream = Box<dyn Duplex>;

/// An accepted stream. Call the closure on the runtime that will use the stream, because a socket
/// is bound to one runtime.
pub type Incoming = Box<dyn FnOnce() -> io::Result<Stream> + Send>;

/// The version of the handshake.
const VERSION: u8 = 1;
/// Handshake response: the member accepted the stream.
const ACCEPTED: u8 = 0;
/// Handshake response: the member is unknown or cannot accept the stream.
const UNKNOWN: u8 = 1;
/// The timeout for each handshake message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of streams waiting to be accepted by one member.
const ACCEPT_BACKLOG: usize = 64;

/// Routes incoming streams to the members that run in this process.
#[derive(Default)]
pub struct Switchboard(Mutex<BTreeMap<BootId, mpsc::Sender<Incoming>>>);

impl Switchboard {
    /// Registers a member and returns its incoming streams. Replaces any earlier registration of
    /// that member.
    pub fn plug_in(&self, member: BootId) -> mpsc::Receiver<Incoming> {
        let (sender, streams) = mpsc::channel(ACCEPT_BACKLOG);
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|_, sender| !sender.is_closed());
        members.insert(member, sender);
        streams
    }

    /// Delivers a stream to a member. Returns `false` if the member is unknown or its queue is
    /// full.
    pub fn hand_over(&self, member: BootId, stream: Incoming) -> bool {
        let members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.get(&member).is_some_and(|sender| sender.try_send(stream).is_ok())
    }

    /// Performs the server side of the handshake, converts the stream with `pass` and delivers it
    /// to the requested member. Returns whether the member accepted it.
    ///
    /// # Errors
    /// Fails on an I/O error or a handshake timeout.
    ///
    /// # Cancel safety
    /// Dropping the future closes the stream.
    pub async fn connect<S: Duplex>(
        &self,
        mut stream: S,
        pass: impl FnOnce(S) -> io::Result<Incoming> + Send,
    ) -> io::Result<bool> {
        let request = Self::read_request(&mut stream).await?;
        self.answer(request, stream, pass).await
    }

    /// Reads the request of the handshake: a type and an id. A transport can handle types of its own.
    #[doc(hidden)]
    pub async fn read_request(stream: &mut impl Duplex) -> io::Result<[u8; 17]> {
        let mut request = [0; 17];
        timeout(HANDSHAKE_TIMEOUT, stream.read_exact(&mut request)).await??;
        Ok(request)
    }

    /// Performs the rest of [`connect`](Self::connect).
    #[doc(hidden)]
    pub async fn answer<S: Duplex>(
        &self,
        [version, member @ ..]: [u8; 17],
        mut stream: S,
        pass: impl FnOnce(S) -> io::Result<Incoming> + Send,
    ) -> io::Result<bool> {
        let member = BootId::from_random(u128::from_le_bytes(member));
        let members = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sender = members().get(&member).filter(|_| version == VERSION).cloned();
        let slot = sender.as_ref().and_then(|sender| sender.try_reserve().ok());
        stream.write_all(&[if slot.is_some() { ACCEPTED } else { UNKNOWN }]).await?;
        stream.flush().await?;
        let is_here = slot.is_some();
        if let Some(slot) = slot {
            slot.send(pass(stream)?);
        }
        Ok(is_here)
    }
}

impl fmt::Debug for Switchboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Switchboard").finish_non_exhaustive()
    }
}

/// Performs the client side of the handshake, asking the remote [`Switchboard`] for `member`.
///
/// # Errors
/// Fails if the member is not there, or on an I/O error or timeout.
///
/// # Cancel safety
/// Dropping the future closes the stream.
pub async fn ask_for(member: BootId, mut stream: Stream) -> io::Result<Stream> {
    let mut handshake = [VERSION; 17];
    if let Some(slot) = handshake.last_chunk_mut() {
        *slot = member.bits().to_le_bytes();
    }
    stream.write_all(&handshake).await?;
    stream.flush().await?;
    match timeout(HANDSHAKE_TIMEOUT, stream.read_u8()).await?? {
        ACCEPTED => Ok(stream),
        _ => {
            Err(io::Error::new(io::ErrorKind::NotFound, "the member is no longer at this address"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn stream_reaches_only_the_requested_member() {
        let board = Arc::new(Switchboard::default());
        let here = BootId::from_random(7);
        let mut streams = board.plug_in(here);
        for (member, is_here) in [(here, true), (BootId::from_random(8), false)] {
            let (ours, theirs) = tokio::io::duplex(64);
            let board = Arc::clone(&board);
            let pass = |it| Ok(Box::new(move || Ok(Box::new(it) as Stream)) as Incoming);
            let connected = tokio::spawn(async move { board.connect(theirs, pass).await });
            assert_eq!(ask_for(member, Box::new(ours)).await.is_ok(), is_here);
            assert_eq!(connected.await.unwrap().unwrap(), is_here);
            assert_eq!(streams.try_recv().is_ok(), is_here);
        }
    }
}
