//! S3: a node asks a strict instance to stop early enough to exit by its lease deadline (R16).
//!
//! The deadline watchdog therefore never aborts an instance that was not asked to stop or still had
//! grace time left. A process that was paused or slow, or whose clock jumped, is exempt: the
//! watchdog exists for those cases.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::{Instance, Picture},
    plan::Options,
    trace_event::Fact,
};

/// A strict child may use at most the lease time, or a shorter `failover`, divided by this number to stop.
const STOP_BUDGET_DIVISOR: u32 = 5;

#[derive(Debug)]
pub(super) struct SelfFence {
    ledger: Ledger,
    options: Options,
    /// The number of processes that each member has started.
    starts: BTreeMap<MemberName, u64>,
    /// When each strict instance was asked to stop because its lease was expiring.
    told: BTreeMap<(MemberName, ChildId, RunId), Timestamp>,
    /// When each member was last paused or slowed.
    stalled: BTreeMap<MemberName, Timestamp>,
    /// When the clock of each member last jumped.
    jumped: BTreeMap<MemberName, Timestamp>,
}

impl SelfFence {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            ledger: Ledger::default(),
            options: options.clone(),
            starts: BTreeMap::new(),
            told: BTreeMap::new(),
            stalled: BTreeMap::new(),
            jumped: BTreeMap::new(),
        }
    }

    fn allowances(&self, now: Timestamp, host: &MemberName, picture: &Picture) -> Allowances {
        let is_recent = |at: &Timestamp| now <= *at + self.options.lease_ttl;
        let is_slow = picture.hosts.get(host).is_some_and(|host| !host.slow.is_zero());
        Allowance::StalledProcess.when(is_slow || self.stalled.get(host).is_some_and(is_recent))
            | Allowance::ClockJump.when(self.jumped.get(host).is_some_and(is_recent))
    }

    fn on_abort(
        &self,
        now: Timestamp,
        child: &ChildId,
        one: &Instance,
        told: Option<Timestamp>,
    ) -> Result<(), Violation> {
        let host = &one.host;
        if one.stopping.is_none() {
            return self.broken(
                Some(child),
                format_args!("{host} did not stop the child before its lease deadline"),
            );
        }
        let start = self.starts.get(host).copied().unwrap_or_default();
        let period = self.options.hold_of(host, start).unwrap_or(self.options.lease_ttl);

        // Allow for clock drift.
        let given = one.plan.grace.min(period / STOP_BUDGET_DIVISOR).mul_f64(0.99);
        match told {
            Some(told) if now.since(told) < given => {
                let had = now.since(told);
                self.broken(
                    Some(child),
                    format_args!("{host} gave the child {had:?} to stop, instead of {given:?}"),
                )
            }
            _ => Ok(()),
        }
    }
}

impl Counted for SelfFence {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for SelfFence {
    fn name(&self) -> &'static str {
        "S3 self-fence"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Paused { host } | Fact::Resumed { host } | Fact::Slowed { host, .. } => {
                self.stalled.insert(host.clone(), now);
            }
            Fact::Booted { host, .. } => *self.starts.entry(host.clone()).or_default() += 1,
            Fact::Jumped { host, .. } => drop(self.jumped.insert(host.clone(), now)),
            Fact::StopAsked { host, child, run, reason: "ownership lost" } => {
                self.told.insert((host.clone(), child.clone(), *run), now);
            }
            Fact::Exited { host, child, run, how, .. } => {
                let told = if self.told.is_empty() {
                    None
                } else {
                    self.told.remove(&(host.clone(), child.clone(), *run))
                };
                let mut all = picture.of(child).iter();
                let one = all.find(|one| one.host == *host && one.run == *run);
                if let Some(one) = one.filter(|it| it.exclusivity == Exclusivity::Strict) {
                    let result = if how == "aborted" {
                        self.on_abort(now, child, one, told)
                    } else {
                        Ok(())
                    };
                    return self.ledger.excuse(result, self.allowances(now, host, picture));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<SelfFence> {
        let options = Options { lease_ttl: Duration::from_secs(5), ..Options::default() };
        let mut world = World::of(SelfFence::new(&options), &["a"]);
        let mut started = World::<SelfFence>::start_of("a", 1);
        started.exclusivity = Exclusivity::Strict;
        started.plan.grace = Duration::from_secs(9);
        world.see(&Fact::Started(started)).unwrap();
        world.at(20);
        world
    }

    fn aborted(world: &mut World<SelfFence>) -> Result<(), Violation> {
        let host = name("a");
        let child = child();
        let run = RunId::new(1);
        world.see(&Fact::Exited { host, child, run, how: "aborted".to_owned(), exported: None })
    }

    fn told(world: &mut World<SelfFence>) {
        let host = name("a");
        let child = child();
        let run = RunId::new(1);
        world.see(&Fact::StopAsked { host, child, run, reason: "ownership lost" }).unwrap();
    }

    #[test]
    fn abort_at_the_deadline_without_a_prior_stop_is_a_violation() {
        assert!(aborted(&mut world()).is_err());
    }

    #[test]
    fn instance_must_get_time_to_stop_before_the_deadline() {
        let mut world = world();
        told(&mut world);
        assert!(aborted(&mut world).is_err());
        let mut world = self::world();
        told(&mut world);
        world.at(21);
        aborted(&mut world).unwrap();
    }

    #[test]
    fn paused_process_is_exempt() {
        let mut world = world();
        world.see(&Fact::Paused { host: name("a") }).unwrap();
        world.at(40);
        world.see(&Fact::Resumed { host: name("a") }).unwrap();
        aborted(&mut world).unwrap();
    }
}
