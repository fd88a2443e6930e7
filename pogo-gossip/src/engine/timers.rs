//! The engine's timers.

use pogo_core::time::Deadlines;

use super::{SessionId, Target};
use crate::peer::PeerId;

/// The action to take when a deadline expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer<A> {
    /// Connect to the target.
    Dial(Target<A>),
    /// Dial the next failed peer in the rotation.
    Rotation,
    /// Run anti-entropy with a random peer.
    AntiEntropy,
    /// Send the next round of quorum probes.
    QuorumProbes,
    /// Collect old tombstones.
    Collect,
    /// Re-evaluate cluster bootstrap.
    Bootstrap,
    /// Retry name selection for a joining session.
    Naming(SessionId),
    /// Re-evaluate a write that is waiting for acknowledgements.
    Write(u64),
    /// Leave without waiting any longer for earlier writes to replicate.
    Leave,
    /// Time out a read.
    PendingRead(u64),
    /// Drop the records of a failed peer.
    ExpirePeer(PeerId),
    /// Resolve and dial the seeds again.
    Seeds,
    /// Stop waiting for peers to report their clocks.
    Clocks,
    /// Check for unresponsive links.
    Keepalive,
    /// End the minimum wait for former peers.
    FormerPeers,
    /// Time out a step of a dump.
    Dump(u64),
    /// Stop delaying acknowledgements for dumps.
    Hold,
    /// Review the list of voters.
    Voters,
}

/// The engine's deadlines.
pub(super) type Timers<A> = Deadlines<Timer<A>>;
