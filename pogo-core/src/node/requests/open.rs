//! What users have asked for and were not answered yet.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use super::window::Window;
use crate::{
    id::{ChildId, MemberName, RequestId},
    membership::MembershipError,
    node::{
        Reply, RequestError, StartMode, Started,
        wire::{DrainOrder, SpecRecord},
    },
    record::{Stamp, Version},
    spec::ChildSpec,
    time::Timestamp,
};

/// Requests under way.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Requests {
    /// Those that ask for changes of children.
    pub(super) open: BTreeMap<RequestId, OpenRequest>,
    /// Changes of each child, in the order in which they were asked for.
    pub(super) changes: IndexMap<ChildId, VecDeque<OpenChange>, FxBuildHasher>,
    pub(super) window: Window,
    /// Those about members; each asks for one change.
    pub(super) members: BTreeMap<RequestId, MemberChange>,
    /// Numbers requests that nobody waits for, from the top down.
    pub(super) undone: u64,
    /// The ids of this member's initial children.
    pub(super) initial: BTreeSet<ChildId>,
}

/// A request with the replies to its changes so far.
#[derive(Debug, Clone)]
pub(super) struct OpenRequest {
    pub(super) replies: Vec<Option<Kept>>,
    pub(super) missing: usize,
    pub(super) children: Vec<ChildId>,
    pub(super) form: Form,
    /// From when its time counts.
    pub(super) since: Timestamp,
    /// The last backend error.
    pub(super) failure: Option<MembershipError>,
    /// The number of [`Change::Check`]s that must finish before the request writes anything.
    pub(super) unchecked: usize,
    /// Its changes that have not begun, by their slots.
    pub(super) waiting: VecDeque<(usize, Change)>,
    /// Whether its time begins anew with each of its changes that ends, as where some have had to wait.
    pub(super) is_timed_by_progress: bool,
    /// Why a change was refused, where it asks for all or nothing: those that wait need not begin.
    pub(super) refusal: Option<String>,
}

/// The reply to one change; the usual one takes no room of its own.
#[derive(Debug, Clone)]
pub(super) enum Kept {
    Accepted,
    Other(Box<Reply>),
}

impl Kept {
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
pub(super) enum Form {
    /// Of those to many changes; with one refusal all are undone, where it was all or nothing.
    Start { all_or_nothing: bool },
    /// It is the reply to its one change.
    One,
    /// Nobody waits for it.
    Silent,
}

/// What a request asks for of one child.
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
    Terminate,
    Restart,
}

impl Change {
    /// The reply to it where it failed as a request.
    pub(super) fn failed(&self, error: RequestError) -> Reply {
        match self {
            Self::Start { .. } | Self::Check { .. } => Reply::Started(vec![Err(error.into())]),
            Self::Terminate => Reply::Terminated(Err(error)),
            Self::Restart => Reply::Restarted(Err(error)),
        }
    }
}

/// Which change it is, wherever it is on its way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct ChangeId {
    pub(super) child: ChildId,
    pub(in crate::node) request: RequestId,
    /// Its place among the changes of its request.
    pub(super) slot: usize,
}

/// A change without its reply yet.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct OpenChange {
    pub(super) id: ChangeId,
    pub(super) change: Change,
    /// It waits for the backend.
    pub(super) in_flight: bool,
    /// Whether an earlier attempt to write may have been applied.
    pub(super) may_have_applied: bool,
    /// What the backend had when it was read for this change, once it was.
    pub(super) found: Option<Found>,
    /// Some member could not be asked, so what is not known here may be there all the same (R3).
    pub(super) is_unsure: bool,
    /// What is under way is no new record, but the one that stands here already.
    pub(super) is_repeat: bool,
    /// The record that the others were found to have, too.
    pub(super) shared: Option<Stamp>,
    /// The spec record that was written for it last: it need not be read when it comes back.
    pub(super) written: Option<(Version, SpecRecord)>,
}

/// What a read found: a record of this place in the order, or none.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found(pub(super) Option<Stamp>);

/// A change of a member's record, until it stands.
#[derive(Debug, Clone)]
pub(super) struct MemberChange {
    pub(super) name: MemberName,
    pub(super) cordoned: Option<bool>,
    pub(super) drain: Option<DrainOrder>,
    /// The last backend error.
    pub(super) failure: Option<MembershipError>,
    /// Whether an earlier attempt to write may have been applied.
    pub(super) may_have_applied: bool,
    pub(super) since: Timestamp,
}
