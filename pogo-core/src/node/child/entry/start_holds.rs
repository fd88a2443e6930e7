//! The events after which this member must not start a child at once, although no member reports it.

use std::{mem::discriminant, time::Duration};

use crate::{id::BootId, time::Timestamp};

/// A reason to delay the start of one child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum StartHold {
    /// The child's member has crashed, and may return within `failover_delay` (R14).
    FailoverDelay { until: Timestamp },
    /// The store has lost data, and the child's member may still rejoin with its state (R15).
    DataRecovery { until: Timestamp },
    /// The holder has withdrawn its report, and the record that marks the child as idle may follow (R32).
    IdleMark { until: Timestamp },
    /// This member gave the child up for a duplicate (R8). That may have been a late report, followed by a late release.
    /// The owner has then found an orphan, and its report is on its way.
    Yielded { at: Timestamp },
    /// A release has been withdrawn. Its recipient probably took the child, and its report is on its way (R7).
    WithdrawnRelease { recipient: BootId, at: Timestamp },
    /// This member has used a release and ended that instance. The author may have taken the child back (R7).
    UsedRelease { author: BootId, at: Timestamp },
}

impl StartHold {
    /// Returns when the hold ends, if a report takes at most `report_delay` to arrive.
    pub(in crate::node) fn until(self, report_delay: Duration) -> Timestamp {
        match self {
            Self::FailoverDelay { until }
            | Self::DataRecovery { until }
            | Self::IdleMark { until } => until,
            Self::Yielded { at }
            | Self::WithdrawnRelease { at, .. }
            | Self::UsedRelease { at, .. } => at + report_delay,
        }
    }

    /// Returns the member that may have the child, and whose next report ends the hold.
    pub(in crate::node) const fn awaited_member(self) -> Option<BootId> {
        match self {
            Self::WithdrawnRelease { recipient, .. } => Some(recipient),
            Self::UsedRelease { author, .. } => Some(author),
            Self::FailoverDelay { .. }
            | Self::DataRecovery { .. }
            | Self::IdleMark { .. }
            | Self::Yielded { .. } => None,
        }
    }

    /// Returns whether this hold makes an earlier one obsolete. Only the last release shows who may have the child.
    pub(super) fn replaces(self, earlier: Self) -> bool {
        let both_follow_a_release =
            self.awaited_member().is_some() && earlier.awaited_member().is_some();
        both_follow_a_release || discriminant(&self) == discriminant(&earlier)
    }
}
