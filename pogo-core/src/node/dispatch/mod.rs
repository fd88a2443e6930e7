//! Lends one child to its state machines, and applies the effects that they record.

mod loops;
mod takeover;

use super::{
    Event, Node, RunEnd,
    child::{ChildView, Effect, MemberFacts, run},
    failures::rollout,
    takeover::Event::{RunEnded, RunStarted},
    timers::Timer,
    wire::state_key,
};
use crate::{
    id::{ChildId, RunId},
    mutant::is_mutated,
    time::WallTime,
};

/// Builds the facts about a node's member. As a macro, it borrows only the fields that it names.
macro_rules! member_facts {
    ($node:ident, $pools:expr) => {
        MemberFacts {
            boot: $node.boot,
            now: $node.now,
            config: &$node.config,
            members: &$node.members,
            pools: $pools,
            session: &$node.session,
            liveness: $node.takeover.liveness(),
            quorum_gains: $node.takeover.gains(),
            takeover: &$node.takeover,
            leaving: $node.departure.leaving(),
            send_queue: &$node.send_queue,
            disruptions: &$node.disruptions,
        }
    };
}

impl Node {
    pub(super) const fn member_facts(&self) -> MemberFacts<'_> {
        member_facts!(self, &self.children.pools)
    }

    /// Calls `change` with the view of a child, and applies the effects. If the child is unknown, the input is late:
    /// nothing happens, and the result is the default.
    pub(super) fn with_child<T: Default>(
        &mut self,
        id: &ChildId,
        change: impl FnOnce(&mut ChildView<'_>) -> T,
    ) -> T {
        let Some((child, pools)) = self.children.get_with_pools(id) else { return T::default() };
        let member = &member_facts!(self, pools);
        let generators = &mut self.generators;
        let effects = &mut self.effects;
        let result = self.forks.change(id, |forks| {
            change(&mut ChildView { id, child, forks, member, generators, effects })
        });

        if !self.effects.is_empty() {
            self.apply_effects(id);
        }
        result
    }

    fn apply_effects(&mut self, id: &ChildId) {
        // An effect can lead to another view, whose effects precede the rest of these.
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            self.apply_effect(id, effect);
        }
        self.effects = effects;
    }

    fn apply_effect(&mut self, id: &ChildId, effect: Effect) {
        match effect {
            Effect::Output(output) => self.emit(output),
            Effect::Revisit => self.children.revisit(id),
            Effect::Changed => drop(self.children.edit(id)),
            Effect::Blocked => self.children.block(id),
            Effect::Deadline { from, to } => self.timers.shift(Timer::Child(id.clone()), from, to),
            Effect::AlarmMoved { from, to } => self.move_alarm(id, from, to),

            Effect::InstanceChanged => self.children.index_local(id),
            Effect::ReportChanged => self.publisher.report_changed(id),
            Effect::ReportDeferred => self.defer_report(id),
            Effect::Write(write) => {
                let (put, purpose) = write.into_parts(id);
                self.send_queue.put(put, purpose);
            }
            Effect::CancelStateWrites => self.send_queue.cancel_state_writes(id),
            Effect::ReadState(lookup) => self.send_queue.get(state_key(id), lookup),
            Effect::Merge(key, record) => self.merge_shared(&key, record),
            Effect::KeepRecord(key) => self.session.diff.observe_answered(&key),
            Effect::AcquireClaim => self.send_queue.acquire(id.clone()),
            Effect::ReleaseClaim => self.send_queue.release(id.clone()),
            Effect::WatchValidity(requirement) => self.notify_takeover(RunStarted(requirement)),
            Effect::UnwatchValidity(requirement) => self.notify_takeover(RunEnded(requirement)),
            Effect::Stop(progress) => self.disruptions.apply(id, progress),
            Effect::AskHolders(round) => self.ask_holders(id, round),
            Effect::GroupCondition(condition) => {
                self.disruptions.groups.set(id, self.balancer.spread_group(id).zip(condition));
            }
            // The next child's destination depends on this one's.
            Effect::OfferChanged if self.balancer.counts(id) => self.count_balanced(id),
            Effect::QuorumReleaseEnded(spec) if self.balancer.applies_to(&spec) => {
                self.raise_view_barrier();
            }
            Effect::OfferChanged | Effect::QuorumReleaseEnded(_) => {}
            Effect::Reject(reason, evidence) => self.publish_rejection(id, reason, evidence),
            Effect::WithdrawRejection => self.remove_rejection(id),
            Effect::Failed(reason) => rollout::on_failure(self, id, &reason),
            Effect::StateLost(reason) => self.report_state_lost(id, reason),
            Effect::Drain(note) => self.departure.record(id, note),
        }
    }

    /// Handles the exit of a run, and consults placement if the `run` machine needs that.
    pub(super) fn on_exited(&mut self, id: &ChildId, run: RunId, mut end: RunEnd) {
        if is_mutated("handover is dropped while a member is down") {
            let mut lost = self.takeover.lost().names(self.now.mono);
            end.state.take_if(|_| lost.any(|name| self.members.by_name(name).is_none()));
        }

        let unplaced = self.with_child(id, |view| run::on_exited(view, run, end));
        let stays = |child| self.balance().is_replaced_in_place(child);
        match unplaced {
            Some(run::Unplaced::Replaced(state)) if self.children.get(id).is_some_and(stays) => {
                self.with_child(id, |view| run::restart_in_place(view, state));
            }
            Some(run::Unplaced::Replaced(state) | run::Unplaced::Rejected(state)) => {
                self.with_child(id, |view| run::pass_on(view, state));
            }
            None => {}
        }
    }

    /// Emits [`Event::HandoverLost`] and records the loss for the result of a drain.
    pub(super) fn report_state_lost(&mut self, id: &ChildId, reason: impl Into<String>) {
        self.departure.note_state_lost(id);
        self.emit_event(Event::HandoverLost { id: id.clone(), reason: reason.into() });
    }

    fn move_alarm(&mut self, id: &ChildId, from: Option<WallTime>, to: Option<WallTime>) {
        if let Some(at) = from {
            self.alarms.remove(&(at, id.clone()));
        }
        if let Some(at) = to {
            self.alarms.insert((at, id.clone()));
            self.check_alarms();
        }
    }

    fn ask_holders(&mut self, id: &ChildId, round: u64) {
        let holders = self.disruptions.silent_holders(id, round, self.boot);
        for holder in holders.collect::<Vec<_>>() {
            if self.disruptions.barrier.ask(holder, round) {
                self.publisher.barrier_changed();
            }
        }
    }
}
