//! A *lifeline* is a TCP connection whose FIN proves to a *watcher* that the process at the other end has ended.
//!
//! 1. Only the kernel of that process can send the FIN. Both kernels sign every segment with a secret key (`TCP_MD5SIG`), and
//!    discard the unsigned ones of a proxy or a firewall.
//! 2. That kernel sends it only when the address space is gone. The socket is pinned, is never shut down, and is
//!    reset before the pin is released.
//!
//! ```text
//! member                                watcher
//!   both addresses, the key   ------->                      encrypted
//!                             <-------  an answer           encrypted
//!   pins the socket
//!   one byte                  ------->                      raw
//!   sets the key                        sets the key
//!                             <-------  a nonce             signed
//!   the nonce                 ------->                      signed
//! ```
//!
//! Only keepalives follow, because an unread byte would turn the FIN into a reset.

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::{
    io, mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use pogo_backend::random;
use pogo_core::{membership::Backoff, mutant::is_mutated};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::Obstacle;
use crate::{
    LOG,
    stream::SecureStream,
    sys::{self, DescriptorPin, TcpState},
};

/// The timeout of the encrypted exchange, and that of the signed one.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// Keepalives stop firewalls from discarding the connection, and end one that is broken.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);

/// The bounds of the delay between two dials.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

const ACCEPTED: u8 = 0;
const TRANSLATED: u8 = 1;
const UNSUPPORTED: u8 = 2;
const CANNOT_EXPEL: u8 = 3;

type Key = [u8; 32];
type Nonce = [u8; 8];
/// The member's socket address, and then the watcher's.
type Addresses = [[u8; 18]; 2];

/// Keeps one lifeline on the streams that `dial` opens. Returns only if the peer can never watch this process.
///
/// `record` gets the result of each attempt, and `None` when a lifeline has ended.
///
/// # Cancel safety
/// Dropping the future proves nothing.
pub async fn keep<F: Future<Output = Result<SecureStream, Obstacle>>>(
    dial: impl Fn() -> F,
    record: impl Fn(Option<Result<(), Obstacle>>),
) {
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);

    loop {
        match async { Lifeline::offer(dial().await?).await }.await {
            Ok(lifeline) => {
                record(Some(Ok(())));
                backoff.reset();

                lifeline.closed().await;
                record(None);
            }
            Err(obstacle) if obstacle.is_permanent() => return record(Some(Err(obstacle))),
            Err(obstacle) => record(Some(Err(obstacle))),
        }

        // A member has few watchers, so they need no jitter.
        sleep(backoff.next_delay(0)).await;
    }
}

/// The member's end of a lifeline. Dropping it proves nothing.
#[derive(Debug)]
pub(crate) struct Lifeline {
    /// A shared stream has neither `AsyncWrite` nor `into_split`, which could send a FIN despite the pin.
    socket: Arc<TcpStream>,
    pin: DescriptorPin,
}

impl Lifeline {
    /// Turns an authenticated stream into a lifeline. The peer must call [`Watcher::accept`].
    ///
    /// # Cancel safety
    /// Dropping the future proves nothing.
    pub(crate) async fn offer(mut stream: SecureStream) -> Result<Self, Obstacle> {
        if !can_sign(stream.tcp()) {
            return Err(Obstacle::Unsupported);
        }

        let (key, answer) = step(Obstacle::Unreachable, send_offer(&mut stream)).await?;
        match answer {
            ACCEPTED => {}
            TRANSLATED => return Err(Obstacle::Translated),
            CANNOT_EXPEL => return Err(Obstacle::PeerCannotExpel),
            _ => return Err(Obstacle::UnsupportedByPeer),
        }

        // The pin precedes the key, so that every path from here on ends with a reset.
        let socket = Arc::new(stream.into_tcp());
        let pin =
            DescriptorPin::new(&*socket).map_err(|error| fail(Obstacle::Unsupported, &error))?;
        let lifeline = Self { socket, pin };

        step(Obstacle::Unconfirmed, send(&lifeline.socket, &[0])).await?;
        sign(&lifeline.socket, &key).map_err(|error| fail(Obstacle::Unsupported, &error))?;
        step(Obstacle::Unconfirmed, lifeline.echo()).await?;
        Ok(lifeline)
    }

    async fn echo(&self) -> io::Result<()> {
        let nonce: Nonce = receive(&self.socket).await?;
        send(&self.socket, &nonce).await
    }

    /// Waits until the watcher has closed the connection, or the connection has failed.
    pub(crate) async fn closed(&self) {
        drop(receive::<1>(&self.socket).await);
    }
}

impl Drop for Lifeline {
    fn drop(&mut self) {
        // The second check shows that the reset has reached the pinned socket. Otherwise the pin stays until the process ends.
        let is_pinned_socket = || self.pin.is_of(&*self.socket);
        let is_reset = is_pinned_socket() && sys::reset(&self.socket).is_ok();

        if !is_pinned_socket() {
            #[expect(clippy::mem_forget, reason = "the descriptor now belongs to other code")]
            mem::forget(Arc::clone(&self.socket));
        } else if is_reset {
            self.pin.release();
        }
    }
}

