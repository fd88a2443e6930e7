//! S9: a child that fails is restarted no more often than its policy says, later and later; one
//! that fails for ever ends in quarantine; a start that hangs is given up in time (R10, R11).
//!
//! Restarts of one version on one process are counted, from its first start there or from the last
//! change of that process' view: whoever takes a child over counts afresh. But one that is quarantined
//! stays so wherever it moves: its counters travel with its release. They end with a member that crashes
//! or does not drain, and where anything else goes wrong nobody can say whether there was a release.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, RunId},
    node::{RestartPolicy, Status},
    record::Stamp,
    spec::Exclusivity,
    time::Timestamp,
};

use super::{
    Law, Violation,
    knowledge::{Knowledge, all_reachable},
};
use crate::{
    fact::{Fact, Started},
    picture::{Instance, Picture},
    rest::Rest,
};

/// How long a report takes to the backend, where answers are lost on the way.
const TOLD_WITHIN: Duration = Duration::from_secs(1);

/// The restarts of a child on a process.
#[derive(Debug, Default)]
struct Chain {
    stamp: Option<Stamp>,
    /// Restarts that may count against it.
    starts: VecDeque<Timestamp>,
    /// Ends that count against it.
    ends: VecDeque<Timestamp>,
    /// Restarts since it was last well for a window.
    tries: u32,
    /// Its first failure since then, and the last.
    fails: Option<(Timestamp, Timestamp)>,
    /// Whether another member ran it beside the last instance, or just before.
    had_company: bool,
}

impl Chain {
    /// Whether it has failed for too long to be tried at the usual pace.
    fn fails_long(&self, policy: &RestartPolicy) -> bool {
        // Clocks that count durations differ a little, and the node hears of an end later.
        let patience = policy.patience.map(|it| it.mul_f64(1.01) + Duration::from_millis(10));
        self.fails.is_some_and(|(first, last)| patience.is_some_and(|it| last.since(first) >= it))
    }
}

#[derive(Debug)]
pub(super) struct RestartIntensity {
    policy: RestartPolicy,
    start_within: Duration,
    knowledge: Knowledge,
    chains: BTreeMap<(BootId, ChildId), Chain>,
    /// Starts that must be ready, or told to stop, by then.
    due: BTreeMap<(Timestamp, ChildId), (BootId, RunId)>,
    quarantined: BTreeMap<ChildId, Quarantine>,
}

/// A child that has failed too often, and where and when it did last.
#[derive(Debug)]
struct Quarantine {
    boot: BootId,
    stamp: Option<Stamp>,
    since: Timestamp,
}

impl RestartIntensity {
    /// Children of this policy that are ready or told to stop `start_within` their start.
    pub(super) fn new(policy: RestartPolicy, start_within: Duration, knowledge: Knowledge) -> Self {
        // Clocks that count durations differ a little.
        let start_within = start_within.mul_f64(1.01);
        let (chains, due, quarantined) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { policy, start_within, knowledge, chains, due, quarantined }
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
        self.judge_move(now, started, picture)?;
        let key = (*boot, child.clone());
        let elsewhere = picture.last.get(child).is_some_and(|last| last.boot != *boot);
        let chain = self.chains.entry(key.clone()).or_default();
        // It gave way to that one, or to one that it has just met, which handed it back with counters of its own.
        let has_met =
            picture.hosts.get(&started.host).is_some_and(|it| now <= it.gained + picture.delay * 4);
        let is_back = (chain.had_company || has_met)
            && chain.ends.back().is_some_and(|end| started.decided < now.since(*end));
        if chain.stamp != stamp || elsewhere || is_back || !picture.is_restart(child, *boot) {
            *chain = Chain { stamp, ..Chain::default() };
            return Ok(());
        }
        let Some(end) = chain.ends.back() else { return Ok(()) };
        let waited = now.since(*end);
        if waited >= self.policy.quarantine_retry {
            chain.starts.clear();
            return Ok(());
        }
        if chain.fails_long(&self.policy) {
            return self.broken(
                Some(child),
                format_args!("is restarted after {waited:?} though it fails for long"),
            );
        }
        let doubled = self.policy.first_delay.saturating_mul(1 << chain.tries.min(20));
        // Clocks that count durations differ a little.
        let least = doubled.min(self.policy.longest_delay).mul_f64(0.495);
        chain.tries += 1;
        // Where a quorum was waited for, the failure that is counted was long before.
        chain.starts.push_back(now.min(*end + self.policy.longest_delay));
        // A restart comes up to the longest delay after the failure that is counted.
        let window = self.policy.window.saturating_sub(self.policy.longest_delay);
        chain.starts.retain(|at| now.since(*at) < window);
        let (restarts, tries) = (chain.starts.len(), chain.tries);
        if self.policy.intensity.is_some_and(|most| restarts > most as usize) {
            return self.broken(Some(child), format_args!("{restarts} restarts within {window:?}"));
        }
        if waited < least {
            return self.broken(
                Some(child),
                format_args!("restart {tries} came after {waited:?}, not {least:?}"),
            );
        }
        Ok(())
    }

