//! The reads and writes that the node sends to the backend, and the lanes in which they wait.

use std::num::NonZeroU32;

use crate::{
    id::{ChildId, RequestId, RunId, StateSequence},
    membership::Put,
    record::Stamp,
    time::Timestamp,
};

/// A value of more than this many bytes counts as bulk.
const BULK_BYTES: usize = 16 * 1024;

/// A class of operations that has its own flow control, so that it never waits behind another class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    /// The number of members that must respond. In a minority, such requests wait for their timeout.
    pub(super) quorum: Option<NonZeroU32>,
    pub(super) class: Class,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A client is waiting, with a short timeout.
    Client,
    /// A call is waiting for a child to be woken or created. These arrive one by one, and in large numbers.
    Wake,
    Small,
    /// Reads of stamps, which are a request of their own.
    Stamp,
    /// Without compare-and-set, a temporary child's start marker waits for every member (R5).
    StartMarker,
    Bulk,
}

impl Class {
    const fn of_size(bytes: usize) -> Self {
        if bytes > BULK_BYTES { Self::Bulk } else { Self::Small }
    }
}

/// An unacknowledged write.
#[derive(Debug, Clone)]
pub(in crate::node) struct Write {
    pub(in crate::node) put: Put,
    pub(in crate::node) purpose: Purpose,
    /// When it was first queued.
    pub(in crate::node) since: Timestamp,
}

impl Write {
    pub(super) fn bytes(&self) -> usize {
        self.put.record.value.as_ref().map_or(0, bytes::Bytes::len)
    }

    pub(super) fn lane(&self, has_compare_and_set: bool) -> Lane {
        let is_marker = matches!(self.purpose, Purpose::Child(_, ChildWrite::StartMarker));
        let class = if self.purpose.request().is_some() {
            Class::Client
        } else if !has_compare_and_set && is_marker {
            Class::StartMarker
        } else {
            Class::of_size(self.bytes())
        };
        Lane { quorum: self.purpose.quorum(), class }
    }
}

/// The reason for a write, which determines how its result is handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Purpose {
    /// A client's change to a child.
    Change(ChangeId),
    /// A client's cordon, uncordon or drain request.
    MemberChange(RequestId),
    /// A write of a child's `state` machine.
    Child(ChildId, ChildWrite),
    /// A background write that is retried until it succeeds.
    Fact,
    /// A spec record that the store has lost (R15).
    WriteBack,
    /// A background write in flight that must not be repeated, because its record has been collected (R19).
    Withdrawn,
}

/// What a child's `state` machine writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum ChildWrite {
    /// The marker that reserves a temporary child's single start (R5).
    StartMarker,
    /// The marker that a child has completed (R4).
    Completion,
    /// An entry of the local instance, which `quorum` members must acknowledge (R9).
    State { sequence: StateSequence, quorum: Option<NonZeroU32> },
    /// A superseded instance's state, for the surviving instance (R8).
    Fork,
    /// A state entry that must replace the stored record (R9).
    Repair,
    /// The member crashes attributed to a starting child (R11).
    Crashes,
    /// A write whose result the child does not need. It is queued as [`Purpose::Fact`].
    Background,
}

impl Purpose {
    /// Returns whether the write records a past event, and must therefore be retried even if it is
    /// rejected.
    pub(in crate::node) const fn is_mark(&self) -> bool {
        use ChildWrite::{Completion, Crashes, Repair, StartMarker};
        matches!(self, Self::Fact | Self::WriteBack)
            || matches!(self, Self::Child(_, StartMarker | Completion | Repair | Crashes))
    }

    /// Returns whether the write stores a child's state.
    pub(super) const fn is_state(&self) -> bool {
        matches!(self, Self::Child(_, ChildWrite::State { .. } | ChildWrite::Repair))
    }

    const fn quorum(&self) -> Option<NonZeroU32> {
        if let Self::Child(_, ChildWrite::State { quorum, .. }) = self { *quorum } else { None }
    }

    /// Returns the client request that waits for this write.
    pub(in crate::node) const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Change(ChangeId { request, .. }) | Self::MemberChange(request) => Some(*request),
            Self::Child(..) | Self::Fact | Self::WriteBack | Self::Withdrawn => None,
        }
    }
}

/// The reason for a read, which determines how its result is handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Lookup {
    /// A change of a child that needs a fresh read.
    Change(ChangeId),
    /// The state of a child that is about to start.
    State {
        id: ChildId,
        /// Distinguishes this read from those of earlier instances.
        read: u64,
        /// The number of members that must respond.
        quorum: Option<NonZeroU32>,
        /// The expected size of the record.
        bytes: usize,
    },
    /// A state record of this many bytes, of which the feed has delivered only a summary (R9).
    Value(usize),
    /// A record with this stamp, which has probably been garbage-collected (R19).
    Gone(Stamp),
    /// The stamp of a state record, for the confirmation `number` of a run (R38).
    Stamp { id: ChildId, run: RunId, number: u64, quorum: Option<NonZeroU32> },
}

impl Lookup {
    /// Returns the lane of the read, and the expected size of its response.
    pub(super) const fn lane(&self) -> (Lane, usize) {
        match *self {
            Self::State { quorum, bytes, .. } => {
                (Lane { quorum, class: Class::of_size(bytes) }, bytes)
            }
            Self::Value(bytes) => (Lane { quorum: None, class: Class::of_size(bytes) }, bytes),
            Self::Stamp { quorum, .. } => (Lane { quorum, class: Class::Stamp }, 0),
            Self::Change(_) => (Lane { quorum: None, class: Class::Client }, 0),
            Self::Gone(_) => (Lane { quorum: None, class: Class::Small }, 0),
        }
    }

    /// Returns the client request that waits for this read.
    pub(in crate::node) const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Change(id) => Some(id.request),
            Self::State { .. } | Self::Value(_) | Self::Gone(_) | Self::Stamp { .. } => None,
        }
    }
}

/// Identifies one change of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct ChangeId {
    pub(in crate::node) child: ChildId,
    pub(in crate::node) request: RequestId,
    /// The index of the change within its request.
    pub(in crate::node) slot: usize,
}
