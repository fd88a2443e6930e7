//! The reasons for which a member does not start a child.

use crate::{
    id::{BootId, MemberName},
    node::{PendingReason, child::StartHold, takeover::Obstacle},
    time::Timestamp,
};

/// What keeps this member from starting a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum StartBlocker {
    /// This member has not read a current snapshot.
    Joining,
    /// The cluster has not reached `min_members` yet (R12).
    TooFewMembers { have: u32, want: u32 },
    /// Most members disappeared during an outage of the backend, and probably still run (R22).
    MassLoss,
    /// The views differ, so another member may consider itself the owner (R6).
    ViewSettling,
    /// The lease or the quorum does not allow a start (R16, R17).
    Takeover(Obstacle),
    /// This member is leaving.
    Leaving,
    /// This member neither owns the child nor has a valid release of it.
    NotOwner,
    /// The single start of a temporary child has been used (R5).
    StartUsed { by: BootId },
    /// Another member has an instance.
    Held { by: BootId },
    /// Another member has completed the child, and the spec record will show that (R4).
    Completing,
    /// The child has been released to another member (R7).
    ReleasedElsewhere { to: BootId, until: Timestamp },
    /// An earlier event delays the start.
    Hold { hold: StartHold, until: Timestamp },
    /// Another member holds the child's claim.
    ClaimHeld { by: MemberName },
}

impl StartBlocker {
    /// Returns when this blocker of one child expires. Any other ends with a change of the child or of the cluster.
    pub(super) const fn deadline(&self) -> Option<Timestamp> {
        if let Self::Takeover(Obstacle::TakeoverWait { until })
        | Self::ReleasedElsewhere { until, .. }
        | Self::Hold { until, .. } = self
        {
            Some(*until)
        } else {
            None
        }
    }

    /// Returns the member that is expected to start the child instead of its owner.
    pub(in crate::node) const fn expected_starter(&self) -> Option<BootId> {
        if let Self::ReleasedElsewhere { to, .. } = self {
            return Some(*to);
        }
        let Self::Hold { hold, .. } = self else { return None };
        hold.awaited_member()
    }

    /// Returns the reason that users see, or `None` if the child only waits for a member to report it.
    pub(in crate::node) fn reason(&self) -> Option<PendingReason> {
        Some(match self {
            Self::Joining => PendingReason::Joining,
            &Self::TooFewMembers { have, want } => PendingReason::WaitingForMembers { have, want },
            Self::MassLoss => PendingReason::MassLoss,
            Self::ViewSettling => PendingReason::ViewSettling,
            Self::Takeover(obstacle) => obstacle.reason(),
            Self::ClaimHeld { by } => PendingReason::ClaimHeld { by: by.clone() },
            Self::Hold {
                hold: StartHold::FailoverDelay { .. } | StartHold::DataRecovery { .. },
                ..
            } => PendingReason::FailoverDelay,
            Self::Leaving
            | Self::NotOwner
            | Self::StartUsed { .. }
            | Self::Held { .. }
            | Self::Completing
            | Self::ReleasedElsewhere { .. }
            | Self::Hold { .. } => return None,
        })
    }
}