    /// A child that was quarantined where it was stays so where it goes.
    fn judge_move(
        &mut self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Some(before) = self.quarantined.remove(&started.child) else { return Ok(()) };
        let waited = now.since(before.since);
        let is_same = before.stamp == started.record.map(|(stamp, _)| stamp);
        let is_over = waited >= self.policy.quarantine_retry;
        // A member that has just come into its quorum may have begun afresh (docs/promises.md).
        let is_quorum = matches!(started.exclusivity, Exclusivity::Quorum { .. });
        let is_restart = picture.is_restart(&started.child, started.boot);
        // Who takes its holder for dead begins afresh.
        let stays = picture.hosts.values().any(|it| it.boot == before.boot && !it.leaving);
        let is_unseen = picture
            .hosts
            .get(&started.host)
            .is_some_and(|it| !it.sees.is_empty() && !it.sees_member(before.boot));
        let is_troubled = !self.knowledge.is_connected_since(before.since, picture);
        // Nor has one heard of it that came after its holder had left, unless a third took it up in between.
        let came_later = !stays
            && picture
                .hosts
                .get(&started.host)
                .is_some_and(|it| it.view.get(&it.boot).is_some_and(|since| *since > before.since));
        if (stays && is_unseen) || is_troubled || came_later {
            return Ok(());
        }
        if before.boot == started.boot || !is_same || is_over || is_restart || is_quorum {
            return Ok(());
        }
        let host = &started.host;
        let what = format_args!("{host} starts it {waited:?} after it was quarantined elsewhere");
        self.broken(Some(&started.child), what)
    }

    /// What may end a quarantine before its time.
    fn release(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        match fact {
            // Who has a quarantined child now is not seen, as it has no run there.
            Fact::Leaving { deadline: None, .. } | Fact::Cordon(_) => self.quarantined.clear(),
            // Where nobody else may run it, there is no release.
            Fact::Leaving { .. } if picture.hosts.values().filter(|it| !it.leaving).count() < 2 => {
                self.quarantined.clear();
            }
            // One that has only just begun may be told to nobody before the drain's time is over.
            Fact::Leaving { host, deadline: Some(deadline) } => {
                let leaver = picture.hosts.get(host).map(|it| it.boot);
                self.quarantined.retain(|_, it| {
                    Some(it.boot) != leaver || it.since + TOLD_WITHIN <= now + *deadline
                });
            }
            // Its holder may know of a change, and drop it, before the next one does.
            Fact::Asked { .. } | Fact::Replied { .. } => {
                let changes = picture.changes_by(fact);
                self.quarantined.retain(|id, _| changes.iter().all(|(changed, _)| changed != id));
            }
            Fact::Stopped { .. } => {}
            _ if fact.is_trouble() => self.quarantined.clear(),
            _ => {}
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
            // It was not ready in time; a restart that was asked for is another version.
            Some("restarted") => ended.ready.is_none(),
            Some(_) => false,
        };
        if failed {
            chain.ends.push_back(now);
            chain.fails = Some((chain.fails.map_or(now, |(first, _)| first), now));
        } else {
            *chain = Chain::default();
        }
        chain.ends.retain(|at| now.since(*at) < self.policy.window);
        if self.policy.intensity.is_some_and(|most| chain.ends.len() > most as usize) {
            let Chain { stamp, .. } = *chain;
            let quarantine = Quarantine { boot: ended.boot, stamp, since: now };
            self.quarantined.insert(child.clone(), quarantine);
        }
    }

    fn judge_due(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        while let Some(entry) = self.due.first_entry().filter(|it| it.key().0 < now) {
            let ((_, child), (boot, run)) = entry.remove_entry();
            let mut all = picture.of(&child).iter();
            let hangs = all.find(|one| {
                one.boot == boot && one.run == run && one.ready.is_none() && one.stopping.is_none()
            });
            let Some(hangs) = hangs else { continue };
            if picture.is_stalled(&hangs.host, now, self.start_within * 2) {
                self.due.insert((now + self.start_within, child), (boot, run));
            } else {
                let within = self.start_within;
                return self.broken(
                    Some(&child),
                    format_args!("is neither ready nor told to stop after {within:?}"),
                );
            }
        }
        Ok(())
    }
}

