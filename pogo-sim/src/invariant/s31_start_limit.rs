//! S31: a member never has more runs of a limited kind between launch and readiness than its limit (R52).
//!
//! A stuck run does not count, because it may never end.

use pogo_core::time::Timestamp;

use super::{Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, plan::Options, trace_event::Fact};

#[derive(Debug)]
pub(super) struct StartLimit {
    ledger: Ledger,
    options: Options,
}

impl StartLimit {
    pub(super) fn new(options: Options) -> Self {
        Self { ledger: Ledger::default(), options }
    }
}

impl Counted for StartLimit {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for StartLimit {
    fn name(&self) -> &'static str {
        "S31 start limit"
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let (Fact::Started(started), Some(limit)) = (fact, self.options.max_starts) else {
            return Ok(());
        };
        let is_limited = |child| !self.options.own_kinds.contains(child);
        if !is_limited(&started.child) {
            return Ok(());
        }

        let of_kind = picture.instances.iter().filter(|(child, _)| is_limited(child));
        let starting = of_kind
            .flat_map(|(_, instances)| instances)
            .filter(|run| run.boot == started.boot && run.ready.is_none() && !run.stuck)
            .count();

        self.ledger.count();
        if starting < limit.get() as usize {
            return Ok(());
        }
        let host = &started.host;
        self.broken(
            Some(&started.child),
            format_args!("{host} is already starting {starting} children"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    #[test]
    fn start_beyond_the_limit_is_a_violation() {
        let options = Options { max_starts: 1.try_into().ok(), ..Options::default() };
        let mut world = World::of(StartLimit::new(options), &["a", "b"]);

        world.starts("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.starts("a", 2).unwrap();
        assert!(world.starts("a", 3).is_err());
    }
}
