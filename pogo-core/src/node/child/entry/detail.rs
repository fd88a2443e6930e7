//! Per-child fields that are allocated on demand. Most remote children need none of them.

use std::sync::Arc;

use super::{RemoteReport, StartHold};
use crate::{
    id::BootId,
    node::{
        child::{
            Check, FailureHistory, Local,
            state::{AlarmTracker, StoredState},
            stop::{Claim, Gate},
        },
        failures::attribution::Crashes,
    },
    spec::ChildSpec,
    time::{Timestamp, WallTime},
};

/// Number of transitions retained for `explain`.
const HISTORY: usize = 10;

/// What a child has besides its row. An idle child needs only `state`, so the details are allocated separately.
#[derive(Debug, Clone)]
pub(super) struct Extension {
    pub(super) state: StoredState,
    pub(super) detail: Option<Box<Detail>>,
}

impl Default for Extension {
    fn default() -> Self {
        Self { state: StoredState::NONE, detail: None }
    }
}

/// The fields that a remote child in steady state does not need.
#[derive(Debug, Clone)]
pub(in crate::node) struct Detail {
    /// Other members' reports, sorted by boot id. Empty if the only report is stored in compact
    /// form.
    pub(super) reports: Vec<RemoteReport>,
    /// The local instance, which may be released or completed.
    pub(in crate::node::child) local: Option<Box<Local>>,
    pub(in crate::node) crashes: Crashes,
    pub(in crate::node) claim: Claim,
    pub(in crate::node) gate: Gate,
    /// Whether this member has requested a handover of the child (R7).
    pub(in crate::node) wanted_here: bool,
    /// Whether this member has checked that it can run the child (R31).
    pub(in crate::node) check: Check,
    /// Whether this member has stopped a healthy run of the child for a move (R31).
    pub(in crate::node::child) has_moved_away: bool,
    /// When a run on this member last stopped being reported as running (R8).
    pub(in crate::node) ran_until: Option<Timestamp>,
    pub(in crate::node) history: Vec<(WallTime, &'static str)>,
    /// The deadline of the child's timer, if one is set.
    pub(in crate::node) due: Option<Timestamp>,
    pub(super) rare: Option<Box<Rare>>,
}

impl Detail {
    pub(super) const fn new() -> Self {
        Self {
            reports: Vec::new(),
            local: None,
            crashes: Crashes::NONE,
            claim: Claim::NONE,
            gate: Gate::NONE,
            wanted_here: false,
            check: Check::Needed,
            has_moved_away: false,
            ran_until: None,
            history: Vec::new(),
            due: None,
            rare: None,
        }
    }

    /// Returns whether every field has its initial value.
    pub(super) fn is_empty(&self) -> bool {
        // A check matters only next to a report or rejection, and can be repeated. `ran_until` matters only to an
        // instance that directly follows the run.
        let Self {
            reports,
            local,
            crashes,
            claim,
            gate,
            wanted_here,
            check: _,
            has_moved_away,
            ran_until: _,
            history,
            due,
            rare,
        } = self;
        local.is_none()
            && reports.is_empty()
            && history.is_empty()
            && *claim == Claim::NONE
            && crashes.is_untouched()
            && !gate.is_pending()
            && !wanted_here
            && !has_moved_away
            && due.is_none()
            && rare.is_none()
    }

    pub(super) fn note(&mut self, wall: WallTime, what: &'static str) {
        if self.history.len() == HISTORY {
            self.history.remove(0);
        }
        self.history.push((wall, what));
    }
}

/// Rarely used per-child fields, which are allocated separately.
#[derive(Debug, Clone)]
pub(in crate::node) struct Rare {
    /// The last spec of a terminated child, retained until its last run ends.
    pub(in crate::node) terminated: Option<Arc<ChildSpec>>,
    /// The failure history that the next local instance inherits.
    pub(in crate::node) former: Option<Box<FailureHistory>>,
    /// The reasons to delay a start, some of which may have expired.
    pub(in crate::node) holds: Vec<StartHold>,
    /// The members that cannot run the child, with their reasons (R31).
    pub(in crate::node) rejections: Vec<(BootId, String)>,
    pub(in crate::node::child) alarm: Option<Box<AlarmTracker>>,
}

impl Rare {
    pub(super) const NONE: Self = Self {
        terminated: None,
        former: None,
        holds: Vec::new(),
        rejections: Vec::new(),
        alarm: None,
    };

    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self { terminated: None, former: None, alarm: None, .. })
            && self.holds.is_empty()
            && self.rejections.is_empty()
    }
}
