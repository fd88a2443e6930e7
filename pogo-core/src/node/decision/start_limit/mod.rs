//! Limits how many runs of a kind are between launch and readiness on this member (R52).
//!
//! Every planned step passes through [`Node::pace`], which postpones a launch or a request for a move. A postponed child is
//! reconciled again when [`Node::admit_queued_start`] finds that its turn has come.

mod places;

use std::{collections::BTreeMap, num::NonZeroU32};

use self::places::{Places, Position, Stage};
use super::plan::Step;
use crate::{
    id::{ChildId, Kind},
    mutant::is_mutated,
    node::{
        Node,
        child::{Child, Local, Phase, run},
        table::Children,
    },
};

/// The places of each kind that has a limit.
#[derive(Debug, Clone)]
pub(in crate::node) struct StartLimits(BTreeMap<Kind, Places>);

impl StartLimits {
    pub(in crate::node) fn new(limits: &BTreeMap<Kind, NonZeroU32>) -> Self {
        Self(limits.iter().map(|(kind, limit)| (kind.clone(), Places::new(*limit))).collect())
    }

    /// Returns the number of children that need only a place.
    pub(in crate::node) fn waiting(&self) -> usize {
        self.0.values().map(|places| places.count(Stage::Queued)).sum()
    }

    /// Returns a child that has a place or waits for one, although this member has no instance of it.
    pub(in crate::node) fn leaked(&self, children: &Children) -> Option<&ChildId> {
        let lacks_instance = |id| children.get(id).and_then(Child::local).is_none();
        let mut stages = self.0.values().flat_map(Places::stages);

        stages.find(|(id, stage)| *stage >= Stage::Queued && lacks_instance(id)).map(|(id, _)| id)
    }

    pub(super) fn forget(&mut self, id: &ChildId) {
        self.set(id, None);
    }

    /// Records a child's position among those of its kind. A replacement can change the kind.
    fn set(&mut self, id: &ChildId, placed: Option<(&Kind, Position)>) {
        for (kind, places) in &mut self.0 {
            let position = placed.filter(|(own, _)| *own == kind).map(|(_, position)| position);
            places.set(id, position);
        }
    }
}

impl Node {
    /// Returns the step to execute instead of `step`, and tracks the child's way to its start.
    pub(super) fn pace(&mut self, id: &ChildId, step: Step) -> Step {
        // A move either ends the instance, or leads to another step.
        if self.start_limits.0.is_empty() || matches!(step, Step::Move(_)) {
            return step;
        }
        let Some(child) = self.children.get(id) else { return step };

        let local = child.local().filter(|local| local.is_instance());
        let spec = local.map(Local::spec).or_else(|| Some(child.live_spec()?.0));
        let placed = spec.and_then(|spec| {
            let places = self.start_limits.0.get(&spec.kind)?;
            let position = match local {
                Some(local) => self.position_of_instance(id, local, &step, places),
                None => self.position_of_move(id, child, &step, places),
            };
            Some((&spec.kind, position?))
        });
        self.start_limits.set(id, placed);

        let Some((_, Position { stage, .. })) = placed else { return step };
        let lacks_place = matches!(stage, Stage::Expected | Stage::Queued);
        if lacks_place && local.is_some_and(|local| !local.extras().awaits_turn) {
            self.with_child(id, run::await_turn);
        }

        if matches!(stage, Stage::HeldBack | Stage::Queued) { Step::Nothing } else { step }
    }

    /// Returns the position of a child that has no instance here.
    fn position_of_move(
        &self,
        id: &ChildId,
        child: &Child,
        step: &Step,
        places: &Places,
    ) -> Option<Position> {
        let is_requested =
            self.moves.wants(id) || places.position(id) == Some(Position::first(Stage::Expected));

        if *step == Step::Prepare {
            return is_requested.then_some(Position::first(Stage::Expected));
        }
        if !matches!(step, Step::Want | Step::StartFirst) {
            return None;
        }
        if !is_requested && !places.may_request() {
            return Some(Position::first(Stage::HeldBack));
        }

        // A busy child can delay its move for ever.
        let is_busy = child.full_reports().iter().any(|seen| seen.report.is_busy());
        (!is_busy).then_some(Position::first(Stage::Expected))
    }

    fn position_of_instance(
        &self,
        id: &ChildId,
        local: &Local,
        step: &Step,
        places: &Places,
    ) -> Option<Position> {
        let former = places.position(id);
        let Phase::Preparing(needs) = local.phase() else {
            // A run that is stopped during its start keeps the place until it exits, unless it is stuck.
            let is_stuck = matches!(local.phase(), Phase::Stuck { .. });
            return former
                .filter(|_| local.run().is_some() && local.has_unfinished_start() && !is_stuck);
        };

        // A child must not hold up others while it waits for a refused claim, missing state or another instance, or is leaving.
        let is_due = *step == Step::Launch;
        let awaits_response =
            *step == Step::Nothing && !needs.is_met() && local.extras().waits_for.is_none();
        if !is_due && !awaits_response {
            return None;
        }

        let is_retry = local.has_unfinished_start();
        let is_admitted = former.is_some_and(|position| position.stage == Stage::Admitted);
        let has_place = !local.extras().awaits_turn
            && (is_admitted || places.has_place(is_retry, self.session.can_report()));

        let stage = match (has_place, is_due) {
            (true, true) if places.may_launch() => Stage::Starting,
            (_, true) if is_mutated("starts have no limit") => Stage::Starting,
            (_, true) => Stage::Queued,
            (true, false) => Stage::Admitted,
            (false, false) => Stage::Expected,
        };
        Some(Position { stage, is_retry })
    }

    /// Schedules the next child whose turn has come for reconciliation. Returns whether there was one.
    pub(super) fn admit_queued_start(&mut self) -> bool {
        let can_report = self.session.can_report();
        let next = self.start_limits.0.values_mut().find_map(|places| places.advance(can_report));
        let Some((id, stage)) = next else { return false };

        if stage == Stage::Admitted {
            self.with_child(&id, run::take_turn);
        }
        self.children.revisit(&id);
        true
    }
}
