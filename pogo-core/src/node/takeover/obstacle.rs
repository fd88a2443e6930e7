//! The reasons for which the takeover refuses a start.

use std::num::NonZeroU32;

use crate::{id::MemberName, node::PendingReason, time::Timestamp};

/// Why this member must not start an exclusive child now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Obstacle {
    /// The lease leaves no time for a strict run.
    LeaseLapsed,
    /// Too few voters have answered recently (rule 1).
    NoQuorum { size: NonZeroU32 },
    /// The voters could form two quorums (rule 2).
    QuorumTooSmall { voters: u32, size: NonZeroU32 },
    /// Too few views lack this lost voter, so the takeover wait has not begun (rule 3).
    LossUnconfirmed { member: MemberName },
    /// Too few views list only known voters, so the takeover wait has not begun (rule 4).
    UnknownVoter { size: NonZeroU32 },
    /// A lost or unknown voter may run the child until this time (rules 3 and 4).
    TakeoverWait { until: Timestamp },
    /// The takeover wait has passed, but the other voters have not yet confirmed their views (rules 3 and 4).
    ViewsUnconfirmed,
    /// Two voters could each consider themselves the owner (rule 5).
    VotersDisagree,
    /// The report of a balanced child's new holder may be on its way (rule 5).
    ViewBarrier,
}

impl Obstacle {
    /// Returns the reason that users see.
    pub(in crate::node) fn reason(&self) -> PendingReason {
        match *self {
            Self::LeaseLapsed => PendingReason::LeaseLapsed,
            Self::NoQuorum { size } | Self::UnknownVoter { size } => {
                PendingReason::NoQuorum { size }
            }
            Self::QuorumTooSmall { voters, size } => {
                PendingReason::QuorumTooSmall { members: voters, size }
            }
            Self::LossUnconfirmed { ref member } => {
                PendingReason::HolderMayRun { member: member.clone() }
            }
            Self::TakeoverWait { .. } | Self::ViewsUnconfirmed => PendingReason::HolderStops,
            Self::VotersDisagree | Self::ViewBarrier => PendingReason::ViewSettling,
        }
    }
}
