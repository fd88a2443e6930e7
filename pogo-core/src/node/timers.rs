//! What the node waits for.

use crate::{
    id::{ChildId, RequestId},
    time::Deadlines,
};

/// What a deadline is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The next slice of the slow full pass.
    Sync,
    /// An addition to the view has settled (R6).
    Settle,
    /// A hold after a mass loss is over (R22).
    MassLoss,
    /// Repeat what the backend did not take.
    Retry,
    /// Something about a child is due; reconcile finds out what.
    Child(ChildId),
    /// A user's request has waited long enough.
    Request(RequestId),
    /// A run would have to stop, or something waits to begin: lease and contacts are to be read (R16,
    /// R17).
    Tenure,
    /// The moves that were begun last take long (R7).
    Moves,
    /// The drain's deadline, or the end of waiting for a last export.
    Leaving,
}

/// The node's deadlines; each child remembers its own.
pub(super) type Timers = Deadlines<Timer>;
