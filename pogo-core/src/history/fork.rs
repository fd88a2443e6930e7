//! The records `fork/<branch>/<id>`, which retain the entries that lost.
//!
//! Each losing branch has its own record, so one fork never replaces another. The clock value of its stamp is the
//! entry's sequence number, so the latest entry of the branch is retained.

use super::{Entry, entry::live};
use crate::{
    id::BootId,
    record::{Record, Stamp, Version},
    time::WallTime,
};

const MAX_FORWARDINGS: u32 = 4;

/// How far a fork has been handled. A later step replaces the record of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Delivery(u32);

impl Delivery {
    /// A backend retained the entry during a merge, and no member has reported that yet.
    pub(crate) const UNREPORTED: Self = Self(0);
    /// A member has reported the loss.
    pub(crate) const REPORTED: Self = Self(1);
    /// The record names a member whose instance should merge the state. Each forwarding is a further step.
    pub(crate) const ADDRESSED: Self = Self(2);
    const DELETED: Self = Self(u32::MAX);

    pub(crate) fn of(stamp: Stamp) -> Self {
        Self(u32::try_from(stamp.version.author.bits() >> 64).unwrap_or(u32::MAX))
    }

    /// Returns the step that forwards the state to another member. Outdated reports could otherwise pass it around for ever.
    pub(crate) fn forwarded(self) -> Option<Self> {
        (self.0 < Self::ADDRESSED.0 + MAX_FORWARDINGS).then(|| Self(self.0 + 1))
    }

    /// Returns the wall time at which a fork record was written. It only determines when the record expires.
    pub(crate) fn written_at(stamp: Stamp) -> u64 {
        u64::try_from(stamp.version.author.bits() & u128::from(u64::MAX)).unwrap_or_default()
    }

    /// Returns the record that retains `loser`, or `None` if its value was not kept.
    pub(crate) fn record(
        self,
        loser: &Entry,
        recipient: Option<BootId>,
        now: WallTime,
    ) -> Option<Record> {
        let value = loser.encode(loser.state()?, recipient).ok()?;
        let version = Version::of(loser.history.position.sequence, self.author(now), Some(&value));
        Some(Record { stamp: live(version), value: Some(value) })
    }

    /// Returns the tombstone of the fork record `stored`. A later entry of the same branch replaces it.
    pub(crate) fn deletion(stored: Stamp, now: WallTime) -> Record {
        let version = Version::of(stored.version.hlc, Self::DELETED.author(now), None);
        Record { stamp: live(version), value: None }
    }

    fn author(self, now: WallTime) -> BootId {
        BootId::from_random(u128::from(self.0) << 64 | u128::from(now.as_millis()))
    }
}
