//! The tokio-based supervisor that drives the sans-IO node.
//!
//! Each supervisor has a driver with its own thread and runtime. The driver owns the node, the
//! backend session and all timers. Children run on the runtime that called `start` (R24), so
//! blocking or busy children cannot make the member appear dead.
//!
//! ```text
//!   handles --commands--> driver <--notices-- runs (the caller's runtime)
//!   readers <--events----   |    ---stop, abort, absorb--> runs
//!                        session (the backend)
//! ```
//!
//! [`crate::node`] decides where and when each child runs, and this module executes that. Calls, idle timers, child
//! sets and snapshots are built on top of it here.

mod absence;
mod alarm;
mod allow_lists;
mod apply;
mod batch;
mod builder;
mod busy;
mod calls;
mod checkpoints;
mod child;
mod child_runner;
mod clock;
mod context;
mod deadline;
mod declared;
mod deploy_records;
mod dispatcher;
mod driver;
mod driver_startup;
mod eligibility;
mod entity_support;
mod error;
mod event_queue;
mod events;
mod fence;
mod fifo_watch;
mod filter;
mod histogram;
mod kind;
mod listing;
mod manual_driver;
mod metrics;
mod mode_changes;
mod non_voters;
mod pause;
mod preflight;
mod problem_log;
mod quorum_fences;
mod registry;
mod run;
mod run_condition;
mod runs;
mod session;
mod shutdown_request;
mod signals;
mod simulated_pause;
mod snapshot;
mod stop_deadline;
mod subtasks;
mod supervisor;
#[cfg(test)]
mod tests;
mod wait_log;
mod watchdog;

#[doc(hidden)]
pub use self::calls::{ClusterView as Lookout, fuzz, fuzz as laws};
// The name in 0.2.0.
#[doc(hidden)]
pub use self::context::CheckpointError as KeepError;
#[doc(hidden)]
pub use self::entity_support::EntitySettings;
#[doc(hidden)]
pub use self::filter::{EventFilter, EventFilter as Sieve};
#[doc(hidden)]
pub use self::registry::{MetricKind, MetricsRegistry};
/// Used by a [`Builder`] to open a backend from a URL.
pub use crate::backend::{
    Backend, BackendError, BackendUrl, Backends, MemoryOnly, Naming, percent_decode,
};

pub use self::{
    alarm::AlarmError,
    apply::{ApplyError, ApplyOptions, ApplyReport},
    builder::Builder,
    busy::BusyGuard,
    calls::{
        Asker, CallError, CallMetrics, Callable, Calling, ChildRef, ClusterView, PendingStream,
        Replied, ReplyTo,
    },
    child::{Child, ChildError, Exit},
    child_runner::{ChildKinds, ChildRunner},
    clock::SystemClock,
    context::{CheckpointError, ChildContext, HandOverError, StateError},
    declared::Disagreement,
    error::{StartError, Stopped, WaitError},
    events::{ChildWatch, EventItem, Events, Snapshot},
    histogram::Histogram,
    manual_driver::{HandleEffect, ManualDriver},
    metrics::Metrics,
    snapshot::{
        ChildStateError, RestoreOptions, RestoreReport, SnapshotError, SnapshotFile, SnapshotStream,
    },
    stop_deadline::StopDeadline,
    supervisor::{Batch, DrainOutcome, Supervisor},
};
pub use crate::node::mode_changes::ModeChange;
pub use crate::node::snapshot::{
    ChildState, ClusterSnapshot, SnapshotFormatError, SnapshotSummary, StateChoice, StateVersion,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `PendingStream`")]
pub type Way = PendingStream;
