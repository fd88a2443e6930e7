//! S4: an accepted change is never lost. In steady state, every member has the accepted record or a
//! newer one, and a child that must exist does. The record of an ended child may have been collected (R19).
//!
//! The start marker of a temporary child is not part of the change. An unacknowledged marker has
//! started nothing and may be lost (R5). The completion marker may be lost too if the start marker
//! remains, because the child does not run again either way.

use pogo_core::{
    id::ChildId,
    record::{Stage, Stamp},
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    oracle::{Expected, Outcome},
    steady_state::Rest,
};

#[derive(Debug, Default)]
pub(super) struct NoLostChange {
    ledger: Ledger,
}

impl NoLostChange {
    fn check(&self, child: &ChildId, rest: &Rest<'_>) -> Result<(), Violation> {
        let accepted =
            rest.oracle.changes(child).iter().filter_map(|change| match change.outcome {
                Outcome::Accepted { stamp, .. } => stamp.map(|it| spent_as(Stage::Live, it)),
                Outcome::Refused | Outcome::Unknown => None,
            });
        let highest = accepted.max();
        let must_be_there = matches!(rest.oracle.expected(child), Expected::Present(_));
        for (host, node) in &rest.nodes {
            let record = node.known.get(child).and_then(|known| known.record);
            let includes_change =
                |stamp: Option<Stamp>| stamp.map(|it| spent_as(Stage::Done, it)) >= highest;
            let is_collected = highest.is_some() && includes_change(rest.oracle.collected(child));
            let is_stored = includes_change(record.map(|(stamp, _)| stamp));
            if !self.ledger.accepts(is_stored, Allowance::CollectedRecord.when(is_collected)) {
                return self.broken(
                    Some(child),
                    format_args!("{host} has {record:?}, but {highest:?} was accepted"),
                );
            }
            let live = record.is_some_and(|(_, live)| live);
            if must_be_there && !live {
                return self.broken(
                    Some(child),
                    format_args!("the start was accepted, but {host} has {record:?}"),
                );
            }
        }
        Ok(())
    }
}

fn spent_as(stage: Stage, stamp: Stamp) -> Stamp {
    if matches!(stamp.stage, Stage::Spent(_)) { Stamp { stage, ..stamp } } else { stamp }
}

impl Counted for NoLostChange {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for NoLostChange {
    fn name(&self) -> &'static str {
        "S4 no lost change"
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        rest.oracle.children().try_for_each(|child| self.check(child, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::plan::ChildPlan;

    #[test]
    fn record_below_the_accepted_one_is_a_violation() {
        let mut world = World::of(NoLostChange::default(), &["a", "b"]);
        world.accepts(Some(ChildPlan::default()), stamp(5));
        world.all_know(Some((stamp(5), true)), "a");
        world.rests().unwrap();
        world.nodes.get_mut(&name("b")).unwrap().known.clear();
        assert!(world.rests().is_err());
        world.all_know(Some((stamp(4), true)), "a");
        assert!(world.rests().is_err());
        world.all_know(Some((stamp(6), true)), "a");
        world.rests().unwrap();
    }

    #[test]
    fn accepted_start_that_ends_absent_is_a_violation() {
        let mut world = World::of(NoLostChange::default(), &["a"]);
        world.accepts(Some(ChildPlan::default()), stamp(5));
        world.all_know(Some((stamp(7), false)), "a");
        assert!(world.rests().is_err());
        world.at(2);
        world.accepts(None, stamp(7));
        world.rests().unwrap();
    }

    #[test]
    fn completion_marker_may_be_lost_only_if_the_start_marker_remains() {
        let spent = Stage::Spent(boot("a"));
        for (stage, known, holds) in [
            (spent, Stage::Live, true),
            (Stage::Done, spent, true),
            (Stage::Done, Stage::Live, false),
        ] {
            let mut world = World::of(NoLostChange::default(), &["a"]);
            world.accepts(Some(ChildPlan::default()), Stamp { stage, ..stamp(5) });
            world.all_know(Some((Stamp { stage: known, ..stamp(5) }, true)), "a");
            assert_eq!(world.rests().is_ok(), holds);
        }
    }
}
