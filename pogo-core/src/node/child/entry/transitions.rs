//! The changes that the rest of the node may make to a child's entry without a [`ChildView`](crate::node::child::ChildView).
//!
//! None of them has an effect outside the entry.

use std::sync::Arc;

use super::{Child, StartHold};
use crate::{
    id::BootId,
    node::{child::FailureHistory, failures::attribution::Crashes},
    spec::ChildSpec,
    time::WallTime,
};

/// What a child was before its spec record changed.
#[derive(Debug)]
pub(in crate::node) struct FormerSpec {
    /// The spec of a child that has just been terminated, if a run remains.
    pub(in crate::node) terminated: Option<Arc<ChildSpec>>,
    /// Whether the child was idle, and no member reported it.
    pub(in crate::node) was_idle: bool,
}

impl Child {
    /// Updates what depends on the spec record, which has just been replaced.
    pub(in crate::node) fn on_spec_replaced(&mut self, former: FormerSpec, me: BootId) {
        let has_ended = self.live_spec().is_none();
        self.change_rare(|rare| {
            rare.terminated =
                former.terminated.or_else(|| rare.terminated.take().filter(|_| has_ended));
        });

        let should_run = self.suspension().is_none();
        // The wait for a suspended child to start again is not downtime.
        self.has_run &= !has_ended && should_run;

        let is_woken_here = former.was_idle && should_run && self.owner() == Some(me);
        if let Some(stored) = self.stored_if_any() {
            stored.set_woken_here(is_woken_here);
        }
    }

    /// Records what a member that has left or crashed has done to the state. Its report must still be listed.
    pub(in crate::node) fn on_reporter_down(&mut self, member: BootId, has_crashed: bool) {
        if self.report_by(member).is_some_and(|seen| seen.report.released_to().is_some()) {
            // The state is stored, even if the feed has not delivered it yet.
            let released = self.released_state();
            self.stored_mut().announce(released);
        } else if has_crashed {
            // A stateless child that another member still reports needs no memory for this.
            let is_orphaned = self.reports().all(|seen| seen.by == member);
            if is_orphaned || self.stored().replica().is_some() {
                self.stored_mut().holder_crashed();
            }
        }
    }

    /// Delays this member's next start of the child.
    pub(in crate::node) fn hold_start(&mut self, hold: StartHold) {
        self.change_rare(|rare| {
            rare.holds.retain(|earlier| !hold.replaces(*earlier));
            rare.holds.reserve_exact(1);
            rare.holds.push(hold);
        });
    }

    /// Returns whether `member` may have taken the child since the last change of its report.
    pub(in crate::node) fn awaits_report_by(&self, member: BootId) -> bool {
        self.rare().holds.iter().any(|hold| hold.awaited_member() == Some(member))
    }

    /// Sets the failures that the next local instance inherits.
    pub(in crate::node) fn inherit_failures(&mut self, failures: Box<FailureHistory>) {
        self.change_rare(|rare| rare.former = Some(failures));
    }

    /// Sets or removes the reason why the member `by` cannot run the child (R31).
    pub(in crate::node) fn set_rejection(&mut self, by: BootId, reason: Option<String>) {
        self.change_rare(|rare| {
            rare.rejections.retain(|(other, _)| *other != by);
            rare.rejections.extend(reason.map(|reason| (by, reason)));
        });
    }

    /// Records whether this member has requested a handover of the child (R7).
    pub(in crate::node) fn set_wanted_here(&mut self, is_wanted: bool) {
        self.detail_mut().wanted_here = is_wanted;
    }

    /// Records that the child's timer has fired.
    pub(in crate::node) fn on_timer(&mut self) {
        self.detail_mut().due = None;
    }

    /// Adds a transition to the history that `explain` shows.
    pub(in crate::node) fn note(&mut self, wall: WallTime, what: &'static str) {
        self.detail_mut().note(wall, what);
    }

    /// Returns the member crashes that are attributed to the child (R11).
    pub(in crate::node) fn crashes_mut(&mut self) -> &mut Crashes {
        &mut self.detail_mut().crashes
    }

    /// Forgets a crash record that the backend has garbage-collected.
    pub(in crate::node) fn forget_crashes(&mut self) {
        self.detail_mut().crashes = Crashes::NONE;
    }

    /// Forgets a state record that the backend has garbage-collected.
    pub(in crate::node) fn forget_state(&mut self) {
        self.stored_mut().forget();
    }

    /// Drops this member's copy of the state, so that it can no longer write it back.
    pub(in crate::node) fn discard_state_copy(&mut self) {
        self.stored_mut().discard_copy();
    }
}
