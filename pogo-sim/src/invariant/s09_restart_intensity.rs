//! S9: restarts follow the restart policy (R10, R11). The backoff grows, a child that keeps failing
//! is quarantined, and a hanging start times out.
//!
//! Restarts are counted per version and process. A quarantine survives a planned move, because the release carries the
//! failure counters.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    node::{RestartPolicy, Status},
    record::Stamp,
    spec::Exclusivity,
    time::Timestamp,
};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    knowledge::{Knowledge, all_reachable},
};
use crate::{
    observation::Observation,
    observed_state::{Instance, Picture},
    steady_state::Rest,
    trace_event::{Fact, Started},
};

/// The time for a report to reach the backend, including retries.
const PUBLISH_TIME: Duration = Duration::from_secs(1);

/// The restart history of one child on one process.
#[derive(Debug, Default)]
struct RestartHistory {
    stamp: Option<Stamp>,
    /// The restarts that count towards the restart intensity.
    starts: VecDeque<Timestamp>,
    /// The failures within the restart window.
    ends: VecDeque<Timestamp>,
    /// The number of restarts since the child last ran for a whole window.
    tries: u32,
    /// The first and last failure since the child last ran for a whole window.
    fails: Option<(Timestamp, Timestamp)>,
    /// Whether another member ran the child during or just before the last instance.
    ran_elsewhere: bool,
    /// The reasons why the process may have other counters. If there is one, the next start begins a new history.
    allowances: Allowances,
}

impl RestartHistory {
    /// Returns whether the child has failed for long enough to be quarantined.
    fn needs_quarantine(&self, policy: &RestartPolicy) -> bool {
        // Allow for clock drift, and for the node noticing an exit late.
        let timeout = policy.patience.map(|it| it.mul_f64(1.01) + Duration::from_millis(10));
        self.fails.is_some_and(|(first, last)| timeout.is_some_and(|it| last.since(first) >= it))
    }

