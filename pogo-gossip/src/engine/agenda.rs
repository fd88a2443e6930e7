//! The engine's timers.

use pogo_core::time::Deadlines;

use super::{SessionId, Target};
use crate::peer::PeerId;

/// The action to take when a deadline expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer<A> {
    /// Connect to the target.
    Dial(Target<A>),
    /// Run anti-entropy with a random peer.
    Compare,
    /// Send the next round of quorum probes.
    Contacts,
    /// Collect old tombstones.
    Collect,
    /// Re-evaluate cluster bootstrap.
    Forming,
    /// Retry name selection for a joining session.
    Naming(SessionId),
    /// Re-evaluate a write that is waiting for acknowledgements.
    Write(u64),
    /// Leave without waiting any longer for earlier writes to replicate.
    Leave,
    /// Time out a read.
    Question(u64),
    /// Drop the records of a failed peer.
    Bury(PeerId),
    /// Resolve and dial the seeds again.
    Seeds,
    /// Stop waiting for peers to report their clocks.
    Clocks,
    /// Check for unresponsive links.
    Quiet,
}

/// The engine's deadlines.
pub(super) type Agenda<A> = Deadlines<Timer<A>>;
