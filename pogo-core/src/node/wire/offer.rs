//! The offer in a report, with which the holder of a balanced child names its next owner (R21).

use serde::{Deserialize, Serialize};

use crate::id::BootId;

/// A holder's decision to move its instance to the member `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct Offer {
    pub(in crate::node) to: BootId,
    pub(in crate::node) reason: MoveReason,
}

/// The cause of an offer. It is only displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) enum MoveReason {
    Ineligible,
    Colocate,
    Spread,
    Overload,
    Underload,
    /// A reason that a newer release has added.
    #[serde(other)]
    Unknown,
}

impl MoveReason {
    pub(in crate::node) const fn description(self) -> &'static str {
        match self {
            Self::Ineligible => "must move: its member is leaving or cannot run it",
            Self::Colocate => "must move: its colocate group is on another member",
            Self::Spread => "must move: its spread group has fewer children elsewhere",
            Self::Overload => "must move: its member exceeds max_load",
            Self::Underload => "must move: another member has too few children",
            Self::Unknown => "must move",
        }
    }
}
