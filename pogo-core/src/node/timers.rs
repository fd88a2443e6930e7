//! The node's timers.

use crate::{
    id::{ChildId, RequestId},
    time::Deadlines,
};

/// The purpose of a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// Runs the next batch of the periodic sweep.
    Sync,
    /// Ends the wait for membership views to agree (R6).
    Settle,
    /// Ends this member's probation (R11).
    Probation,
    /// Reveals a stall of a member that was evicted repeatedly, by firing late (R11).
    StallCheck,
    /// Ends the failover delay after a mass loss (R22).
    MassLoss,
    /// Retries failed backend requests.
    Retry,
    /// Reconciles one child.
    Child(ChildId),
    /// Times out a user request.
    Request(RequestId),
    /// Reads the lease and probe results, because a run's deadline is due or a start is waiting
    /// (R16, R17).
    Validity,
    /// Lets queued moves begin if the current batch is slow (R7).
    Moves,
    /// Repeats the checks of the children that this member has rejected (R31).
    Recheck,
    /// Advances this process's trial and the retries of its rejections (R31).
    Review,
    /// Checks the groups and the load bound (R21).
    Rebalance,
    /// Ends the wait for the holder of a stopped child (R3).
    Stops,
    /// Times out a drain, the final state writes or the leave request.
    Leaving,
    /// Queues the children whose alarm has become due (R35).
    Alarms,
    /// Publishes the deferred reports (R32).
    Reports,
    /// Ends the pause that a replacement has left behind (R41).
    Hold(ChildId),
}

/// The node's timer queue. Each child also stores its own deadline.
pub(super) type Timers = Deadlines<Timer>;
