//! The record in which a member publishes the members that it sees (R6, R17).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Millis, RecordError, take_packed, to_packed};
use crate::id::BootId;

/// A member's published membership view, stored under the key `v`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct ViewRecord {
    pub(in crate::node) members: Vec<BootId>,
    pub(in crate::node) digest: u64,
    /// Number of cordon and uncordon operations applied. Odd while the member is cordoned.
    /// Withdrawing a rejection counts as one of each (R31).
    ///
    /// The member publishes this itself, so that peers see its last start before they stop placing
    /// children on it. A counter distinguishes views from before and after a reverted cordon (R6).
    pub(in crate::node) cordons: u32,
    /// The visible members that are joining or draining (R17).
    pub(in crate::node) inactive: Vec<BootId>,
    /// A trailer, which is omitted if it has the default value.
    #[serde(skip)]
    pub(in crate::node) quorum: QuorumView,
}

/// The part of a view that only quorum children need (R17).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct QuorumView {
    /// The visible members that are non-voters or clients, sorted.
    pub(in crate::node) non_voters: Vec<BootId>,
    /// Whether all takeover waits of the publisher have ended.
    pub(in crate::node) awaits_nobody: bool,
    /// A second trailer, which is omitted if it has the default value.
    #[serde(skip)]
    pub(in crate::node) losses: LossesView,
}

/// What a voter's view says about the voters that it has lost (R17).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::node) struct LossesView {
    /// How often the publisher has readmitted a lost voter.
    pub(in crate::node) readmissions: u32,
    /// The longest window of a voter that the publisher may be waiting for. It is zero unless it exceeds the publisher's own.
    pub(in crate::node) awaited_window: Millis,
}

impl ViewRecord {
    pub(in crate::node) fn pack(&self) -> Result<Bytes, RecordError> {
        if self.quorum == QuorumView::default() {
            to_packed(self)
        } else if self.quorum.losses == LossesView::default() {
            to_packed(&(self, &self.quorum))
        } else {
            to_packed(&(self, &self.quorum, self.quorum.losses))
        }
    }

    pub(in crate::node) fn unpack(bytes: &[u8]) -> Result<Self, RecordError> {
        let (view, trailers): (Self, _) = take_packed(bytes)?;
        let (quorum, rest): (QuorumView, _) =
            postcard::take_from_bytes(trailers).unwrap_or_default();
        let losses = postcard::from_bytes(rest).unwrap_or_default();

        Ok(Self { quorum: QuorumView { losses, ..quorum }, ..view })
    }

    /// Returns whether the member is cordoned.
    pub(in crate::node) const fn is_cordoned(&self) -> bool {
        self.cordons % 2 == 1
    }

    /// Iterates over the voters in this view that are not in `boots`, which must be sorted.
    pub(in crate::node) fn voters_outside(&self, boots: &[BootId]) -> impl Iterator<Item = BootId> {
        let is_outside = |boot: &BootId| {
            boots.binary_search(boot).is_err()
                && self.quorum.non_voters.binary_search(boot).is_err()
        };
        self.members.iter().chain(&self.inactive).copied().filter(is_outside)
    }

    /// Returns whether the view contains the member `boot`.
    pub(in crate::node) fn names(&self, boot: BootId) -> bool {
        self.members.binary_search(&boot).is_ok() || self.inactive.contains(&boot)
    }
}
