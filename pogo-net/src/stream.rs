//! Mutually authenticated, encrypted streams over TCP.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use pogo_backend::random;
use pogo_core::{
    codec::Refusal,
    membership::{Incoming, Stream},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
};

use crate::{
    LOG,
    local_user::NotAdmitted,
    silence::SilenceDetector,
    throttle::Throttle,
    wire::{
        ANSWER_BYTES, FRAME_HEADER, HEAD_BYTES, HELLO_BYTES, Nonce, Opener, Refused, Reject,
        Sealer, SecurityContext, VERSION, check_answer_head, check_hello_head, is_for_calls, noise,
    },
};

/// Maximum plaintext size of one frame.
const MAX_FRAME_PLAINTEXT: usize = 64 * 1024;
/// Size of the read buffer.
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// An authenticated connection with its ciphers.
#[derive(Debug)]
pub struct Authenticated {
    /// The connection.
    pub tcp: TcpStream,
    /// Encrypts outgoing frames.
    pub sealer: Sealer,
    /// Decrypts incoming frames.
    pub opener: Opener,
}

/// The security contexts that a listener accepts, by connection type.
#[derive(Debug, Clone, Copy)]
pub struct SecurityContexts<'a> {
    /// The context for gossip connections, or `None` to reject them.
    pub links: Option<&'a SecurityContext>,
    /// The context for call connections.
    pub calls: &'a SecurityContext,
}

/// The type of an accepted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "listeners must handle every connection type")]
pub enum Purpose {
    /// A gossip connection between peers.
    Links,
    /// A connection for calls to children.
    Calls,
}

