//! The state of client requests that have no reply yet.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use super::{backpressure::Window, stops::UnconfirmedStops};
use crate::{
    id::{ChildId, MemberName, RequestId},
    membership::MembershipError,
    node::{
        Reply, RequestError, StartMode, Started,
        register::Transition,
        send_queue::ChangeId,
        wire::{Declaration, DrainOrder, SpecRecord},
    },
    record::{Stamp, Version},
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// All pending client requests.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Requests {
    /// Requests that change children.
    pub(super) open: BTreeMap<RequestId, OpenRequest>,
    /// The pending changes of each child, in request order.
    pub(super) changes: IndexMap<ChildId, VecDeque<OpenChange>, FxBuildHasher>,
    pub(super) window: Window,
    /// Cordon, uncordon, drain and forget requests.
    pub(super) members: BTreeMap<RequestId, MemberChange>,
    /// The number of internal rollback requests. Their ids count down from `u64::MAX`.
    pub(super) rollbacks: u64,
    pub(super) stops: UnconfirmedStops,
    /// The ids of this member's initial children.
    pub(in crate::node) initial: BTreeSet<ChildId>,
}

/// A pending request, with the results of its finished changes.
#[derive(Debug, Clone)]
pub(super) struct OpenRequest {
    pub(super) replies: Vec<Option<ChangeResult>>,
    pub(super) missing: usize,
    pub(super) children: Vec<ChildId>,
    pub(super) reply_kind: ReplyKind,
    /// The time from which the timeout is measured.
    pub(super) since: Timestamp,
    /// The last backend error.
    pub(super) failure: Option<MembershipError>,
    /// The number of [`Change::Check`]s that must finish before the request writes anything.
    pub(super) unchecked: usize,
    /// The changes that have not begun, with their indices in the request.
    pub(super) waiting: VecDeque<(usize, Change)>,
    /// Whether each finished change restarts the timeout. This is set for requests that were
    /// queued.
    pub(super) is_timed_by_progress: bool,
    /// The first error of an all-or-nothing request. It cancels the changes that have not begun.
    pub(super) refusal: Option<String>,
}

/// The result of one change. The common case needs no allocation.
#[derive(Debug, Clone)]
pub(super) enum ChangeResult {
    Accepted,
    Other(Box<Reply>),
}

impl ChangeResult {
    pub(super) fn new(reply: Reply) -> Self {
        if matches!(&reply, Reply::Started(results) if matches!(results[..], [Ok(Started::Accepted)]))
        {
            Self::Accepted
        } else {
            Self::Other(Box::new(reply))
        }
    }

    pub(super) fn into_reply(self) -> Reply {
        match self {
            Self::Accepted => Reply::Started(vec![Ok(Started::Accepted)]),
            Self::Other(reply) => *reply,
        }
    }
}

/// How the reply to a request is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReplyKind {
    /// One result per spec. If an all-or-nothing request fails in part, it is rolled back.
    Start { all_or_nothing: bool },
    /// One result per terminated child.
    TerminateMany,
    /// The result of the request's only change.
    One,
    /// An internal request without a reply.
    Silent,
}

/// The operation that a request performs on one child.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Start {
        spec: Arc<ChildSpec>,
        mode: StartMode,
    },
    /// Tests whether a start would be refused, without writing anything.
    Check {
        spec: Arc<ChildSpec>,
        mode: StartMode,
    },
    /// Makes the child equal to its entry in a list.
    Declare {
        spec: Arc<ChildSpec>,
        list: Arc<Declaration>,
    },
    /// Removes a child that a list lacks.
    Prune(Arc<Declaration>),
    Terminate,
    Restart,
    Transition(Transition),
    /// Changes the resolved mode of a singleton (R39).
    SwitchMode(Exclusivity),
}

impl Change {
    /// Wraps `error` in the reply type of this operation.
    pub(super) fn failed(&self, error: RequestError) -> Reply {
        match self {
            Self::Start { .. } | Self::Check { .. } | Self::Declare { .. } => {
                Reply::Started(vec![Err(error.into())])
            }
            Self::Terminate | Self::Prune(_) => Reply::Terminated(Err(error)),
            Self::Restart | Self::SwitchMode(_) | Self::Transition(_) => Reply::Exists(Err(error)),
        }
    }
}

/// A change that has begun and has no result yet.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct OpenChange {
    pub(super) id: ChangeId,
    pub(super) change: Change,
    /// Whether a read or write for this change is pending.
    pub(super) in_flight: bool,
    /// Whether an earlier attempt to write may have been applied.
    pub(super) may_have_applied: bool,
    /// The result of reading the child's record, if it was read for this change.
    pub(super) found: Option<Found>,
    /// Whether the read missed a member, which may know a child that this one does not (R3).
    pub(super) is_read_incomplete: bool,
    /// Whether the pending write only replicates the known record again.
    pub(super) is_repeat: bool,
    /// The stamp of the record that is known to be replicated.
    pub(super) shared: Option<Stamp>,
    /// The last spec record written for this change, cached to avoid decoding it.
    pub(super) written: Option<(Version, SpecRecord)>,
}

/// The stamp of the record that a read returned, or `None` if the key was absent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found(pub(super) Option<Stamp>);

/// A pending cordon, uncordon or drain request.
#[derive(Debug, Clone)]
pub(super) struct MemberChange {
    pub(super) name: MemberName,
    pub(super) action: MemberAction,
    /// The last backend error.
    pub(super) failure: Option<MembershipError>,
    /// Whether an earlier attempt to write may have been applied.
    pub(super) may_have_applied: bool,
    pub(super) since: Timestamp,
}

/// A change to a member's shared record.
#[derive(Debug, Clone)]
pub(super) enum MemberAction {
    Cordon,
    Uncordon,
    Drain(DrainOrder),
    Forget,
}
