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
//! [`pogo_core::node`] decides where and when each child runs, and this crate executes that. Calls, idle timers, child
//! sets and snapshots are built on top of it here.

// The modules form layers, which design/architecture.md lists. Inside this crate, import an item from the
// module that defines it, not from the re-exports below.

mod builder;
mod calls;
mod child;
mod driver;
mod error;
pub mod fuzz;
mod handle;
mod host;
#[doc(hidden)]
pub mod internal;
mod messages;
mod metrics;
mod operations;
mod primitives;
mod simulation;

pub use pogo_backend::{Backend, BackendError, BackendUrl, Backends, Naming, percent_decode};
pub use pogo_core::node::features::{
    mode_changes::ModeChange,
    snapshot::{
        ChildState, ClusterSnapshot, SnapshotFormatError, SnapshotSummary, StateChoice,
        StateVersion,
    },
};
pub use pogo_membership_memory::MemoryOnly;

pub use self::{
    builder::{Builder, job::Job},
    calls::error::CallError,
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
    simulation::{
        asker::{Asker, ClusterView},
        child_runner::{ChildKinds, ChildRunner},
        manual_driver::{HandleEffect, ManualDriver},
    },
};

/// The `tracing` target of all log messages from this crate.
const LOG: &str = "pogo::supervisor";
/// The `tracing` target for the progress of a slow join, which the agent shows by default.
const JOIN_LOG: &str = "pogo::supervisor::join";