/// The failure of an outbound handshake.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "a handshake fails by rejection or by I/O error")]
pub enum Failed {
    /// One side rejected the other.
    #[error(transparent)]
    Rejected(#[from] Reject),
    /// An I/O error occurred.
    #[error("the handshake failed: {0}")]
    Broke(#[from] io::Error),
}

impl From<NotAdmitted> for Failed {
    fn from(refusal: NotAdmitted) -> Self {
        match refusal {
            NotAdmitted::OtherUser => Self::Rejected(Reject::OtherUser),
            NotAdmitted::Unknown(error) => Self::Broke(error),
        }
    }
}

/// Performs the accepting side of the handshake.
///
/// # Errors
/// Returns the reason for rejecting the peer, or `None` after an I/O error. The peer is sent the
/// reason if the protocol allows it.
///
/// # Cancel safety
/// Dropping the future closes the connection.
pub async fn accept_handshake(
    mut tcp: TcpStream,
    contexts: SecurityContexts<'_>,
) -> Result<(Authenticated, Purpose), Option<Refusal>> {
    tcp.set_nodelay(true).map_err(classify_io_error)?;
    let mut head = [0; HEAD_BYTES];
    tcp.read_exact(&mut head).await.map_err(classify_io_error)?;
    accept_after_head(tcp, head, contexts).await
}

/// Continues [`accept_handshake`] on a connection whose first bytes have been read.
pub(crate) async fn accept_after_head(
    mut tcp: TcpStream,
    head: [u8; HEAD_BYTES],
    contexts: SecurityContexts<'_>,
) -> Result<(Authenticated, Purpose), Option<Refusal>> {
    if let Err(refused) = check_hello_head(head) {
        return Err(reject(tcp, refused).await);
    }

    let purpose = if is_for_calls(head) { Purpose::Calls } else { Purpose::Links };
    let security = match purpose {
        Purpose::Calls => Some(contexts.calls),
        Purpose::Links => contexts.links,
    };
    let security = security.ok_or(Some(Refusal::Foreign))?;

    let mut hello = [0; HELLO_BYTES];
    let (start, rest) = hello.split_first_chunk_mut().ok_or(None)?;
    *start = head;
    tcp.read_exact(rest).await.map_err(classify_io_error)?;

    match security.users().check_tcp(&tcp) {
        Ok(()) => {}
        Err(NotAdmitted::OtherUser) => {
            return Err(reject(tcp, (Refusal::Key, Some(Reject::OtherUser.answer()))).await);
        }
        Err(NotAdmitted::Unknown(_)) => return Err(None),
    }

    let authenticated = if noise::is_offered(security, &hello) {
        accept_noise(tcp, security, &hello).await?
    } else {
        accept_plaintext(tcp, security, &hello).await?
    };
    Ok((authenticated, purpose))
}

async fn accept_noise(
    mut tcp: TcpStream,
    security: &SecurityContext,
    hello: &[u8; HELLO_BYTES],
) -> Result<Authenticated, Option<Refusal>> {
    let (accepting, message) = match noise::Accepting::start(security, hello) {
        Ok(started) => started,
        Err(refused) => return Err(reject(tcp, refused).await),
    };
    let answer = [noise::ACCEPTED.as_slice(), &message].concat();
    tcp.write_all(&answer).await.map_err(classify_io_error)?;
    let mut reply = [0; noise::MESSAGE_BYTES];
    tcp.read_exact(&mut reply).await.map_err(classify_io_error)?;
    let (sealer, opener) =
        accepting.finish(security, &reply).map_err(|_error| Some(Refusal::Seal))?;
    Ok(Authenticated { tcp, sealer, opener })
}

async fn accept_plaintext(
    mut tcp: TcpStream,
    security: &SecurityContext,
    hello: &[u8; HELLO_BYTES],
) -> Result<Authenticated, Option<Refusal>> {
    let salt = random().map_err(classify_io_error)?;
    let mut welcome = match security.accept(hello, &salt) {
        Ok(welcome) => welcome,
        Err(refused) => {
            if refused.0 == Refusal::Version(VERSION) {
                warn_of_outdated_peer(&tcp);
            }
            return Err(reject(tcp, refused).await);
        }
    };
    tcp.write_all(&welcome.answer).await.map_err(classify_io_error)?;
    let mut header = [0; FRAME_HEADER];
    tcp.read_exact(&mut header).await.map_err(classify_io_error)?;
    let mut proof = vec![0; welcome.opener.length(header).map_err(Some)?];
    tcp.read_exact(&mut proof).await.map_err(classify_io_error)?;
    welcome.opener.check_proof(&mut proof).map_err(Some)?;
    Ok(Authenticated { tcp, sealer: welcome.sealer, opener: welcome.opener })
}

/// Logs that a peer with the key was refused because it does not support Noise.
fn warn_of_outdated_peer(tcp: &TcpStream) {
    static WARNINGS: Throttle = Throttle::new();

    if let Ok(peer) = tcp.peer_addr()
        && WARNINGS.allows()
    {
        tracing::warn!(target: LOG, %peer, "refused a peer: {}", Reject::Outdated);
    }
}

async fn reject(mut tcp: TcpStream, (refusal, answer): Refused) -> Option<Refusal> {
    if let Some(answer) = answer {
        // The peer may already have disconnected.
        drop(tcp.write_all(&answer).await);
        drop(tcp.shutdown().await);
    }
    Some(refusal)
}

/// Maps an early end of stream to `Truncated`. Other I/O errors are not counted against the peer.
#[expect(clippy::needless_pass_by_value, reason = "passed directly to `map_err`")]
fn classify_io_error(error: io::Error) -> Option<Refusal> {
    (error.kind() == io::ErrorKind::UnexpectedEof).then_some(Refusal::Truncated)
}

/// Performs the dialling side of the handshake.
///
/// # Errors
/// Returns [`Failed`] after a rejection or an I/O error.
///
/// # Cancel safety
/// Dropping the future closes the connection.
pub async fn dial_handshake(
    mut tcp: TcpStream,
    security: &SecurityContext,
) -> Result<Authenticated, Failed> {
    let (hello, dialling) = security.dial(random()?).map_err(io::Error::other)?;
    let mut answer = [0; ANSWER_BYTES];
    let (head, rest) = answer.split_first_chunk_mut::<HEAD_BYTES>().ok_or(Reject::Foreign)?;
    tcp.set_nodelay(true)?;
    tcp.write_all(&hello).await?;
    tcp.read_exact(head).await?;
    if *head == noise::ACCEPTED {
        let mut message = [0; noise::MESSAGE_BYTES];
        tcp.read_exact(&mut message).await?;
        let (reply, (sealer, opener)) = noise::respond(security, &hello, &dialling, &message)
            .map_err(|_error| Reject::Foreign)?;
        tcp.write_all(&reply).await?;
        return Ok(Authenticated { tcp, sealer, opener });
    }
    check_answer_head(*head)?;
    // The hello contains nothing secret, and lets the peer log its own refusal.
    security.users().check_tcp(&tcp)?;
    tcp.read_exact(rest).await?;
    let (mut sealer, opener) = dialling.welcomed(&answer).inspect_err(|reject| {
        if *reject == Reject::Outdated {
            warn_of_outdated_peer(&tcp);
        }
    })?;
    let mut proof = Vec::new();
    sealer.prove(&mut proof).map_err(io::Error::other)?;
    tcp.write_all(&proof).await?;
    Ok(Authenticated { tcp, sealer, opener })
}

const _: () = assert!(size_of::<Nonce>() == 24, "salts must have the length of a nonce");

/// A stream without a runtime. Call the closure on the runtime that will use the stream.
pub(crate) type Detached = Box<dyn FnOnce() -> io::Result<SecureStream> + Send>;

/// A byte stream that is transmitted as encrypted frames.
///
/// A pending read fails with [`io::ErrorKind::TimedOut`] once the peer's machine has acknowledged nothing for 6 s. The
/// reader's runtime must have timers.
pub struct SecureStream {
    authenticated: Authenticated,
    /// Scratch buffer for socket reads.
    read_buffer: Box<[u8]>,
    /// Received ciphertext that has not been decrypted yet.
    received: BytesMut,
    /// Plaintext that has not been read yet.
    opened: BytesMut,
    /// Ciphertext that has not been written yet.
    out: BytesMut,
    silence: SilenceDetector,
}

impl SecureStream {
    /// Wraps a connection that has just completed its handshake.
    pub fn new(authenticated: Authenticated) -> Self {
        let empty = BytesMut::new;
        let read_buffer = vec![0; READ_BUFFER_BYTES].into();
        let silence = SilenceDetector::new(&authenticated.tcp);
        Self {
            authenticated,
            read_buffer,
            received: empty(),
            opened: empty(),
            out: empty(),
            silence,
        }
    }

    /// Detaches the stream from the current runtime so that another runtime can adopt it.
    ///
    /// # Errors
    /// Fails if the socket cannot be deregistered.
    pub fn pass(self) -> io::Result<Incoming> {
        let detached = self.detach()?;
        Ok(Box::new(move || Ok(Box::new(detached()?) as Stream)))
    }

    /// Like [`pass`](Self::pass), but keeps the type of the stream.
    pub(crate) fn detach(self) -> io::Result<Detached> {
        let Self {
            authenticated: Authenticated { tcp, sealer, opener },
            read_buffer,
            received,
            opened,
            out,
            silence: _,
        } = self;
        let tcp = tcp.into_std()?;
        Ok(Box::new(move || {
            let authenticated = Authenticated { tcp: TcpStream::from_std(tcp)?, sealer, opener };
            // The socket keeps its options, but the timer must belong to the new runtime.
            let silence = SilenceDetector::default();
            Ok(Self { authenticated, read_buffer, received, opened, out, silence })
        }))
    }

    pub(crate) const fn tcp(&self) -> &TcpStream {
        &self.authenticated.tcp
    }

    /// Ends the encryption, and discards any buffered data.
    pub(crate) fn into_tcp(self) -> TcpStream {
        self.authenticated.tcp
    }

    fn write_out(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.out.is_empty() {
            let written =
                ready!(Pin::new(&mut self.authenticated.tcp).poll_write(context, &self.out))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    /// Decrypts the next frame if it is complete. Returns whether it was.
    fn open_next(&mut self) -> Result<bool, Refusal> {
        let Some(header) = self.received.first_chunk::<FRAME_HEADER>() else { return Ok(false) };
        let length = self.authenticated.opener.length(*header)?;
        if self.received.len() < FRAME_HEADER + length {
            return Ok(false);
        }
        self.received.advance(FRAME_HEADER);
        let mut part = self.received.split_to(length);
        let opened = self.authenticated.opener.open_bytes(&mut part)?.len();
        part.truncate(opened);
        self.opened = part;
        Ok(true)
    }
}

impl AsyncRead for SecureStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.opened.is_empty() {
            if this.open_next().map_err(io::Error::other)? {
                continue;
            }
            let mut read = ReadBuf::new(&mut this.read_buffer);
            if Pin::new(&mut this.authenticated.tcp).poll_read(cx, &mut read)?.is_pending() {
                return this.silence.poll(&this.authenticated.tcp, cx).map(Err);
            }
            if read.filled().is_empty() {
                // Treat a truncated final frame as the end of the stream.
                return Poll::Ready(Ok(()));
            }
            this.received.extend_from_slice(read.filled());
        }
        let part = this.opened.split_to(this.opened.len().min(buf.remaining()));
        buf.put_slice(&part);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SecureStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        ready!(this.write_out(cx))?;
        let part = buf.get(..buf.len().min(MAX_FRAME_PLAINTEXT)).unwrap_or_default();
        let mut sealed = Vec::with_capacity(part.len() + 64);
        this.authenticated.sealer.seal_bytes(part, &mut sealed).map_err(io::Error::other)?;
        this.out.extend_from_slice(&sealed);
        // The data is now buffered. The next write or flush sends any remainder.
        match this.write_out(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(part.len())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_out(cx))?;
        Pin::new(&mut self.authenticated.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_out(cx))?;
        Pin::new(&mut self.authenticated.tcp).poll_shutdown(cx)
    }
}

impl fmt::Debug for SecureStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecureStream")
            .field("connection", &self.authenticated)
            .finish_non_exhaustive()
    }
}
