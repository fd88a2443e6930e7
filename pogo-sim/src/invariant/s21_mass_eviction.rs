//! S21: an evicted member that rejoins and sees fewer than half of the previous members takes over
//! no child for one detection window (R22). The others are probably still running and about to
//! rejoin. A client that has disappeared does not count, because its failure changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId},
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation, releases::Releases};
use crate::{
    observation::Observation,
    observed_state::{Host, Picture},
    plan::roles::is_client,
    trace_event::{Fact, Started},
};

/// A process that was evicted and rejoins.
#[derive(Debug)]
struct Rejoin {
    /// The members that it saw before the eviction.
    knew: Vec<BootId>,
    /// When it finished reading the snapshot of its new session.
    since: Option<Timestamp>,
    /// When it last saw a member go down.
    lost: Option<Timestamp>,
    has_clock_jumped: bool,
}

impl Rejoin {
    /// Returns whether the start may have been decided in this session, before the last member went
    /// down. A lost response can delay a start beyond `in_flight`.
    fn was_under_way(&self, now: Timestamp, decided: Duration, in_flight: Duration) -> bool {
        // `decided` comes from the member's clock, which may drift.
        let [first, last] = [1.01, 0.99].map(|drift| now.earlier_by(decided.mul_f64(drift)));
        self.lost.is_some_and(|lost| {
            now <= lost + in_flight || self.since.is_some_and(|it| it <= last && first <= lost)
        })
    }
}

#[derive(Debug)]
pub(super) struct MassLoss {
    ledger: Ledger,
    window: Duration,
    in_flight: Duration,
    returns: BTreeMap<BootId, Rejoin>,
    /// When an instance of each child last exited.
    exited: BTreeMap<ChildId, Timestamp>,
    /// The latest `HandoverLost` event. A start that comes with one is a handover, not a takeover.
    last_state_loss: Option<(BootId, ChildId, Timestamp)>,
    releases: Releases,
    clients: BTreeSet<BootId>,
}

impl MassLoss {
    /// Creates the invariant. Members rejoin within `window`, and a decided start begins within
    /// `in_flight`.
    pub(super) fn new(window: Duration, in_flight: Duration) -> Self {
        // Allow for clock drift.
        let window = window.mul_f64(0.98);
        Self {
            ledger: Ledger::default(),
            window,
            in_flight,
            returns: BTreeMap::new(),
            exited: BTreeMap::new(),
            last_state_loss: None,
            releases: Releases::default(),
            clients: BTreeSet::new(),
        }
    }

    /// Returns how many of its previous members `host` expects to see again.
    fn expected_members(&self, back: &Rejoin, host: &Host) -> usize {
        back.knew
            .iter()
            .filter(|it| !self.clients.contains(it) || host.sees.contains_key(it))
            .count()
    }

    fn check_start(
        &self,
        now: Timestamp,
        started: &Started,
        host: &Host,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Started { child, boot, .. } = started;
        let Some(back) = self.returns.get(boot) else { return Ok(()) };
        let mut others = picture.of(child).iter();
        let Some(other) = others.find(|it| it.boot != *boot && it.is_running()) else {
            return Ok(());
        };
        let sees = host.sees.len();
        let knew = self.expected_members(back, host);
        let must_wait = sees * 2 < knew && back.since.is_some_and(|it| now < it + self.window);
        let is_released = self.last_state_loss == Some((*boot, child.clone(), now))
            || is_released(started, host, self.exited.get(child).copied(), picture)
            || self.may_be_forwarded(now, started, host, picture);
        let allowances = Allowance::ReleasedChild.when(is_released)
            | Allowance::RestartInPlace.when(picture.is_restart(child, *boot))
            | Allowance::DelayedStart.when(back.was_under_way(
                now,
                started.decided,
                self.in_flight,
            ))
            | Allowance::ClockJump.when(back.has_clock_jumped);
        if self.ledger.accepts(!must_wait, allowances) {
            return Ok(());
        }
        let what = format_args!(
            "{} took the child from {} while seeing only {sees} of {knew} members",
            started.host, other.host
        );
        self.broken(Some(child), what)
    }

    /// Returns whether a balanced child was released to the starter, and a peer that need not wait
    /// considers it an orphan (R21). The starter may also still see the release of a peer that has exited.
    fn may_be_forwarded(
        &self,
        now: Timestamp,
        started: &Started,
        host: &Host,
        picture: &Picture,
    ) -> bool {
        let must_wait = |peer: &Host| {
            self.returns.get(&peer.boot).is_some_and(|back| {
                back.since.is_none_or(|since| now < since + self.window)
                    && peer.sees.len() * 2 < self.expected_members(back, peer)
                    && !back.has_clock_jumped
            })
        };
        let is_orphan_for_peer = picture.hosts.values().any(|peer| {
            peer.boot != started.boot
                && host.sees_member(peer.boot)
                && !must_wait(peer)
                && picture.of(&started.child).iter().all(|one| !peer.sees_member(one.boot))
        });
        let has_exited_unnoticed =
            |boot| host.sees_member(boot) && picture.hosts.values().all(|peer| peer.boot != boot);

        self.releases
            .addressed_to(started.boot, &started.child)
            .filter(|it| it.withdrawn.is_none_or(|at| now <= at + started.decided + self.window))
            .any(|release| is_orphan_for_peer || has_exited_unnoticed(release.by))
    }
}

