//! Limits the number of concurrent moves to this member. A move lasts until the successor is ready (R7).
//!
//! A moving child is down until its whole batch has been processed, so batches are small. Slow
//! moves, caused by a slow child or a distant store, stop counting towards the batch.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::plan::Step;
use crate::{
    id::ChildId,
    mutant::is_mutated,
    node::{
        Node,
        child::{Child, Local, Phase},
        timers::Timer,
    },
    time::Timestamp,
};

/// Minimum batch size. [`QUEUE_DIVISOR`] raises it for a long queue.
const MIN_BATCH: usize = 32;
/// A batch holds at least the queue length divided by this number.
const QUEUE_DIVISOR: usize = 16;
/// A move that takes longer than this is not CPU-bound and no longer counts towards the batch.
const SLOW_MOVE: Duration = Duration::from_millis(20);

/// Planned moves to this member, both requested and queued.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Moves {
    wanted: BTreeSet<ChildId>,
    /// The requested moves that count towards the current batch, with their request times.
    fresh: BTreeMap<ChildId, Timestamp>,
    waiting: BTreeSet<ChildId>,
    /// The requested moves that wait for a busy child. They do not count towards the limit (R30).
    delayed: BTreeSet<ChildId>,
    /// The children that have moved here and are starting for the first time.
    arriving: BTreeSet<ChildId>,
}

impl Moves {
    pub(in crate::node) fn wants(&self, id: &ChildId) -> bool {
        self.wanted.contains(id)
    }

    pub(in crate::node) fn wanted(&self) -> impl Iterator<Item = &ChildId> {
        self.wanted.iter()
    }

    pub(super) fn is_arriving(&self, id: &ChildId) -> bool {
        self.arriving.contains(id)
    }

    pub(in crate::node) fn held_back(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether the batch can take another move, given the number of other queued moves.
    fn is_due(&self, others: usize) -> bool {
        self.fresh.len() < MIN_BATCH.max(others / QUEUE_DIVISOR)
    }
}

impl Node {
    /// Requests a handover of the child or withdraws the request, and admits its successor, as `step` requires.
    pub(super) fn update_incoming_move(&mut self, id: &ChildId, step: &Step) {
        let was_requested = self.moves.wants(id);
        self.update_want(id, *step == Step::Want);

        if *step == Step::StartFirst && self.is_at_move_limit() {
            self.moves.waiting.insert(id.clone());
        } else if *step == Step::StartFirst || (*step == Step::Prepare && was_requested) {
            self.moves.arriving.insert(id.clone());
        }

        let is_busy = |child: &Child| child.full_reports().iter().any(|seen| seen.report.is_busy());
        if self.moves.wants(id) && self.children.get(id).is_some_and(is_busy) {
            self.moves.delayed.insert(id.clone());
        } else {
            self.moves.delayed.remove(id);
        }
    }

    /// Ends a move once its successor is ready or has failed, or waits for something other than its own start.
    pub(super) fn track_arrival(&mut self, id: &ChildId) {
        if !self.moves.is_arriving(id) {
            return;
        }

        // A successor whose owner has changed again usually moves on without a launch. If it counted, two members
        // that exchange such children would wait for each other.
        let child = self.children.get(id);
        let is_owner = child.is_some_and(|child| child.owner() == Some(self.boot));
        let is_starting = |local: &Local| {
            let awaits_launch = is_owner && matches!(local.phase(), Phase::Preparing(_));
            (awaits_launch || matches!(local.phase(), Phase::Starting { .. }))
                && local.failures().is_clear()
                && local.extras().waits_for.is_none()
                && !local.state.awaits_operator()
        };

        if !child.and_then(Child::local).is_some_and(is_starting) {
            self.moves.arriving.remove(id);
        }
    }

    fn update_want(&mut self, id: &ChildId, want: bool) {
        self.moves.waiting.remove(id);
        if want == self.moves.wants(id) || (!want && is_mutated("want is never taken back")) {
            return;
        }

        if !want {
            self.moves.wanted.remove(id);
            self.moves.fresh.remove(id);
        } else if self.is_at_move_limit() || !self.moves.is_due(self.moves.waiting.len()) {
            self.moves.waiting.insert(id.clone());
            return;
        } else {
            self.moves.wanted.insert(id.clone());
            self.moves.fresh.insert(id.clone(), self.now.mono);
        }

        if let Some(child) = self.children.get_mut(id) {
            child.set_wanted_here(want);
        }
        self.publisher.want_changed(id);
    }

    /// Schedules the next queued move for reconciliation if limits allow. Returns whether it did.
    pub(super) fn admit_queued_move(&mut self) -> bool {
        if self.moves.waiting.is_empty() || self.is_at_move_limit() {
            return false;
        }

        let others = self.moves.waiting.len() - 1;
        if !self.moves.is_due(others) {
            // The batch is full. Slow moves leave it when this timer fires.
            self.timers.arm_by(Timer::Moves, self.now.mono + SLOW_MOVE);
            return false;
        }

        let Some(next) = self.moves.waiting.pop_first() else { return false };
        self.children.revisit(&next);
        true
    }

    /// Removes slow moves from the current batch, so that queued moves can begin.
    pub(in crate::node) fn on_moves_due(&mut self) {
        self.moves.fresh.retain(|_, since| *since + SLOW_MOVE > self.now.mono);
    }

    fn is_at_move_limit(&self) -> bool {
        let Moves { wanted, delayed, arriving, .. } = &self.moves;
        let in_progress = wanted.len() - delayed.len() + arriving.len();
        in_progress >= self.config.max_moves.get() as usize
    }
}
