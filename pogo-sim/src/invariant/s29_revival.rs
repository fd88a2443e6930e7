//! S29: the first instance of a revived child inherits its saved state, or a later one.
//!
//! That is not required after a fault, because the state may then be lost or out of reach like any other.

use std::collections::BTreeMap;

use pogo_core::{id::ChildId, record::Version, time::Timestamp};

use super::{Allowance, Counted, Law, Ledger, Violation, knowledge::Knowledge};
use crate::{observation::Observation, observed_state::Picture, trace_event::Fact};

#[derive(Debug)]
pub(super) struct Revival {
    ledger: Ledger,
    knowledge: Knowledge,
    /// The spec version, state and time of each revival whose child has not started yet.
    pending: BTreeMap<ChildId, (Version, u64, Timestamp)>,
}

impl Revival {
    pub(super) fn new(knowledge: Knowledge) -> Self {
        Self { ledger: Ledger::default(), knowledge, pending: BTreeMap::new() }
    }
}

impl Counted for Revival {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Revival {
    fn name(&self) -> &'static str {
        "S29 revival"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        if let Observation::Restoring { child, state: Some(state), revived: Some(version) } =
            observation
        {
            self.pending.insert(child.clone(), (*version, *state, now));
        }
        Ok(())
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let Fact::Started(started) = fact else { return Ok(()) };
        let Some((version, state, at)) = self.pending.remove(&started.child) else { return Ok(()) };
        let is_revived = started.record.is_some_and(|(stamp, _)| stamp.version == version);
        let fault = Allowance::StateAfterFault.when(!self.knowledge.is_stable_since(at, picture));
        if is_revived && !self.ledger.accepts(started.inherited >= Some(state), fault) {
            let host = &started.host;
            let inherited = started.inherited;
            let what =
                format_args!("{host} inherited state {inherited:?}, but the snapshot has {state}");
            return self.broken(Some(&started.child), what);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::trace_event::Started;

    #[test]
    fn revived_child_must_not_start_with_less_than_its_saved_state() {
        for (inherited, is_valid) in
            [(None, false), (Some(6), false), (Some(7), true), (Some(8), true)]
        {
            let mut world = World::of(Revival::new(knowledge(1, 5)), &["a"]);
            world.at(60);
            let revived = Some(stamp(5).version);
            world
                .observe(&Observation::Restoring { child: child(), state: Some(7), revived })
                .unwrap();
            let started = Started { inherited, ..World::<Revival>::start_of("a", 1) };
            assert_eq!(world.see(&Fact::Started(started)).is_ok(), is_valid, "{inherited:?}");
        }
    }
}