/// The watcher's end of a confirmed lifeline.
#[derive(Debug)]
pub struct Watcher(TcpStream);

impl Watcher {
    /// Answers the offer of a member that calls [`keep`]. Refuses it unless `can_expel` is true.
    ///
    /// # Errors
    /// Returns the reason why the lifeline could not be confirmed.
    pub async fn accept(mut stream: SecureStream, can_expel: bool) -> Result<Self, Obstacle> {
        let (key, answer) =
            step(Obstacle::Unreachable, answer_offer(&mut stream, can_expel)).await?;
        if answer != ACCEPTED {
            return Err(Obstacle::Unconfirmed);
        }

        let watcher = Self(stream.into_tcp());
        step(Obstacle::Unconfirmed, watcher.confirm(&key)).await?;
        Ok(watcher)
    }

    async fn confirm(&self, key: &Key) -> io::Result<()> {
        // The member sends this byte as it sets its key. Its kernel would discard an earlier nonce.
        receive::<1>(&self.0).await?;
        sign(&self.0, key)?;

        // An unsigned FIN may have preceded the key.
        if sys::tcp_state(&self.0) != TcpState::Established {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        // Unsigned data may have preceded it too, but cannot contain the nonce.
        let nonce: Nonce = random()?;
        send(&self.0, &nonce).await?;
        let echo: Nonce = receive(&self.0).await?;
        if echo == nonce { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    /// Waits for the end of the lifeline. Returns whether it proves that the member's process has ended.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn proves_death(&self) -> bool {
        drop(receive::<1>(&self.0).await);

        // The result of a read is no evidence, because it can also be the end of the stream after a reset or a timeout.
        sys::tcp_state(&self.0) == TcpState::CloseWait
    }
}

/// Returns the new key, and the watcher's answer.
async fn send_offer(stream: &mut SecureStream) -> io::Result<(Key, u8)> {
    let key: Key = random()?;
    let addresses: Addresses = [stream.tcp().local_addr()?, stream.tcp().peer_addr()?].map(encode);

    stream.write_all(&[addresses.as_flattened(), &key].concat()).await?;
    stream.flush().await?;
    Ok((key, stream.read_u8().await?))
}

/// Returns the member's key, and the answer that was sent.
async fn answer_offer(stream: &mut SecureStream, can_expel: bool) -> io::Result<(Key, u8)> {
    let mut claimed = Addresses::default();
    let mut key = Key::default();
    stream.read_exact(claimed.as_flattened_mut()).await?;
    stream.read_exact(&mut key).await?;

    // A signature covers the addresses, so none would be valid behind NAT.
    let seen = [stream.tcp().peer_addr()?, stream.tcp().local_addr()?].map(encode);
    let answer = if claimed != seen {
        TRANSLATED
    } else if !can_sign(stream.tcp()) {
        UNSUPPORTED
    } else if can_expel {
        ACCEPTED
    } else {
        CANNOT_EXPEL
    };

    stream.write_u8(answer).await?;
    stream.flush().await?;
    Ok((key, answer))
}

/// Encodes an IPv4 address as a mapped one, because a dual-stack listener sees it in that form.
fn encode(address: SocketAddr) -> [u8; 18] {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };

    let mut encoded = [0; 18];
    let (ip_bytes, port_bytes) = encoded.split_at_mut(16);
    ip_bytes.copy_from_slice(&ip.octets());
    port_bytes.copy_from_slice(&address.port().to_le_bytes());
    encoded
}

/// Some sandboxes accept a key and ignore it. Only a kernel that stores keys notices the removal of a missing one.
fn can_sign(tcp: &TcpStream) -> bool {
    sys::set_signing_key(tcp, &[]).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn sign(tcp: &TcpStream, key: &Key) -> io::Result<()> {
    if !is_mutated("unsigned FIN is trusted") {
        sys::set_signing_key(tcp, key)?;
    }
    SockRef::from(tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_IDLE))
}

/// Runs one step of the handshake, and returns `obstacle` if it fails or times out.
async fn step<T>(
    obstacle: Obstacle,
    step: impl Future<Output = io::Result<T>>,
) -> Result<T, Obstacle> {
    let result = timeout(STEP_TIMEOUT, step).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.map_err(|error| fail(obstacle, &error))
}

fn fail(obstacle: Obstacle, error: &io::Error) -> Obstacle {
    tracing::debug!(target: LOG, ?obstacle, %error, "cannot establish a lifeline");
    obstacle
}

async fn send(tcp: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        tcp.writable().await?;
        match tcp.try_write(bytes) {
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn receive<const N: usize>(tcp: &TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let mut filled = 0;

    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        tcp.readable().await?;
        match tcp.try_read(rest) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}
