//! The offer in a report, with which the holder of a balanced child names its next owner (R21).

use serde::{Deserialize, Serialize};

use crate::id::BootId;

/// A holder's decision to move its instance to the member `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct Offer {
    pub(in crate::node) to: BootId,
    pub(in crate::node) reason: MoveReason,
}

/// The cause of an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) enum MoveReason {
    Ineligible,
    Colocate,
    Spread,
    Overload,
    Underload,
    /// The report is the release of an orphan that did not run on the reporting member.
    Forwarded,
    /// A reason that a newer release has added.
    #[serde(other)]
    Unknown,
}

impl Offer {
    pub(in crate::node) fn is_forwarding(self) -> bool {
        self.reason == MoveReason::Forwarded
    }
}

impl MoveReason {
    pub(in crate::node) const fn description(self) -> &'static str {
        match self {
            Self::Ineligible => "must move: its member is leaving or cannot run it",
            Self::Colocate => "must move: its colocate group is on another member",
            Self::Spread => "must move: its spread group has fewer children elsewhere",
            Self::Overload => "must move: its member exceeds max_load",
            Self::Underload => "must move: another member has too few children",
            Self::Forwarded => "forwarded: placement selects another member",
            Self::Unknown => "must move",
        }
    }
}
