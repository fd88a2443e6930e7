//! S21: whose store ended its stay, and who finds fewer than half of the members there that it knew,
//! takes nothing over for a detection window (R22): the others run on, and are about to be back.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId},
    time::Timestamp,
};

use super::{Law, Violation};
use crate::{
    fact::{Fact, Started},
    picture::{Host, Picture},
};

/// A process whose stay was ended.
#[derive(Debug)]
struct Return {
    /// How many members it knew.
    knew: usize,
    /// When it had read who is there.
    since: Option<Timestamp>,
    /// When it last heard that somebody is gone.
    lost: Option<Timestamp>,
}

impl Return {
    /// Whether a start may have been decided in this stay, before the last member went: a lost answer
    /// holds it up for longer than `in_flight`.
    fn was_under_way(&self, now: Timestamp, decided: Duration, in_flight: Duration) -> bool {
        // Its member's clock measured that.
        let [first, last] = [1.01, 0.99].map(|drift| now.earlier_by(decided.mul_f64(drift)));
        self.lost.is_some_and(|lost| {
            now <= lost + in_flight || self.since.is_some_and(|it| it <= last && first <= lost)
        })
    }
}

#[derive(Debug)]
pub(super) struct MassLoss {
    window: Duration,
    in_flight: Duration,
    returns: BTreeMap<BootId, Return>,
    /// When an instance of each child last exited.
    exited: BTreeMap<ChildId, Timestamp>,
    /// Who last said that a state is lost, whose, and when: a start with that word was handed over.
    bereft: Option<(BootId, ChildId, Timestamp)>,
}

impl MassLoss {
    /// Members take `window` to be back. A start that was decided before one more was gone may begin
    /// `in_flight` after that.
    pub(super) fn new(window: Duration, in_flight: Duration) -> Self {
        // Clocks that count durations differ a little.
        let window = window.mul_f64(0.98);
        Self { window, in_flight, returns: BTreeMap::new(), exited: BTreeMap::new(), bereft: None }
    }
}

/// Whether another member gave the child up, so that it is not taken from anybody. The news of that may be
/// late: who still sees a giver that has ended has not heard what came after it.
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
    // It is released when its stop has ended, which may take its whole grace.
    let released =
        given.and_then(|last| last.told.max(exited.filter(|_| host.sees_member(last.boot))));
    let has_ended = |boot| picture.hosts.values().all(|host| host.boot != boot);
    started.inherited.is_some()
        || picture.of(&started.child).iter().all(|one| Some(one.since) < released)
        || given.is_some_and(|last| has_ended(last.boot) && host.sees_member(last.boot))
}

impl Law for MassLoss {
    fn name(&self) -> &'static str {
        "S21 mass loss"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let host = fact.host().and_then(|host| picture.hosts.get(host));
        let Some(host) = host else { return Ok(()) };
        match fact {
            Fact::Evicted { .. } => {
                let back = Return { knew: host.sees.len(), since: None, lost: None };
                self.returns.insert(host.boot, back);
            }
            Fact::Sees { status: None, .. } => {
                if let Some(back) = self.returns.get_mut(&host.boot) {
                    back.lost = Some(now);
                }
            }
            // By its own clock the window may be over.
            Fact::Jumped { .. } => drop(self.returns.remove(&host.boot)),
            Fact::Exited { child, .. } => drop(self.exited.insert(child.clone(), now)),
            Fact::HandoverLost { child, .. } => self.bereft = Some((host.boot, child.clone(), now)),
            Fact::Started(it) if self.bereft == Some((it.boot, it.child.clone(), now)) => {}
            Fact::Synced { .. } => {
                if let Some(back) = self.returns.get_mut(&host.boot) {
                    back.since.get_or_insert(now);
                }
            }

            Fact::Started(started)
                if !is_released(
                    started,
                    host,
                    self.exited.get(&started.child).copied(),
                    picture,
                ) && !picture.is_restart(&started.child, started.boot) =>
            {
                let Some(back) = self.returns.get(&started.boot) else { return Ok(()) };
                let waits = back.since.is_some_and(|since| now < since + self.window)
                    && !back.was_under_way(now, started.decided, self.in_flight);
                let mut others = picture.of(&started.child).iter();
                let other = others.find(|one| one.boot != started.boot && one.is_running());
                if let Some(other) = other.filter(|_| waits && host.sees.len() * 2 < back.knew) {
                    let (sees, knew) = (host.sees.len(), back.knew);
                    let what = format_args!(
                        "{} takes it from {}, and sees {sees} of {knew} members",
                        started.host, other.host
                    );
                    return self.broken(Some(&started.child), what);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::handmade::*, *};

    /// Everybody's stay ends, and one is back first.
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
    fn who_is_back_first_and_takes_over_at_once_breaks_it() {
        assert!(back_first(&["a"]).starts("a", 1).is_err());
        back_first(&["a", "c"]).starts("a", 1).unwrap();
        let mut world = back_first(&["a"]);
        world.at(16);
        world.starts("a", 1).unwrap();
    }

    #[test]
    fn start_that_was_decided_among_enough_members_may_begin_late() {
        for (decided, holds) in [(1, false), (3, true), (5, false)] {
            let mut world = back_first(&["a", "c"]);
            world.at(11);
            world.loses("a", "c");
            world.at(14);
            let decided = Duration::from_secs(decided);
            let started = Started { decided, ..World::<MassLoss>::start_of("a", 1) };
            assert_eq!(world.see(&Fact::Started(started)).is_ok(), holds, "{decided:?} ago");
        }
    }

    #[test]
    fn release_counts_while_its_giver_is_seen() {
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
    fn release_counts_where_the_other_began_before_the_giver_had_stopped() {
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
            assert_eq!(world.starts("a", 1).is_ok(), holds, "it began at {begins} s");
        }
    }
}