impl Law for RestartIntensity {
    fn name(&self) -> &'static str {
        "S9 restart intensity"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.judge_due(now, picture)?;
        self.release(now, fact, picture);
        match fact {
            Fact::Started(started) => return self.on_start(now, started, picture),
            Fact::Exited { host, child, run, .. } => {
                let mut all = picture.of(child).iter();
                if let Some(ended) = all.find(|one| one.host == *host && one.run == *run) {
                    self.on_end(now, child, ended);
                    if let Some(chain) = self.chains.get_mut(&(ended.boot, child.clone())) {
                        let last = picture.last.get(child).filter(|it| it.boot != ended.boot);
                        chain.had_company = picture.of(child).len() > 1 || last.is_some();
                    }
                }
                // While its member leaves a failure counts for nothing (R4), and the other side of a division
                // has not heard of it.
                if !all_reachable(picture)
                    || picture.hosts.get(host).is_some_and(|host| host.leaving)
                {
                    self.quarantined.remove(child);
                }
            }
            Fact::Views { host, .. } | Fact::Jumped { host, .. } => {
                let boot = picture.hosts.get(host).map(|host| host.boot);
                self.chains.retain(|(of, _), _| Some(*of) != boot);
            }
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for ((boot, child), chain) in &self.chains {
            // Who took it over from a process that did not release it counts afresh, and so does
            // the next process of the same member (R11).
            let had_it_last = rest.picture.last.get(child).is_some_and(|last| last.boot == *boot);
            if !had_it_last || rest.picture.hosts.values().all(|host| host.boot != *boot) {
                continue;
            }
            let ends = chain.ends.iter().filter(|at| now.since(**at) < self.policy.window).count();
            let are_many = self.policy.intensity.is_some_and(|most| ends > most as usize);
            if !(are_many || chain.fails_long(&self.policy)) || !rest.picture.of(child).is_empty() {
                continue;
            }
            for (host, node) in &rest.nodes {
                let Some(listed) = node.children.get(child) else { continue };
                if !matches!(listed.status, Status::Quarantined { .. } | Status::Starting) {
                    return self.broken(
                        Some(child),
                        format_args!("{ends} failures, {host} lists it as {:?}", listed.status),
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::handmade::*, *};

    fn world() -> World<RestartIntensity> {
        of(RestartPolicy::counting(5, Duration::from_secs(60)))
    }

    fn of(policy: RestartPolicy) -> World<RestartIntensity> {
        World::of(
            RestartIntensity::new(policy, Duration::from_secs(5), knowledge(0, 5)),
            &["a", "b"],
        )
    }

    /// Fails and is started again after so many seconds.
    fn again(world: &mut World<RestartIntensity>, run: u64, after: u64) -> Result<(), Violation> {
        world.readies("a", run).unwrap();
        world.exits("a", run).unwrap();
        let second = world.now.as_nanos() / 1_000_000_000;
        world.at(second + after);
        world.starts("a", run + 1)
    }

    #[test]
    fn sixth_restart_in_a_window_breaks_it() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        for run in 1..=5 {
            again(&mut world, run, 6).unwrap();
        }
        assert!(again(&mut world, 6, 6).is_err());
    }

    #[test]
    fn quarantine_and_another_view_count_afresh() {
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
    fn child_that_fails_for_long_and_is_tried_at_the_usual_pace_breaks_it() {
        let mut world = of(RestartPolicy::default());
        world.starts("a", 1).unwrap();
        for run in 1..=17 {
            again(&mut world, run, 36).unwrap();
        }
        again(&mut world, 18, 120).unwrap();
        assert!(again(&mut world, 19, 36).is_err());
    }

    #[test]
    fn restart_before_its_delay_breaks_it() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        assert!(again(&mut world, 1, 0).is_err());
    }

    #[test]
    fn start_that_hangs_unnoticed_breaks_it() {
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
    fn child_that_fails_for_ever_and_is_not_said_to_be_quarantined_breaks_it() {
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
    fn child_that_leaves_its_quarantine_by_a_move_breaks_it() {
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
    fn failures_of_a_process_that_is_no_more_say_nothing_of_the_next() {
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