/// Returns whether another member released the child, so that the start is not a takeover. If the
/// starter still sees a releasing member that has exited, it cannot know of later instances.
fn is_released(
    started: &Started,
    host: &Host,
    exited: Option<Timestamp>,
    picture: &Picture,
) -> bool {
    let last = picture.last.get(&started.child).filter(|last| last.boot != started.boot);
    let given = last.filter(|it| {
        matches!(it.stopping, Some("moving" | "draining" | "supervisor stopped" | "replaced"))
    });
    // The release follows the exit, which may take the whole grace period.
    let released =
        given.and_then(|last| last.told.max(exited.filter(|_| host.sees_member(last.boot))));
    let has_ended = |boot| picture.hosts.values().all(|host| host.boot != boot);
    started.inherited.is_some()
        || picture.of(&started.child).iter().all(|one| Some(one.since) < released)
        || given.is_some_and(|last| has_ended(last.boot) && host.sees_member(last.boot))
}

impl Counted for MassLoss {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for MassLoss {
    fn name(&self) -> &'static str {
        "S21 mass loss"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        self.releases.observe(now, observation);
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        if let Fact::Booted { host, boot } = fact
            && is_client(host)
        {
            self.clients.insert(*boot);
        }
        let host = fact.host().and_then(|host| picture.hosts.get(host));
        let Some(host) = host else { return Ok(()) };
        match fact {
            Fact::Evicted { .. } => {
                let back = Rejoin {
                    knew: host.sees.keys().copied().collect(),
                    since: None,
                    lost: None,
                    has_clock_jumped: false,
                };
                self.returns.insert(host.boot, back);
            }
            Fact::Sees { status: None, .. } => {
                if let Some(back) = self.returns.get_mut(&host.boot) {
                    back.lost = Some(now);
                }
            }
            // After a clock jump, the member may consider the window over.
            Fact::Jumped { .. } => {
                if let Some(back) = self.returns.get_mut(&host.boot) {
                    back.has_clock_jumped = true;
                }
            }
            Fact::Exited { child, .. } => drop(self.exited.insert(child.clone(), now)),
            Fact::HandoverLost { child, .. } => {
                self.last_state_loss = Some((host.boot, child.clone(), now));
            }

            Fact::Synced { .. } => {
                if let Some(back) = self.returns.get_mut(&host.boot) {
                    back.since.get_or_insert(now);
                }
            }

            Fact::Started(started) => return self.check_start(now, started, host, picture),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    /// Returns a cluster in which `a` is the first member to rejoin after an eviction.
    fn back_first(sees: &[&str]) -> World<MassLoss> {
        let mut world = World::of(
            MassLoss::new(Duration::from_secs(5), Duration::from_secs(1)),
            &["a", "b", "c"],
        );
        world.starts("b", 1).unwrap();
        world.readies("b", 1).unwrap();
        world.see(&Fact::Evicted { host: name("a") }).unwrap();
        world.at(10);
        world.see(&Fact::SnapshotBegan { host: name("a") }).unwrap();
        for other in sees {
            world.sees("a", other);
        }
        world.see(&Fact::Synced { host: name("a") }).unwrap();
        world
    }

    #[test]
    fn first_member_to_rejoin_must_not_take_over_at_once() {
        assert!(back_first(&["a"]).starts("a", 1).is_err());
        back_first(&["a", "c"]).starts("a", 1).unwrap();
        let mut world = back_first(&["a"]);
        world.at(16);
        world.starts("a", 1).unwrap();
    }

    #[test]
    fn start_decided_with_enough_members_may_begin_late() {
        for (decided, holds) in [(1, false), (3, true), (5, false)] {
            let mut world = back_first(&["a", "c"]);
            world.at(11);
            world.loses("a", "c");
            world.at(14);
            let decided = Duration::from_secs(decided);
            let started = Started { decided, ..World::<MassLoss>::start_of("a", 1) };
            assert_eq!(
                world.see(&Fact::Started(started)).is_ok(),
                holds,
                "decided {decided:?} ago"
            );
        }
    }

    #[test]
    fn release_counts_while_the_releasing_member_is_visible() {
        for (is_seen, holds) in [(true, true), (false, false)] {
            let law = MassLoss::new(Duration::from_secs(5), Duration::ZERO);
            let mut world = World::of(law, &["a", "b", "c", "d", "e"]);
            world.starts("c", 1).unwrap();
            world.stops("c", 1).unwrap();
            world.exits("c", 1).unwrap();
            world.see(&Fact::Stopped { host: name("c") }).unwrap();
            world.at(2);
            world.starts("b", 1).unwrap();
            world.readies("b", 1).unwrap();
            world.see(&Fact::Evicted { host: name("a") }).unwrap();
            world.see(&Fact::SnapshotBegan { host: name("a") }).unwrap();
            world.sees("a", "a");
            world.sees("a", if is_seen { "c" } else { "d" });
            world.see(&Fact::Synced { host: name("a") }).unwrap();
            assert_eq!(world.starts("a", 1).is_ok(), holds);
        }
    }

    #[test]
    fn release_counts_if_another_instance_started_before_the_releasing_one_stopped() {
        for (begins, holds) in [(2, true), (4, false)] {
            let law = MassLoss::new(Duration::from_secs(5), Duration::ZERO);
            let mut world = World::of(law, &["a", "b", "c", "d", "e"]);
            world.starts("c", 1).unwrap();
            world.stops("c", 1).unwrap();
            for second in 2..=4 {
                world.at(second);
                if second == begins {
                    world.starts("b", 1).unwrap();
                    world.readies("b", 1).unwrap();
                } else if second == 3 {
                    world.exits("c", 1).unwrap();
                }
            }
            world.see(&Fact::Evicted { host: name("a") }).unwrap();
            world.see(&Fact::SnapshotBegan { host: name("a") }).unwrap();
            world.sees("a", "a");
            world.sees("a", "c");
            world.see(&Fact::Synced { host: name("a") }).unwrap();
            assert_eq!(world.starts("a", 1).is_ok(), holds, "b started at {begins} s");
        }
    }
}
