//! The reconcile loop, which executes planned steps.

use super::{
    blocker::StartBlocker,
    plan::{Step, plan, plan_stay},
};
use crate::{
    id::ChildId,
    node::{
        Event, Node,
        child::{Child, Move, run, state, stop},
        cluster::Leaving,
        takeover::{self, Obstacle},
    },
};

/// Number of children checked by each periodic sweep.
const SWEEP: usize = 10_000;

impl Node {
    /// Reconciles changed children until no step remains.
    pub(in crate::node) fn reconcile(&mut self) {
        self.refresh_balancing_policy();
        self.update_changed_groups();

        // Each child needs only a few steps. The budget keeps a bug from hanging the member.
        let mut budget = 1_000 + 16 * self.children.len();
        while let Some(id) = self.next_to_reconcile() {
            self.expire_prior_grace(&id);
            self.update_balanced(&id);
            self.update_group(&id);
            self.track_arrival(&id);
            self.limit_idle_state(&id);
            self.announce_rollback(&id);
            self.departure.track_successor(&id, &self.children);

            if self.children.get(&id).is_some_and(Child::has_alarm_or_completion) {
                let may_start = self.departure.leaving() == Leaving::No
                    && self.context().member_blocker().is_none();
                self.with_child(&id, |view| state::reconcile(view, may_start));
            }

            let Some(child) = self.children.get(&id) else {
                self.start_limits.forget(&id);
                self.replacements.forget(&id);
                continue;
            };
            let planned = plan(&id, child, &self.context());
            let planned = self.pace_replacement(&id, planned);
            let step = self.pace(&id, planned);
            if self.children.get(&id).is_some_and(|child| !self.is_noop(child, &step)) {
                self.apply(&id, step);
            }

            budget -= 1;
            if budget == 0 {
                self.emit_event(Event::bug("reconciliation did not converge"));
                return;
            }
        }
    }

    fn next_to_reconcile(&mut self) -> Option<ChildId> {
        loop {
            if let Some(id) = self.children.pop_dirty() {
                return Some(id);
            }

            let has_more = self.admit_queued_start()
                || self.admit_queued_move()
                || self.admit_queued_replacement()
                || self.revisit_delayed_stops();
            if !has_more {
                return None;
            }
        }
    }

    /// Returns whether executing `step` would change nothing, which is the common case.
    fn is_noop(&self, child: &Child, step: &Step) -> bool {
        let due = child.detail().due.map_or(Step::Nothing, Step::WaitUntil);
        *step == due
            && !child.detail().wanted_here
            && self.moves.held_back() == 0
            && !child.detail().gate.is_pending()
            && (child.detail().claim.token().is_none() || child.needs_claim(&self.config))
            && !child.is_blank()
    }

    /// Checks the next batch of children, changed or not, as a safety net against missed updates.
    pub(in crate::node) fn sweep(&mut self) {
        let context = self.context();
        let needs_step =
            |id: &ChildId, child: &Child| !self.is_noop(child, &plan(id, child, &context));
        let (missed, next) = self.children.slice(SWEEP, needs_step);
        self.children.sweep_next(next);

        for id in missed {
            self.children.revisit(&id);
        }
    }

    fn apply(&mut self, id: &ChildId, step: Step) {
        let is_move = matches!(step, Step::Move(_));
        self.update_incoming_move(id, &step);
        self.execute(id, step);

        self.with_child(id, |view| {
            if !is_move {
                stop::close_gate(view);
            }
            stop::release_unused_claim(view);
        });
        self.children.forget_blank(id);
    }

    fn execute(&mut self, id: &ChildId, step: Step) {
        match step {
            Step::Nothing => self.with_child(id, |view| view.wait_until(None)),
            Step::Want => {}
            Step::Check => self.with_child(id, run::begin_check),
            Step::WithdrawRejection => self.with_child(id, run::withdraw_rejection),
            Step::Move(mv) => self.try_move(id, mv),
            Step::WaitUntil(at) => self.with_child(id, |view| view.wait_until(Some(at))),
            Step::Blocked(blocker) => self.park(id, &blocker),
            Step::StartFirst if !self.moves.is_arriving(id) => {}
            Step::Prepare | Step::StartFirst => self.prepare_or_forward(id),
            Step::Launch => self.with_child(id, run::launch),
            Step::AwaitOperator => self.with_child(id, state::await_operator),
            Step::Retry => self.with_child(id, run::retry),
            Step::MarkDone => self.with_child(id, run::complete),
            Step::Conclude => self.with_child(id, run::conclude),
            Step::Stop(cause) => self.with_child(id, |view| run::request_stop(view, cause)),
            Step::Drop(why) => self.with_child(id, |view| run::remove(view, why)),
            Step::ClearFailures => self.with_child(id, run::clear_failures),
            Step::ClearSuspicion => self.with_child(id, |view| run::clear_suspicion(view, true)),
        }
    }

    /// Gives up the local instance if a voluntary stop may begin, and keeps it going otherwise.
    fn try_move(&mut self, id: &ChildId, mv: Move) {
        let has_moved = self.with_child(id, |view| run::try_move(view, mv));
        if !has_moved && let Some(child) = self.children.get(id) {
            let planned = plan_stay(child, &self.context());
            let step = self.pace(id, planned);
            self.execute(id, step);
        }
    }

    /// Parks a blocked child, and sets a timer if the blocker expires. A claim that is held elsewhere also gets a timer, in
    /// case the feed misses `ClaimFree`.
    fn park(&mut self, id: &ChildId, blocker: &StartBlocker) {
        self.children.block(id);

        let has_timer = self.children.get(id).is_some_and(|child| child.detail().due.is_some());
        if let Some(deadline) = blocker.deadline() {
            self.with_child(id, |view| view.wait_until(Some(deadline)));
        } else if !has_timer && matches!(blocker, StartBlocker::ClaimHeld { .. }) {
            let at = self.now.mono + self.config.sync_interval;
            self.with_child(id, |view| view.wait_until(Some(at)));
        }

        let StartBlocker::Takeover(obstacle) = blocker else { return };
        self.balancer.awaits_views |= *obstacle == Obstacle::ViewBarrier;
        if matches!(
            obstacle,
            Obstacle::LeaseLapsed
                | Obstacle::NoQuorum { .. }
                | Obstacle::UnknownVoter { .. }
                | Obstacle::ViewsUnconfirmed
        ) {
            self.notify_takeover(takeover::Event::StartAwaitsContact);
        }
    }

    /// Schedules a child for reconciliation when its timer fires.
    pub(in crate::node) fn on_child_due(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        child.on_timer();

        if child.detail().claim.other_holder().is_none() && !child.is_pending() {
            self.children.revisit(id);
        } else if let Some(child) = self.children.edit(id) {
            // Request a denied claim again. `edit` also notifies subscribers that the wait has
            // ended.
            child.forget_claim_denial();
        }
    }
}
