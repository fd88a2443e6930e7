//! Proofs that a process has ended (R53).
//!
//! A closed port proves nothing, because a firewall or a proxy can close it for a live process. A proof is an event that only the
//! process's kernel can cause, and only once no thread of the process can run again. It needs no timeout.

pub mod lifeline;
pub(crate) mod marker;

use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use pogo_core::id::BootId;

static IS_WITHHELD: AtomicBool = AtomicBool::new(false);

/// Keeps the members that this process starts from now on from offering a proof of its death. They still watch other members.
///
/// The agent calls this, because the programs that it runs can outlive it.
pub fn withhold() {
    IS_WITHHELD.store(true, Ordering::Relaxed);
}

/// Returns the reason why this process offers no proof at all, if any.
pub fn process_obstacle() -> Option<Obstacle> {
    if IS_WITHHELD.load(Ordering::Relaxed) {
        return Some(Obstacle::Withheld);
    }
    cfg!(not(target_os = "linux")).then_some(Obstacle::Unsupported)
}

/// Returns whether a marker shows that the process `boot` is running on this machine. It may be frozen, or about to end.
///
/// The result is `false` for a process of another user, and for one that offers no proof.
pub fn is_running(boot: BootId) -> bool {
    marker::is_locked(Path::new(marker::DIRECTORY), boot)
}

/// The reason why a peer could not prove a member's death.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The process has called [`withhold`].
    Withheld,
    /// The member's system cannot sign segments.
    Unsupported,
    /// No peer can watch the member.
    NoPeer,
    /// The peer does not answer.
    Unreachable,
    /// The peer does not know lifelines.
    OutdatedPeer,
    /// The peer's system cannot verify segments.
    UnsupportedByPeer,
    /// The peer could not use a proof.
    PeerCannotExpel,
    /// The two ends see different addresses.
    Translated,
    /// Signed segments do not arrive.
    Unconfirmed,
}

impl Obstacle {
    /// Returns the reason in the words of the status.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Withheld => "an agent's programs can outlive it",
            Self::Unsupported => {
                "the member's system cannot sign TCP segments, which needs Linux with TCP_MD5SIG"
            }
            Self::NoPeer => "the other members have no port for calls, or have `expel=no`",
            Self::Unreachable => {
                "the member cannot reach its peers' ports for calls; check the firewall"
            }
            Self::OutdatedPeer => "the peers run Pogo 0.8.0",
            Self::UnsupportedByPeer => {
                "the peers' systems cannot verify TCP segments, which needs Linux with TCP_MD5SIG"
            }
            Self::PeerCannotExpel => {
                "the store's schema is outdated; upgrade it with `pogo schema`"
            }
            Self::Translated => "NAT or a proxy is between the member and its peers",
            Self::Unconfirmed => {
                "signed TCP segments do not arrive, probably because of a proxy or a firewall"
            }
        }
    }

    /// Returns whether another attempt with the same peer at the same address would fail too.
    pub(crate) const fn is_permanent(self) -> bool {
        !matches!(self, Self::Unreachable | Self::PeerCannotExpel | Self::Unconfirmed)
    }
}
