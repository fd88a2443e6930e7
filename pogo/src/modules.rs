//! The public modules, which group the items that are not at the crate root.

/// Types for writing a child and its spec: replies, busy guards, status and placement.
pub mod child {
    pub use pogo_core::{
        id::{Generation, Kind, RunId},
        node::{AllowList, MissingState},
        spec::{AppStatus, Handover, Labels, PlacementRules},
    };
    pub use pogo_runtime::{
        BusyGuard, Calling, IntoExit, Replied, ReplyTo, StopDeadline, Watchdog,
    };

    pub use crate::{call_all::CallingAll, workers::Worker};
}

/// Members, and the options and results of requests to the cluster.
pub mod cluster {
    pub use pogo_core::{
        id::{BootId, ClusterName, Incarnation, MemberId, MemberName, Scope, SetName},
        membership::{DownReason, MemberStatus},
        node::{DrainReport, Drained, LeavePlan, MemberView, Started, Terminated},
    };
    pub use pogo_runtime::{ApplyOptions, ApplyReport, Batch, Disagreement, DrainOutcome, Leaving};
}

/// Events, metrics, health, and explanations of what a child is waiting for.
pub mod monitor {
    pub use pogo_core::{
        histogram::Histogram,
        membership::Health,
        node::{
            Ending, Event, Exclusion, ExitReason, Explanation, FailedChild, LastFailure,
            PendingReason, StopDelay, StuckWrites,
        },
    };
    pub use pogo_runtime::{
        CallMetrics, ChildWatch, EventItem, Events, Metrics, ModeChange, Snapshot,
    };

    pub use crate::metrics::{metrics_text, traffic_metrics, traffic_text};
}

/// Backups of a cluster, and the stored state of its children.
pub mod snapshot {
    pub use pogo_runtime::{
        ChildState, ClusterSnapshot, DataLoss, ReplacedState, RestoreOptions, RestoreReport,
        RetireError, ShardedKind, SnapshotFile, SnapshotStream, SnapshotSummary, StateChoice,
        StateVersion, UnfinishedRestore,
    };
}

/// The error types that most programs only pass on with `?`.
pub mod error {
    pub use pogo_core::{
        id::IdError,
        membership::MembershipError,
        node::{AllowListError, RequestError, StartChildError},
        spec::{AppStatusError, SpecError},
    };
    pub use pogo_runtime::{
        AlarmError, ApplyError, BackendError, BlockingError, CheckpointError, ChildStateError,
        HandOverError, LookupError, PollError, SnapshotError, SnapshotFormatError, StateError,
        WaitError,
    };

    pub use crate::{call_all::CallAllError, prepare::PrepareError};
}

/// Types for implementing a custom backend, and for selecting it by URL.
///
/// Rule numbers such as R13 refer to `design/algorithm/` in the repository.
pub mod backend {
    pub use pogo_core::{id, membership, placement, record, time};
    pub use pogo_runtime::{Backend, BackendUrl, Backends, MemoryOnly, Naming};

    pub use crate::backends::AllBackends;

    /// A [`Supervisor`](crate::Supervisor) whose builder opens the backends `B`.
    #[cfg(doc)]
    pub type SupervisorOver<B> = pogo_runtime::Supervisor<B>;
    // Unlike an alias, a re-export gives the type this name in the compiler's messages.
    #[cfg(not(doc))]
    pub use pogo_runtime::Supervisor as SupervisorOver;

    /// A [`Builder`](crate::Builder) that opens the backends `B`.
    #[cfg(doc)]
    pub type BuilderOver<B> = pogo_runtime::Builder<B>;
    #[cfg(not(doc))]
    pub use pogo_runtime::Builder as BuilderOver;
}