    /// Records a restart after a failure at the time `failed`. Returns an error if the policy forbids it.
    fn restart(
        &mut self,
        now: Timestamp,
        failed: Timestamp,
        policy: &RestartPolicy,
    ) -> Result<(), String> {
        let waited = now.since(failed);
        // The node measures the quarantine with its own clock, which may drift.
        if waited >= policy.quarantine_retry.mul_f64(0.99) {
            self.starts.clear();
            return Ok(());
        }
        if self.needs_quarantine(policy) {
            return Err(format!("the child restarted after {waited:?} but should be quarantined"));
        }
        let doubled = policy.first_delay.saturating_mul(1 << self.tries.min(20));
        // Jitter may halve the delay. Also allow for clock drift.
        let least = doubled.min(policy.longest_delay).mul_f64(0.495);
        self.tries += 1;
        // A restart that waited for a quorum counts from its failure, which may be much earlier.
        self.starts.push_back(now.min(failed + policy.longest_delay));
        // The node counts failures, and a restart follows up to `longest_delay` later.
        let window = policy.window.saturating_sub(policy.longest_delay);
        self.starts.retain(|at| now.since(*at) < window);
        let restarts = self.starts.len();
        if policy.intensity.is_some_and(|most| restarts > most as usize) {
            return Err(format!("{restarts} restarts within {window:?}"));
        }
        if waited < least {
            return Err(format!("restart {} came after {waited:?}, not {least:?}", self.tries));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct RestartIntensity {
    ledger: Ledger,
    policy: RestartPolicy,
    start_within: Duration,
    knowledge: Knowledge,
    chains: BTreeMap<(BootId, ChildId), RestartHistory>,
    /// The deadline by which each instance must be ready or asked to stop.
    due: BTreeMap<(Timestamp, ChildId), (BootId, RunId)>,
    quarantined: BTreeMap<ChildId, Quarantine>,
}

/// The process, version and time of the failure that put a child in quarantine.
#[derive(Debug)]
struct Quarantine {
    boot: BootId,
    stamp: Option<Stamp>,
    since: Timestamp,
    /// Whether the next holder may get no release with the failure counters.
    may_be_lost: bool,
    /// The reasons why the process may have counted fewer failures.
    allowances: Allowances,
}

impl RestartIntensity {
    /// Creates the invariant. An instance must be ready or asked to stop within `start_within`.
    pub(super) fn new(policy: RestartPolicy, start_within: Duration, knowledge: Knowledge) -> Self {
        // Allow for clock drift.
        let start_within = start_within.mul_f64(1.01);
        let chains = BTreeMap::new();
        let due = BTreeMap::new();
        let quarantined = BTreeMap::new();
        Self {
            ledger: Ledger::default(),
            policy,
            start_within,
            knowledge,
            chains,
            due,
            quarantined,
        }
    }

    fn on_start(
        &mut self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Started { child, boot, run, .. } = started;
        self.due.insert((now + self.start_within, child.clone()), (*boot, *run));
        let stamp = started.record.map(|(stamp, _)| stamp);
        self.check_move(now, started, picture)?;
        let key = (*boot, child.clone());
        let elsewhere = picture.last.get(child).is_some_and(|last| last.boot != *boot);
        let chain = self.chains.entry(key).or_default();
        // The instance may have been superseded by one that handed the child back with its own
        // counters.
        let has_met =
            picture.hosts.get(&started.host).is_some_and(|it| now <= it.gained + picture.delay * 4);
        let is_back = (chain.ran_elsewhere || has_met)
            && chain.ends.back().is_some_and(|end| started.decided < now.since(*end));
        if chain.stamp != stamp || elsewhere || !picture.is_restart(child, *boot) {
            *chain = RestartHistory { stamp, ..RestartHistory::default() };
            return Ok(());
        }
        let allowances = chain.allowances | Allowance::CountersLost.when(is_back);
        let result = match chain.ends.back().copied() {
            Some(end) => self.ledger.excuse(chain.restart(now, end, &self.policy), allowances),
            None => Ok(()),
        };
        if !allowances.is_empty() {
            *chain = RestartHistory { stamp, ..RestartHistory::default() };
        }
        result.or_else(|what| self.broken(Some(child), format_args!("{what}")))
    }

    /// Applies an allowance to the next restart of each child on `host`.
    fn allow_on(&mut self, host: &MemberName, allowance: Allowance, picture: &Picture) {
        let Some(host) = picture.hosts.get(host) else { return };
        for (_, chain) in self.chains.iter_mut().filter(|((boot, _), _)| *boot == host.boot) {
            chain.allowances.insert(allowance);
        }
    }

    /// Checks that a move does not end a quarantine.
    fn check_move(
        &mut self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Some(before) = self.quarantined.remove(&started.child) else { return Ok(()) };
        let waited = now.since(before.since);
        let is_same = before.stamp == started.record.map(|(stamp, _)| stamp);
        let is_over = waited >= self.policy.quarantine_retry;
        // A member that has just gained its quorum may retry the child at once.
        let is_quorum = matches!(started.exclusivity, Exclusivity::Quorum { .. });
        let is_restart = picture.is_restart(&started.child, started.boot);
        // A member that has declared the holder failed starts a new count.
        let stays = picture.hosts.values().any(|it| it.boot == before.boot && !it.leaving);
        let is_unseen = picture
            .hosts
            .get(&started.host)
            .is_some_and(|it| !it.sees.is_empty() && !it.sees_member(before.boot));
        let is_troubled = picture.disturbed > Timestamp::ZERO
            && !self.knowledge.is_connected_since(before.since, picture);
        // So does a member that joined after the holder left, because it never saw the release.
        let came_later = !stays
            && picture
                .hosts
                .get(&started.host)
                .is_some_and(|it| it.view.get(&it.boot).is_some_and(|since| *since > before.since));
        if before.boot == started.boot || !is_same {
            return Ok(());
        }
        let may_be_lost = before.may_be_lost || (stays && is_unseen) || is_troubled || came_later;
        let allowances = Allowance::CountersLost.when(may_be_lost || is_quorum)
            | Allowance::RestartInPlace.when(is_restart)
            | before.allowances;
        if self.ledger.accepts(is_over, allowances) {
            return Ok(());
        }
        let host = &started.host;
        let what = format_args!("{host} started the child only {waited:?} into its quarantine");
        self.broken(Some(&started.child), what)
    }

    /// Marks the quarantines that this fact may legitimately end early.
    fn release(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        for (child, quarantine) in &mut self.quarantined {
            quarantine.may_be_lost |= match fact {
                // A quarantined child has no instance, so the simulator cannot tell which member holds it.
                Fact::Leaving { deadline: None, .. } | Fact::Cordon(_) => true,
                // There is no release if no other member can run the child.
                Fact::Leaving { .. }
                    if picture.hosts.values().filter(|it| !it.leaving).count() < 2 =>
                {
                    true
                }
                // A new quarantine may not be published before the drain's deadline.
                Fact::Leaving { host, deadline: Some(deadline) } => {
                    picture.hosts.get(host).is_some_and(|it| it.boot == quarantine.boot)
                        && now + *deadline < quarantine.since + PUBLISH_TIME
                }
                // The holder may see the change and drop the child before the next owner sees it.
                Fact::Asked { .. } | Fact::Replied { .. } => {
                    picture.changes_by(fact).iter().any(|(changed, _)| changed == child)
                }
                Fact::Stopped { .. } => false,
                _ => fact.is_trouble(),
            };
        }
    }

    fn on_end(&mut self, now: Timestamp, child: &ChildId, ended: &Instance) {
        let Some(chain) = self.chains.get_mut(&(ended.boot, child.clone())) else { return };
        if ended.ready.is_some_and(|ready| now.since(ready) >= self.policy.window) {
            chain.tries = 0;
            chain.ends.clear();
            chain.fails = None;
        }
        let failed = match ended.stopping {
            None => true,
            // The start timed out. A restart that a client requested creates a new version instead.
            Some("restarted") => ended.ready.is_none(),
            Some(_) => false,
        };
        if failed {
            chain.ends.push_back(now);
            chain.fails = Some((chain.fails.map_or(now, |(first, _)| first), now));
        } else {
            *chain = RestartHistory::default();
        }
        chain.ends.retain(|at| now.since(*at) < self.policy.window);
        if self.policy.intensity.is_some_and(|most| chain.ends.len() > most as usize) {
            let RestartHistory { stamp, allowances, .. } = *chain;
            let quarantine =
                Quarantine { boot: ended.boot, stamp, since: now, may_be_lost: false, allowances };
            self.quarantined.insert(child.clone(), quarantine);
        }
    }

    fn check_due(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        while let Some(entry) = self.due.first_entry().filter(|it| it.key().0 < now) {
            let ((_, child), (boot, run)) = entry.remove_entry();
            let mut all = picture.of(&child).iter();
            let hangs = all.find(|one| {
                one.boot == boot && one.run == run && one.ready.is_none() && one.stopping.is_none()
            });
            let Some(hangs) = hangs else { continue };
            let is_stalled = picture.is_stalled(&hangs.host, now, self.start_within * 2);
            if self.ledger.accepts(false, Allowance::StalledProcess.when(is_stalled)) {
                self.due.insert((now + self.start_within, child), (boot, run));
            } else {
                let within = self.start_within;
                return self.broken(
                    Some(&child),
                    format_args!("the child is neither ready nor stopping after {within:?}"),
                );
            }
        }
        Ok(())
    }
}

impl Counted for RestartIntensity {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for RestartIntensity {
    fn name(&self) -> &'static str {
        "S9 restart intensity"
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        // Failures that lead to a rejection count only on that member (R31).
        if let Observation::Rejected(_, child) = observation {
            if let Some(quarantine) = self.quarantined.get_mut(child) {
                quarantine.may_be_lost = true;
            }
            for (_, chain) in self.chains.iter_mut().filter(|((_, id), _)| id == child) {
                chain.allowances.insert(Allowance::CountersLost);
            }
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.check_due(now, picture)?;
        self.release(now, fact, picture);
        match fact {
            Fact::Started(started) => return self.on_start(now, started, picture),
            Fact::Exited { host, child, run, how, .. } => {
                let mut all = picture.of(child).iter();
                if let Some(ended) = all.find(|one| one.host == *host && one.run == *run) {
                    self.on_end(now, child, ended);
                    if let Some(chain) = self.chains.get_mut(&(ended.boot, child.clone())) {
                        let last = picture.last.get(child).filter(|it| it.boot != ended.boot);
                        chain.ran_elsewhere = picture.of(child).len() > 1 || last.is_some();
                        // A leaving member restarts a child only if it cannot store the state (R4, R30).
                        if picture.hosts.get(host).is_some_and(|host| host.leaving) {
                            chain.allowances.insert(Allowance::CountersLost);
                        }
                    }
                }
                // Failures do not count while the member leaves (R4), and unreachable members never
                // learn of them. If a member cannot start the child, they count only there (R11).
                if let Some(quarantine) = self.quarantined.get_mut(child) {
                    quarantine.may_be_lost |= !all_reachable(picture)
                        || how.starts_with("cannot be started")
                        || picture.hosts.get(host).is_some_and(|host| host.leaving);
                }
            }
            // A child in backoff can move away and return without a run.
            Fact::Views { host, .. } => self.allow_on(host, Allowance::CountersLost, picture),
            Fact::Jumped { host, .. } => self.allow_on(host, Allowance::ClockJump, picture),
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for ((boot, child), chain) in &self.chains {
            // Without a release, the next holder starts a new count, even under the same member
            // name (R11).
            let had_it_last = rest.picture.last.get(child).is_some_and(|last| last.boot == *boot);
            if !had_it_last || rest.picture.hosts.values().all(|host| host.boot != *boot) {
                continue;
            }
            let ends = chain.ends.iter().filter(|at| now.since(**at) < self.policy.window).count();
            let are_many = self.policy.intensity.is_some_and(|most| ends > most as usize);
            if !(are_many || chain.needs_quarantine(&self.policy))
                || !rest.picture.of(child).is_empty()
            {
                continue;
            }
            for (host, node) in &rest.nodes {
                let Some(listed) = node.children.get(child) else { continue };
                let holds = matches!(listed.status, Status::Quarantined { .. } | Status::Starting);
                if !self.ledger.accepts(holds, chain.allowances) {
                    return self.broken(
                        Some(child),
                        format_args!(
                            "{ends} failures need a quarantine, but {host} lists {:?}",
                            listed.status
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<RestartIntensity> {
        of(RestartPolicy::counting(5, Duration::from_secs(60)))
    }

    fn of(policy: RestartPolicy) -> World<RestartIntensity> {
        World::of(
            RestartIntensity::new(policy, Duration::from_secs(5), knowledge(0, 5)),
            &["a", "b"],
        )
    }

    /// Fails the instance and restarts it `after` this many seconds.
    fn again(world: &mut World<RestartIntensity>, run: u64, after: u64) -> Result<(), Violation> {
        world.readies("a", run).unwrap();
        world.exits("a", run).unwrap();
        let second = world.now.as_nanos() / 1_000_000_000;
        world.at(second + after);
        world.starts("a", run + 1)
    }

    #[test]
    fn sixth_restart_in_a_window_is_a_violation() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        for run in 1..=5 {
            again(&mut world, run, 6).unwrap();
        }
        assert!(again(&mut world, 6, 6).is_err());
    }

    #[test]
    fn quarantine_and_view_change_reset_the_restart_count() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        for run in 1..=5 {
            again(&mut world, run, 6).unwrap();
        }
        again(&mut world, 6, 120).unwrap();
        for run in 7..=11 {
            world.views("a", &["a"]);
            again(&mut world, run, 6).unwrap();
        }
    }

    #[test]
    fn long_failing_child_retried_at_the_normal_rate_is_a_violation() {
        let mut world = of(RestartPolicy::default());
        world.starts("a", 1).unwrap();
        for run in 1..=17 {
            again(&mut world, run, 36).unwrap();
        }
        again(&mut world, 18, 120).unwrap();
        assert!(again(&mut world, 19, 36).is_err());
    }

    #[test]
    fn restart_before_its_delay_is_a_violation() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        assert!(again(&mut world, 1, 0).is_err());
    }

    #[test]
    fn start_that_hangs_unnoticed_is_a_violation() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.at(7);
        assert!(world.see(&Fact::Healed).is_err());
        let mut world = self::world();
        world.starts("a", 1).unwrap();
        world.at(5);
        world.stops("a", 1).unwrap();
        world.at(9);
        world.see(&Fact::Healed).unwrap();
    }

    #[test]
    fn always_failing_child_not_reported_as_quarantined_is_a_violation() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        for run in 1..=5 {
            again(&mut world, run, 6).unwrap();
        }
        world.exits("a", 6).unwrap();
        world.all_know(Some((stamp(5), true)), "a");
        assert!(world.rests().is_err());
        for node in world.nodes.values_mut() {
            node.children.get_mut(&child()).unwrap().status =
                Status::Quarantined { last: String::new() };
        }
        world.rests().unwrap();
    }

    #[test]
    fn child_that_leaves_its_quarantine_by_a_move_is_a_violation() {
        let quarantined = || {
            let mut world = world();
            world.starts("a", 1).unwrap();
            for run in 1..=5 {
                again(&mut world, run, 6).unwrap();
            }
            world.exits("a", 6).unwrap();
            world
        };
        assert!(quarantined().starts("b", 1).is_err());
        let mut world = quarantined();
        world.crashes("a");
        world.starts("b", 1).unwrap();
        let mut world = quarantined();
        world.at(200);
        world.starts("b", 1).unwrap();
    }

    #[test]
    fn crash_resets_the_failure_count() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        for run in 1..=5 {
            again(&mut world, run, 6).unwrap();
        }
        world.exits("a", 6).unwrap();
        world.all_know(Some((stamp(5), true)), "a");
        assert!(world.rests().is_err());
        world.crashes("a");
        world.rests().unwrap();
    }
}
