//! The part of a spec record that says whether the child is idle or paused (R32).

use std::num::{NonZeroU32, NonZeroU64};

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
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct Activation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) suspension: Option<Suspension>,
    /// The state that the child stored when it last became idle, or a later checkpoint that a store has lost (R9).
    /// That record can reach a member later than this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) state: Option<StateSequence>,
    /// The hybrid clock time of the latest pause or resume, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) toggled_at: Option<NonZeroU64>,
    /// Whether a call created the child. A list without a set does not prune such a child (R33).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::node) is_on_demand: bool,
    /// Whether the child became idle because it could not decode the entry `state`. A wake or resume clears this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::node) is_undecodable: bool,
    /// The replacement that owns the pause. Such a pause is a *hold*, and expires (R41).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::node) held_by: Option<NonZeroU32>,
    /// Whether a client had paused the child before the hold. That pause outlasts the hold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::node) stays_paused: bool,
}

impl Activation {
    pub(in crate::node) const NONE: Self = Self {
        suspension: None,
        state: None,
        toggled_at: None,
        is_on_demand: false,
        is_undecodable: false,
        held_by: None,
        stays_paused: false,
    };

    /// Returns this activation with another suspension, which is not a hold.
    pub(in crate::node) const fn with_suspension(self, suspension: Option<Suspension>) -> Self {
        let is_undecodable = self.is_undecodable && suspension.is_some();
        Self { suspension, is_undecodable, held_by: None, stays_paused: false, ..self }
    }

    /// Returns whether the child is paused until a client resumes it.
    pub(in crate::node) fn is_paused_by_client(self) -> bool {
        self.suspension == Some(Suspension::Paused) && !self.resumes_after_hold()
    }

    /// Returns whether only a hold keeps the child paused.
    pub(in crate::node) const fn resumes_after_hold(self) -> bool {
        self.held_by.is_some() && !self.stays_paused
    }

    /// Applies the pause or resume in `other`, if it is the later one. Its time is kept even if it has no effect, so that
    /// it still wins against an earlier one that arrives afterwards.
    pub(in crate::node) fn with_later_pause(self, other: Self) -> Self {
        let [ours, theirs] = [self, other].map(|it| it.suspension == Some(Suspension::Paused));
        if other.toggled_at <= self.toggled_at {
            self
        } else if ours == theirs {
            let Self { toggled_at, held_by, stays_paused, .. } = other;
            Self { toggled_at, held_by, stays_paused, ..self }
        } else {
            Self { state: self.state.max(other.state), ..other }
        }
    }

    pub(in crate::node) fn is_none(&self) -> bool {
        *self == Self::NONE
    }
}
