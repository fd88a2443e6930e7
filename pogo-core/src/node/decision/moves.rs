//! How many children this member asks of their holders at once (R7).
//!
//! A child that moves runs nowhere for as long as all that move with it take. So few are asked for at a time, and the
//! next as these end. Moves that last, for a slow child or a far store, keep no others waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    id::ChildId,
    mutant::planted,
    node::{Node, timers::Timer},
    time::Timestamp,
};

/// So many moves are begun together, or as many more as [`ROUNDS`] needs.
const TOGETHER: usize = 32;
/// Of those that wait, one in so many is asked for at least.
const ROUNDS: usize = 16;
/// A move that takes longer waits for something else than the processor.
const BRIEF: Duration = Duration::from_millis(20);

/// Planned moves towards this member: those asked for, and those that wait for room.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Moves {
    wanted: BTreeSet<ChildId>,
    /// Those of them that may be brief, and since when they are asked for.
    fresh: BTreeMap<ChildId, Timestamp>,
    waiting: BTreeSet<ChildId>,
}

impl Moves {
    pub(in crate::node) fn wants(&self, id: &ChildId) -> bool {
        self.wanted.contains(id)
    }

    pub(in crate::node) fn wanted(&self) -> impl Iterator<Item = &ChildId> {
        self.wanted.iter()
    }

    pub(in crate::node) fn held_back(&self) -> usize {
        self.waiting.len()
    }

    /// Whether one more may begin, beside which so many `others` wait.
    fn is_due(&self, others: usize) -> bool {
        self.fresh.len() < TOGETHER.max(others / ROUNDS)
    }
}

impl Node {
    /// Asks for the child, or asks no more.
    pub(super) fn apply_want(&mut self, id: &ChildId, want: bool) {
        self.moves.waiting.remove(id);
        if want == self.moves.wants(id) || (!want && planted("want is never taken back")) {
            return;
        }
        if !want {
            self.moves.wanted.remove(id);
            self.moves.fresh.remove(id);
        } else if self.has_most_moves() || !self.moves.is_due(self.moves.waiting.len()) {
            self.moves.waiting.insert(id.clone());
            return;
        } else {
            self.moves.wanted.insert(id.clone());
            self.moves.fresh.insert(id.clone(), self.now.mono);
        }
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().wanted_here = want;
        }
        self.publisher.want_changed(id);
    }

    /// Has the next of those that wait looked at, where there is room for it; whether there was one.
    pub(super) fn let_a_move_begin(&mut self) -> bool {
        if self.moves.waiting.is_empty() || self.has_most_moves() {
            return false;
        }
        if !self.moves.is_due(self.moves.waiting.len() - 1) {
            self.timers.arm_by(Timer::Moves, self.now.mono + BRIEF);
            return false;
        }
        self.moves.waiting.pop_first().inspect(|next| self.children.revisit(next)).is_some()
    }

    /// Moves that last hold no others back any more.
    pub(in crate::node) fn on_moves_due(&mut self) {
        self.moves.fresh.retain(|_, since| *since + BRIEF > self.now.mono);
    }

    fn has_most_moves(&self) -> bool {
        self.moves.wanted.len() >= self.config.max_moves.get() as usize
    }
}
