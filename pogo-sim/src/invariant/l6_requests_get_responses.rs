//! L6: every client request gets exactly one response in time, unless its member exits. A paused or
//! slow member may take longer.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{MemberName, RequestId},
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, oracle::Oracle, trace_event::Fact};

#[derive(Debug)]
pub(super) struct Answers {
    ledger: Ledger,
    within: Duration,
    open: BTreeMap<RequestId, MemberName>,
    /// The pending requests, ordered by deadline.
    due: BTreeMap<(Timestamp, RequestId), MemberName>,
}

impl Answers {
    /// Requires a response `within` this time. Drains are exempt, because they have their own deadline.
    pub(super) fn new(within: Duration) -> Self {
        Self { ledger: Ledger::default(), within, open: BTreeMap::new(), due: BTreeMap::new() }
    }
}

impl Counted for Answers {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Answers {
    fn name(&self) -> &'static str {
        "L6 answers"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Asked { host, request, what, .. } => {
                self.ledger.count();
                self.open.insert(*request, host.clone());
                if !what.starts_with("Drain") {
                    self.due.insert((now + self.within, *request), host.clone());
                }
            }
            Fact::Replied { host, request, .. }
                if self.open.remove(request).as_ref() != Some(host) =>
            {
                let what =
                    format_args!("{host} responded to request {request}, which is not pending");
                return self.broken(None, what);
            }
            Fact::Crashed { host, .. } | Fact::Stopped { host } | Fact::Abandoned { host, .. } => {
                self.open.retain(|_, asked| asked != host);
            }
            _ => {}
        }
        while let Some(entry) = self.due.first_entry().filter(|it| it.key().0 < now) {
            let ((_, request), host) = entry.remove_entry();
            if !self.open.contains_key(&request) {
                continue;
            }
            let is_stalled = picture.is_stalled(&host, now, self.within);
            if self.ledger.accepts(false, Allowance::StalledProcess.when(is_stalled)) {
                self.due.insert((now + self.within, request), host);
            } else {
                let what = format_args!("{host} did not respond to request {request} in time");
                return self.broken(None, what);
            }
        }
        Ok(())
    }

    fn may_rest(&mut self, _: Timestamp, _: &Picture, _: &Oracle) -> Result<(), Violation> {
        match self.open.first_key_value() {
            Some((request, host)) => {
                self.broken(None, format_args!("request {request} to {host} has no response"))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<Answers> {
        let mut world = World::of(Answers::new(Duration::from_secs(5)), &["a", "b"]);
        world.asks(None).unwrap();
        world
    }

    fn replied(host: &str) -> Fact {
        let host = name(host);
        let request = RequestId::new(1);
        let what = String::new();
        Fact::Replied { host, request, what }
    }

    #[test]
    fn second_response_is_a_violation() {
        let mut world = world();
        assert!(world.rests().is_err());
        world.see(&replied("a")).unwrap();
        world.rests().unwrap();
        assert!(world.see(&replied("a")).is_err());
    }

    #[test]
    fn response_from_another_member_is_a_violation() {
        assert!(world().see(&replied("b")).is_err());
    }

    #[test]
    fn missing_response_is_a_violation_unless_the_member_ended() {
        let mut world = world();
        world.at(9);
        assert!(world.see(&Fact::Healed).is_err());
        let mut world = self::world();
        world.crashes("a");
        world.at(9);
        world.see(&Fact::Healed).unwrap();
        world.rests().unwrap();
    }
}
