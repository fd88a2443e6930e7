//! Refuses the processes of other users if a member listens on loopback without a key.
//!
//! Every user of a machine can reach a loopback port. Without a key, only the owner of the peer's socket distinguishes a
//! member from an intruder. Gossip, libp2p and calls over a store therefore pass each connection through a [`UserCheck`],
//! whichever side has opened it.
//!
//! Only Linux reveals the owner of a socket. On other systems, and in a sandbox that lacks the lookup, every peer is admitted.
//! No failure that another user can cause has that effect.

mod owner;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
};

use pogo_backend::Waiver;
use tokio::net::TcpStream;

use self::owner::{Owners, Protocol};
use crate::{LOG, throttle::Throttle};

/// The cause and the remedies of a refusal.
pub(crate) const OTHER_USER: &str = "the peer runs as another user, and a member on loopback without a key admits only \
    its own user: set `psk` to the same key file on all members (create one with `pogo keygen`), or set \
    POGO_ACCEPT_LOCAL_CLIENTS=yes on all members to trust every local user";

/// The reason why a peer was not admitted.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "the owner of a socket is either known or not")]
pub enum NotAdmitted {
    /// The peer's socket belongs to another user. The check has logged this.
    #[error("{OTHER_USER}")]
    OtherUser,
    /// The peer's socket has no known owner, usually because it is closed. Treat this like a broken connection.
    #[error("cannot find the user of the peer: {0}")]
    Unknown(#[from] io::Error),
}

/// Decides by its user whether a peer is admitted. The default admits every peer.
///
/// A check is one exact lookup in the kernel. It never waits, and its cost does not depend on the number of sockets.
#[derive(Debug, Clone, Default)]
pub struct UserCheck(Option<Arc<Enforced>>);

#[derive(Debug)]
struct Enforced {
    /// The only user that is admitted.
    user: u32,
    owners: Owners,
    /// Some kernels reveal only the owners of TCP sockets.
    covers_udp: bool,
    warnings: Throttle,
}

impl UserCheck {
    /// Returns the check for a member that has no key, and listens on `ip`.
    ///
    /// It admits every peer if `ip` is not loopback, or if the operator has set `POGO_ACCEPT_LOCAL_CLIENTS=yes`.
    ///
    /// # Errors
    /// Fails if the machine has run out of ports, file descriptors or memory.
    pub fn without_key(ip: IpAddr) -> io::Result<Self> {
        if !is_loopback(ip) || Waiver::LocalClients.is_given() {
            return Ok(Self::default());
        }
        Self::admitting(ip, |own_user| own_user)
    }

    /// Returns a check that treats this process as another user, so that a test needs no second account.
    pub fn refusing_own_user(ip: IpAddr) -> Self {
        Self::admitting(ip, |own_user| own_user ^ 1).unwrap_or_default()
    }

    fn admitting(ip: IpAddr, user: impl FnOnce(u32) -> u32) -> io::Result<Self> {
        let enforced = if_supported("connections", Enforced::new(ip)).map_err(|error| {
            io::Error::other(format!(
                "cannot find the users of local peers ({error}): free some ports, file descriptors or memory, and try again"
            ))
        })?;
        Ok(Self(enforced.map(|own| Arc::new(Enforced { user: user(own.user), ..own }))))
    }

    /// Checks the other end of an accepted or dialled connection.
    ///
    /// # Errors
    /// Fails unless that end belongs to this member's user, or is on another machine.
    pub fn check_tcp(&self, tcp: &TcpStream) -> Result<(), NotAdmitted> {
        let Some(enforced) = &self.0 else { return Ok(()) };
        enforced.check(Protocol::Tcp, tcp.local_addr()?, tcp.peer_addr()?)
    }

    /// Checks the UDP socket at `peer`, which exchanges datagrams with `local`.
    ///
    /// # Errors
    /// Fails unless that socket belongs to this member's user, or is on another machine.
    pub fn check_udp(&self, local: SocketAddr, peer: SocketAddr) -> Result<(), NotAdmitted> {
        let Some(enforced) = self.0.as_ref().filter(|enforced| enforced.covers_udp) else {
            return Ok(());
        };
        enforced.check(Protocol::Udp, local, peer)
    }
}

impl Enforced {
    /// Looks up sockets of this process. That shows whether lookups work, and which id they report for its user.
    fn new(ip: IpAddr) -> io::Result<Self> {
        let owners = Owners::open()?;
        let tcp = TcpListener::bind((ip, 0))?;
        let user = owners.of_listener(Protocol::Tcp, tcp.local_addr()?)?;

        let udp_owner = UdpSocket::bind((ip, 0))
            .and_then(|udp| owners.of_listener(Protocol::Udp, udp.local_addr()?));
        let covers_udp = if_supported("UDP and QUIC", udp_owner)?.is_some();

        Ok(Self { user, owners, covers_udp, warnings: Throttle::new() })
    }

    fn check(
        &self,
        protocol: Protocol,
        local: SocketAddr,
        peer: SocketAddr,
    ) -> Result<(), NotAdmitted> {
        // Only a dial of another machine has no loopback end. A local process may connect from any address of this machine.
        if !is_loopback(local.ip()) && !is_loopback(peer.ip()) {
            return Ok(());
        }

        let peer_user = self.owners.of_peer(protocol, local, peer)?;
        if peer_user == self.user {
            return Ok(());
        }

        if self.warnings.allows() {
            tracing::warn!(target: LOG, %peer, peer_uid = peer_user, uid = self.user, "refused a peer: {OTHER_USER}");
        }
        Err(NotAdmitted::OtherUser)
    }
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Returns the result of a trial lookup, or `None` if this system has no lookups for `traffic`.
fn if_supported<T>(traffic: &str, trial: io::Result<T>) -> io::Result<Option<T>> {
    let error = match trial {
        Ok(found) => return Ok(Some(found)),
        // Another user can exhaust a resource on purpose, so that must not turn the check off.
        Err(error) if is_exhaustion(&error) => return Err(error),
        Err(error) => error,
    };

    // On other systems the limit is documented, and a warning would appear at every local start.
    if cfg!(target_os = "linux") {
        tracing::warn!(
            target: LOG,
            traffic,
            %error,
            "cannot find the users of local peers, so every user of this machine is admitted: set `psk` to a key file"
        );
    }
    Ok(None)
}

/// Returns whether the machine has run out of ephemeral ports, file descriptors or memory.
#[cfg(target_os = "linux")]
fn is_exhaustion(error: &io::Error) -> bool {
    use libc::{EADDRINUSE, EMFILE, ENFILE, ENOBUFS, ENOMEM};

    matches!(error.raw_os_error(), Some(EADDRINUSE | EMFILE | ENFILE | ENOBUFS | ENOMEM))
}

#[cfg(not(target_os = "linux"))]
const fn is_exhaustion(_error: &io::Error) -> bool {
    false
}
