//! The tokio-based supervisor that drives the sans-IO node.
//!
//! Each supervisor has a driver with its own thread and runtime. The driver owns the node, the
//! backend session and all timers. Children run on the runtime that called `start` (R24), so
//! blocking or busy children cannot make the member appear dead. An [isolated](Builder::isolate) run has a runtime of its own.
//! A job has one for [what it spawns](Builder::share_runtime).
//!
//! ```text
//!   handles --commands--> driver <--notices-- runs (the caller's runtime)
//!   readers <--events----   |    ---stop, abort, absorb--> runs
//!                        session (the backend)
//! ```
//!
//! [`crate::node`] decides where and when each child runs, and this module executes that. Calls, idle timers, child
//! sets and snapshots are built on top of it here.

// The modules form layers, which design/architecture.md lists. Inside `runtime`, import an item from the
// module that defines it, not from the re-exports below.

mod builder;
mod calls;
mod child;
mod driver;
mod error;
mod handle;
#[doc(hidden)]
pub mod internal;
mod messages;
mod metrics;
mod operations;
mod primitives;
mod simulation;

/// Used by a [`Builder`] to open a backend from a URL.
pub use crate::backend::{
    Backend, BackendError, BackendUrl, Backends, MemoryOnly, Naming, percent_decode,
};

pub use self::{
    builder::{Builder, job::Job},
    calls::{error::CallError, fuzz},
    child::{
        alarm::AlarmError,
        blocking::BlockingError,
        busy::BusyGuard,
        context::{CheckpointError, ChildContext, HandOverError, StateError},
        definition::{Callable, Child, ChildError, Exit},
        failure::CustomerError,
        function::IntoExit,
        mailbox::reply::ReplyTo,
        watchdog::Watchdog,
    },
    error::{StartError, Stopped, WaitError},
    handle::{
        calls::Calling,
        child_ref::ChildRef,
        declared::Disagreement,
        events::{ChildWatch, EventItem, Events},
        leaving::Leaving,
        lookup::LookupError,
        members::DrainOutcome,
        supervisor::{Batch, Supervisor},
    },
    messages::{
        command::PendingStream, events::Snapshot, response::Replied, stop_deadline::StopDeadline,
    },
    metrics::{
        CallMetrics, Metrics,
        histogram::Histogram,
        registry::{MetricKind, MetricsRegistry},
    },
    operations::{
        apply::{ApplyError, ApplyOptions, ApplyReport},
        loss::DataLoss,
        poll_requests::PollError,
        rows::{census::ShardedKind, retirement::RetireError},
        snapshot::{
            SnapshotError,
            file::SnapshotFile,
            marker::UnfinishedRestore,
            replacement::ReplacedState,
            restore::{RestoreOptions, RestoreReport},
            state::ChildStateError,
            stream::SnapshotStream,
        },
    },
    primitives::clock::SystemClock,
    simulation::{
        asker::{Asker, ClusterView},
        child_runner::{ChildKinds, ChildRunner},
        manual_driver::{HandleEffect, ManualDriver},
    },
};
pub use crate::node::features::mode_changes::ModeChange;
pub use crate::node::features::snapshot::{
    ChildState, ClusterSnapshot, SnapshotFormatError, SnapshotSummary, StateChoice, StateVersion,
};
