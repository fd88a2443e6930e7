//! The tokio supervisor around the sans-IO node.
//!
//! Each supervisor has a driver, on a thread and runtime of its own, which owns the node, the
//! session and every timer; children run on the runtime that `start` was called on (R24). So a
//! child that blocks, or ten thousand that start at once, cannot make the member look dead.
//!
//! ```text
//!   handles --commands--> driver <--notices-- runs (the caller's runtime)
//!   readers <--events----   |    ---stop, abort, absorb--> runs
//!                        session (the backend)
//! ```
//!
//! Everything that decides is in [`crate::node`]; here it is only executed.

mod backlog;
mod batch;
mod builder;
mod calls;
mod child;
mod child_runner;
mod clock;
mod context;
mod deadline;
mod driver;
mod error;
mod events;
mod fence;
mod gate;
mod histogram;
mod kind;
mod launch;
mod listing;
mod metrics;
mod run;
mod runs;
mod session;
mod sieve;
mod supervisor;
#[cfg(test)]
mod tests;

pub use self::calls::laws;
#[doc(hidden)]
pub use self::sieve::Sieve;
/// What a [`Builder`] opens its backend by.
pub use crate::backend::{
    Backend, BackendError, BackendUrl, Backends, MemoryOnly, Naming, percent_decode,
};

pub use self::{
    builder::Builder,
    calls::{Asker, CallError, Callable, Calling, Lookout, Replied, ReplyTo, Way},
    child::{Child, ChildError, Exit},
    child_runner::{ChildKinds, ChildRunner},
    clock::SystemClock,
    context::{ChildContext, HandOverError, KeepError, StateError},
    error::{StartError, Stopped, WaitError},
    events::{ChildWatch, EventItem, Events, Snapshot},
    histogram::Histogram,
    metrics::Metrics,
    supervisor::{Batch, DrainOutcome, Supervisor},
};
