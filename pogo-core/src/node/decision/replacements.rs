//! Lets the workers of a kind take turns to restart after a list has changed their specs (R54).
//!
//! A worker takes a place when it begins to stop, and returns it when it is ready again. The others keep running meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Step, plan_stay};
use crate::{
    id::{ChildId, Kind},
    node::{
        Node,
        child::{Child, Move, stop},
        disruption::Condition,
    },
    placement::disruption_budget,
};

/// The outdated workers of each kind on this member.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Replacements(BTreeMap<Kind, Turns>);

#[derive(Debug, Clone, Default)]
struct Turns {
    /// The workers that hold a place.
    restarting: BTreeSet<ChildId>,
    waiting: BTreeSet<ChildId>,
}

impl Replacements {
    /// Removes a child. Returns its kind if it held a place.
    pub(super) fn forget(&mut self, id: &ChildId) -> Option<Kind> {
        let mut held = None;
        self.0.retain(|kind, turns| {
            turns.waiting.remove(id);
            if turns.restarting.remove(id) {
                held = Some(kind.clone());
            }
            !(turns.restarting.is_empty() && turns.waiting.is_empty())
        });
        held
    }
}

impl Node {
    /// Returns the step to execute instead of `step`, which differs if the child must wait for its turn.
    pub(super) fn pace_replacement(&mut self, id: &ChildId, step: Step) -> Step {
        let is_due = step == Step::Move(Move::Replaced);
        if !is_due && self.replacements.0.is_empty() {
            return step;
        }

        let held = self.replacements.forget(id);
        let Some(child) = self.children.get(id) else { return step };
        let Some((spec, _)) = child.live_spec() else { return step };

        // A busy worker can delay its stop for long, so it takes a place only once it has dropped its guard.
        let is_busy = child.local().is_some_and(|local| local.hold.is_busy());
        let needs_place =
            if is_due { !is_busy } else { held.is_some() && self.is_restarting(child) };
        if !needs_place {
            return step;
        }

        let has_place = held.is_some() || self.has_replacement_place(&spec.kind);
        let turns = self.replacements.0.entry(spec.kind.clone()).or_default();
        if has_place {
            turns.restarting.insert(id.clone());
            return step;
        }

        turns.waiting.insert(id.clone());
        plan_stay(child, &self.context())
    }

    /// Returns whether the child is down, and is expected to be ready on this member soon.
    fn is_restarting(&self, child: &Child) -> bool {
        child.owner() == Some(self.boot)
            && child.suspension().is_none()
            && stop::group_condition(child, self.boot) == Some(Condition::Down)
    }

    /// Returns whether less than a quarter of this member's share of `kind` restarts, and less than its `max_starts`.
    fn has_replacement_place(&self, kind: &Kind) -> bool {
        let share = self.children.modes.count(kind) / self.members.serving().count().max(1);
        let max_starts =
            self.config.max_starts.get(kind).map_or(usize::MAX, |limit| limit.get() as usize);

        let restarting = self.replacements.0.get(kind).map_or(0, |turns| turns.restarting.len());
        restarting < disruption_budget(share).min(max_starts)
    }

    /// Schedules the next worker whose turn has come for reconciliation. Returns whether there was one.
    pub(super) fn admit_queued_replacement(&mut self) -> bool {
        let mut all = self.replacements.0.iter();
        let next = all.find_map(|(kind, turns)| {
            turns.waiting.first().filter(|_| self.has_replacement_place(kind)).cloned()
        });
        let Some(id) = next else { return false };

        self.replacements.forget(&id);
        self.children.revisit(&id);
        true
    }
}
