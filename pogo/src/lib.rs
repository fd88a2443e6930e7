// The pages that the README links to are not part of the crate: here its last links lead to the
// items that say the same. Of two definitions of a link the first one counts.
#![doc = "[calls]: SupervisorOver::call"]
#![doc = "[kit]: ChildKinds"]
#![doc = "[library]: SupervisorOver"]
#![doc = "[promises]: Exclusivity"]
#![doc = ""]
#![doc = include_str!("../README.md")]
//!
//! Pages of backends cite rules by number, as in R13: they are those of `docs/algorithm.md` in the
//! repository.

mod backends;
#[cfg(feature = "http")]
pub mod http;
mod metrics;

/// Which member owns which child, for those who want to know beforehand.
pub use pogo_core::placement;
/// What a backend is written against.
pub use pogo_core::{id, membership, record, time};
pub use pogo_core::{
    id::{
        BootId, ChildId, ClusterName, FencingToken, Generation, IdError, Incarnation, Kind,
        MemberId, MemberName, RunId, Scope,
    },
    membership::{DownReason, Health, MemberStatus, Membership, MembershipError},
    node::{
        ChildInfo, Drained, Ending, Event, Exclusion, ExitReason, Explanation, LeavePlan, Listing,
        MemberView, Only, PendingReason, RequestError, StartChildError, Started, Status,
        StopReason, Terminated,
    },
    runtime::{
        Backend, BackendError, BackendUrl, Backends, Batch, Builder as BuilderOver, CallError,
        Callable, Calling, Child, ChildContext, ChildError, ChildKinds, ChildWatch, DrainOutcome,
        EventItem, Events, Exit, HandOverError, Histogram, KeepError, MemoryOnly, Metrics, Naming,
        Replied, ReplyTo, Snapshot, StartError, StateError, StopDeadline, Stopped,
        Supervisor as SupervisorOver, WaitError,
    },
    spec::{
        Args, ChildSpec, Exclusivity, Finding, FindingError, Handover, Labels, PlacementRules,
        Restart, Shutdown, SpecError,
    },
};

pub use pogo_core::spec::limits;

pub use self::{
    backends::AllBackends,
    metrics::{metrics_text, traffic_text},
};

/// etcd: its settings for code, and the epoch of its tokens.
#[cfg(feature = "etcd")]
pub use pogo_membership_etcd as etcd;
/// Native gossip: its settings for code, its keys, what goes over its sockets.
#[cfg(feature = "gossip")]
pub use pogo_membership_gossip as gossip;
/// libp2p: its settings for code, the keys of its peers, what went over its streams.
#[cfg(feature = "libp2p")]
pub use pogo_membership_libp2p as libp2p;
/// Redis: its settings for code, and the epoch of its tokens.
#[cfg(feature = "redis")]
pub use pogo_membership_redis as redis;

/// The in-process backend, with faults that a test switches on: divisions, outages, evictions.
pub mod memory {
    pub use pogo_core::memory::{Backup, Faults, HubConfig, MemoryBackend};
}

/// A member of a cluster that keeps children running; its backend is named by URL. What it can do
/// stands at [`SupervisorOver`], which takes [`Backends`] of one's own.
pub type Supervisor = pogo_core::runtime::Supervisor<AllBackends>;

/// The settings of a [`Supervisor`]; they stand at [`BuilderOver`].
pub type Builder = pogo_core::runtime::Builder<AllBackends>;

/// What nearly every program needs.
pub mod prelude {
    pub use crate::{
        Child, ChildContext, ChildId, ChildSpec, Exit, Listing, Restart, Shutdown, StopReason,
        Supervisor,
    };
}
