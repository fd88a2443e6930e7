//! What a node knows of a child beyond its spec, its owner and that it runs there. Of most children of others that is
//! nothing.

use std::sync::Arc;

use super::{reports::Seen, strikes::Strikes};
use crate::{
    id::BootId,
    node::{
        claim::Claim,
        runs::{Former, Local},
        transfer::StoredState,
    },
    spec::ChildSpec,
    time::{Timestamp, WallTime},
};

/// Transitions kept for `explain`.
const HISTORY: usize = 10;

/// What not every child has.
#[derive(Debug, Clone)]
pub(in crate::node) struct Detail {
    /// Who else reports it, by boot id, unless that is the usual report alone.
    pub(super) reports: Vec<Seen>,
    /// This member's instance, or what is left of it.
    pub(in crate::node) local: Option<Box<Local>>,
    /// Metadata of the record that holds its application state.
    pub(in crate::node) state: StoredState,
    pub(in crate::node) strikes: Strikes,
    pub(in crate::node) claim: Claim,
    /// Whether this member asks for it (R7).
    pub(in crate::node) wanted_here: bool,
    pub(in crate::node) history: Vec<(WallTime, &'static str)>,
    /// Its deadline in the table, while it has one.
    pub(in crate::node) due: Option<Timestamp>,
    pub(super) rare: Option<Box<Rare>>,
}

impl Detail {
    pub(super) const fn new() -> Self {
        Self {
            reports: Vec::new(),
            local: None,
            state: StoredState::NONE,
            strikes: Strikes::NONE,
            claim: Claim::NONE,
            wanted_here: false,
            history: Vec::new(),
            due: None,
            rare: None,
        }
    }

    /// Returns whether every field has its initial value.
    pub(super) fn is_empty(&self) -> bool {
        let Self { reports, local, state, strikes, claim, wanted_here, history, due, rare } = self;
        local.is_none()
            && reports.is_empty()
            && history.is_empty()
            && *state == StoredState::NONE
            && *claim == Claim::NONE
            && strikes.is_untouched()
            && !wanted_here
            && due.is_none()
            && rare.is_none()
    }

    pub(in crate::node) fn note(&mut self, wall: WallTime, what: &'static str) {
        if self.history.len() == HISTORY {
            self.history.remove(0);
        }
        self.history.push((wall, what));
    }
}

/// What few children have.
#[derive(Debug, Clone)]
pub(in crate::node) struct Rare {
    /// What a terminated child was, until its last run has ended.
    pub(in crate::node) terminated: Option<Arc<ChildSpec>>,
    /// Failures of a dropped instance of this member, which its next one is charged with.
    pub(in crate::node) former: Option<Box<Former>>,
    /// Its crashed member is waited for until then (R14).
    pub(in crate::node) not_before: Option<Timestamp>,
    /// Who was released it last by a report that is gone, and since when (R7).
    pub(in crate::node) passed_on: Option<(BootId, Timestamp)>,
}

impl Rare {
    pub(super) const NONE: Self =
        Self { terminated: None, former: None, not_before: None, passed_on: None };

    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self { terminated: None, former: None, not_before: None, passed_on: None })
    }
}
