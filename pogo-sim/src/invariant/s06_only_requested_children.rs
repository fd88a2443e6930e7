//! S6: every instance runs exactly a spec that a client requested. A change that was reported as
//! not applied never runs.

use std::collections::BTreeMap;

use pogo_core::{id::ChildId, record::Version, time::Timestamp};

use super::{Counted, Law, Ledger, Violation};
use crate::{
    observed_state::Picture, oracle::Outcome, plan::ChildPlan, steady_state::Rest,
    trace_event::Fact,
};

#[derive(Debug, Default)]
pub(super) struct NoPhantom {
    ledger: Ledger,
    asked: BTreeMap<ChildId, Vec<ChildPlan>>,
    /// Every spec that was started, with the version of its record.
    started: BTreeMap<ChildId, Vec<(Version, ChildPlan)>>,
}

impl NoPhantom {
    fn note(&mut self, changes: &[(ChildId, Option<ChildPlan>)]) {
        for (child, wanted) in changes {
            let Some(plan) = wanted else { continue };
            let plans = self.asked.entry(child.clone()).or_default();
            if !plans.contains(plan) {
                plans.push(*plan);
            }
        }
    }
}

impl Counted for NoPhantom {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for NoPhantom {
    fn name(&self) -> &'static str {
        "S6 no phantom"
    }

    fn on_fact(
        &mut self,
        _now: Timestamp,
        fact: &Fact,
        _picture: &Picture,
    ) -> Result<(), Violation> {
        match fact {
            Fact::Asked { changes, .. } => self.note(changes),
            Fact::Started(started) => {
                self.ledger.count();
                let child = Some(&started.child);
                if !started.exact {
                    return self.broken(
                        child,
                        format_args!("the spec differs from the one in the request"),
                    );
                }
                let specs = self.started.entry(started.child.clone()).or_default();
                let spec = started.record.map(|(stamp, _)| (stamp.version, started.plan));
                specs.extend(spec.filter(|it| !specs.contains(it)));
                let asked = self.asked.get(&started.child);
                if !asked.is_some_and(|plans| plans.contains(&started.plan)) {
                    let host = &started.host;
                    return self.broken(
                        child,
                        format_args!("{host} started a spec that no client requested"),
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (child, specs) in &self.started {
            let changes = rest.oracle.changes(child);
            let applied = || changes.iter().filter(|it| it.outcome != Outcome::Refused);
            for (version, plan) in specs {
                // Checked separately, because a restart rewrites a spec that another member accepted.
                let is_requested = applied().any(|it| it.wanted == Some(*plan));
                // The repair of a declared child is a copy that names no writer (R34), and a snapshot of another cluster names
                // a member of that cluster.
                let has_writer = rest.oracle.is_declared(child)
                    || rest.oracle.may_be_copy(child)
                    || applied().any(|it| version.is_by(it.boot));
                if !is_requested || !has_writer {
                    let what = format_args!(
                        "spec `{plan}` ({version:?}) ran, but was reported as not applied"
                    );
                    return self.broken(Some(child), what);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::trace_event::Started;

    #[test]
    fn unrequested_start_is_a_violation() {
        let mut world = World::of(NoPhantom::default(), &["a"]);
        assert!(world.starts("a", 1).is_err());
        world.asks(Some(ChildPlan::default())).unwrap();
        world.starts("a", 1).unwrap();
        let plan = ChildPlan { value: 1, ..ChildPlan::default() };
        let other = Started { plan, ..World::<NoPhantom>::start_of("a", 2) };
        assert!(world.see(&Fact::Started(other)).is_err(), "a different spec was requested");
    }

    #[test]
    fn start_with_an_altered_spec_is_a_violation() {
        let mut world = World::of(NoPhantom::default(), &["a"]);
        world.asks(Some(ChildPlan::default())).unwrap();
        let garbled = Started { exact: false, ..World::<NoPhantom>::start_of("a", 1) };
        assert!(world.see(&Fact::Started(garbled)).is_err());
    }

    #[test]
    fn refused_change_that_runs_is_a_violation() {
        let mut world = World::of(NoPhantom::default(), &["a"]);
        world.asks(Some(ChildPlan::default())).unwrap();
        world.starts("a", 1).unwrap();
        let change = world.oracle.asked(world.now, &child(), boot("a"), Some(ChildPlan::default()));
        world.rests().unwrap();
        world.oracle.answered(&child(), change, Outcome::Refused);
        assert!(world.rests().is_err());
        world.exits("a", 1).unwrap();
        assert!(world.rests().is_err(), "the child must not run even briefly");
    }
}
