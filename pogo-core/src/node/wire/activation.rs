//! The part of a spec record that says whether the child is idle or paused (R32).

use serde::{Deserialize, Serialize};

use crate::id::StateSequence;

/// The reason why an existing child should not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) enum Suspension {
    /// The child received no requests. The next call wakes it.
    Idle,
    /// A client paused the child.
    Paused,
}

/// Whether a child is suspended, and with which state it continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct Activation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) suspension: Option<Suspension>,
    /// The state that the child stored when it last became idle. That record can reach a member
    /// later than this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) state: Option<StateSequence>,
}

impl Activation {
    pub(in crate::node) const NONE: Self = Self { suspension: None, state: None };

    pub(in crate::node) fn is_none(&self) -> bool {
        *self == Self::NONE
    }
}
