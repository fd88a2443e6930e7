//! S16: an instance is given the state that the last one handed over, or the loss was told; never
//! an older one after a newer one, and never one that an instance has already made its own by
//! becoming ready before it was told to stop (R9). Where the loss of a newer one was told, an older
//! one that nobody has used is what there is.
//!
//! An instance that was terminated, or that ended because it was no longer its member's to run, hands
//! nothing over, whatever it says at its end: another may run elsewhere by then. What it was given
//! stays good for the next attempt where it was never ready; what it said is given to nobody.
//!
//! A restart in place, a start beside another instance (which S7 judges) or on a slow member may be under way when
//! another hands over or becomes ready. And who restarts a child that it had before a second instance began (S7
//! again) stays with its own state: that of the second does not follow from it, so neither is the newer.
//!
//! Where members cannot reach each other, or one has crashed with what it had, none of this can be
//! promised: only what was handed over since the last such trouble is held against them. Nor can it
//! where the successor holds a slow member to be dead that lives: that one still writes.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId},
    spec::Restart,
    time::Timestamp,
};

use super::{
    Law, Violation,
    knowledge::{Knowledge, PROBE_TIMEOUT, is_falsely_suspected, lag},
};
use crate::{
    fact::{Fact, Started},
    observation::Observation,
    picture::{Instance, Picture},
};

/// A state that was handed over.
#[derive(Debug)]
struct State {
    number: u64,
    at: Timestamp,
    /// By whom.
    by: BootId,
    /// When that instance had begun.
    began: Timestamp,
    /// An instance that was given it became ready then.
    used: Option<(BootId, Timestamp)>,
    /// Its loss was told, or its child was being terminated.
    is_lost: bool,
}

/// The states of a child.
#[derive(Debug, Default)]
struct Lineage {
    states: Vec<State>,
    /// The next start must be given this.
    owed: Option<(u64, Timestamp, BootId)>,
    /// When it was last asked to be terminated, or that was answered.
    terminated: Option<Timestamp>,
    /// Who was given which.
    given: Vec<(Instance, u64)>,
    /// Whether the child calls `keep`. Its state then stays available after use.
    has_checkpoints: bool,
}

impl Lineage {
    /// A loss names no state: it is the last one, or the teller's own where several handed over at once. Those
    /// that were used had gone into it.
    fn lose(&mut self, teller: Option<BootId>) {
        self.owed = None;
        self.states.iter_mut().for_each(|state| state.is_lost |= state.used.is_some());
        if let Some(last) = self.states.last_mut() {
            last.is_lost = true;
        }
        if let Some(own) = self.states.iter_mut().rfind(|state| Some(state.by) == teller) {
            own.is_lost = true;
        }
    }
}

#[derive(Debug)]
pub(super) struct HandedOver {
    knowledge: Knowledge,
    view_settle: Duration,
    lineages: BTreeMap<ChildId, Lineage>,
}

impl HandedOver {
    pub(super) fn new(knowledge: Knowledge) -> Self {
        Self { knowledge, view_settle: Duration::MAX, lineages: BTreeMap::new() }
    }

    /// The same where views have no longer than this to settle.
    pub(super) fn settling_in(self, view_settle: Duration) -> Self {
        Self { view_settle, ..self }
    }

    fn on_start(
        &mut self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let child = Some(&started.child);
        let host = &started.host;
        let lineage = self.lineages.entry(started.child.clone()).or_default();
        let owed = lineage.owed.take();
        let is_race = is_race(now, started, picture, &self.knowledge, self.view_settle);
        let is_calm = |since| !is_race && self.knowledge.is_connected_since(since, picture);
        let decided = now.earlier_by(started.decided);
        let is_suspected = |boot| is_falsely_suspected(started.boot, boot, decided, picture);
        let is_restart = picture.is_restart(&started.child, started.boot);
        let is_second = !picture.of(&started.child).is_empty();
        let late = lag(started.boot, now, picture);
        let may_be_under_way = is_restart || is_second || !late.is_zero();
        let is_known = |by, at| {
            !may_be_under_way || self.knowledge.must_know(started.boot, (by, at), now, picture)
        };
        let Some(number) = started.inherited else {
            return match owed.filter(|(_, at, by)| is_known(*by, *at)) {
                Some((owed, at, by)) if is_calm(at) && !is_suspected(by) => {
                    self.broken(child, format_args!("{host} starts it without state {owed}"))
                }
                _ => Ok(()),
            };
        };
        let Some(at) = lineage.states.iter().position(|state| state.number == number) else {
            return self.broken(child, format_args!("{host} invents its state {number}"));
        };
        let is_of_a_second =
            |state: &State| is_restart && state.by != started.boot && decided < state.began;
        let mut later = lineage.states.iter().filter(|state| state.number > number);
        let newer = later.rfind(|state| !state.is_lost && !is_of_a_second(state));
        let newer = newer.map(|state| (state.number, state.at, state.by));
        let used = lineage.states.get(at).and_then(|state| state.used);
        lineage.given.push((Instance::new(now, started), number));
        let newer =
            newer.filter(|(_, at, by)| is_calm(*at) && is_known(*by, *at) && !is_suspected(*by));
        if let Some((newer, ..)) = newer {
            return self
                .broken(child, format_args!("{host} is given state {number}, {newer} is newer"));
        }
        let mut others = picture.of(&started.child).iter();
        let was_cut_short = picture.delay > PROBE_TIMEOUT
            && picture.last.get(&started.child).is_some_and(|last| {
                last.ready == used.map(|(_, at)| at) && last.stopping == Some("supervisor stopped")
            });
        // That a state is used is its user's word. That may not be heard here, as its member is held to be dead; or
        // the member has ended before its far peers had it, and told the loss.
        let is_unheard = others.any(|one| is_suspected(one.boot))
            || (was_cut_short && lineage.states.get(at).is_some_and(|state| state.is_lost));
        match used.filter(|_| !is_unheard && !lineage.has_checkpoints) {
            Some((by, used))
                if is_calm(used) && ((!is_second && late.is_zero()) || is_known(by, used)) =>
            {
                self.broken(
                    child,
                    format_args!("{host} is given state {number}, which was used at {used:?}"),
                )
            }
            _ => Ok(()),
        }
    }

    /// Terminated and started anew, a child begins with nothing.
    fn on_termination(&mut self, now: Timestamp, child: ChildId) {
        let lineage = self.lineages.entry(child).or_default();
        (lineage.owed, lineage.terminated) = (None, Some(now));
    }

    fn on_end(
        &mut self,
        now: Timestamp,
        child: &ChildId,
        ended: &Instance,
        state: Option<u64>,
        picture: &Picture,
    ) {
        let lineage = self.lineages.entry(child.clone()).or_default();
        lineage.given.retain(|(one, _)| one.boot != ended.boot || one.run != ended.run);
        lineage.owed = None;
        let told = ended.stopping.unwrap_or_default();
        // That of one which gives way to another that runs is no start's (S20).
        let is_absorbed = told == "superseded" || (told == "moving" && ended.plan.start_first);
        let kept_back = is_absorbed || matches!(told, "ownership lost" | "terminated");
        let Some(number) = state.filter(|_| !kept_back) else { return };
        let (by, began) = (ended.boot, ended.since);
        // Who ends it may know that it is terminated, and write nothing; or not yet.
        let is_lost =
            lineage.terminated.is_some_and(|at| !self.knowledge.is_detected(at, now, picture));
        lineage.states.push(State { number, at: now, by, began, used: None, is_lost });
        // A temporary child ends with its member (R5); what is started under its id then is another one.
        let outlives = ended.plan.restart != Restart::Temporary;
        let goes_on = matches!(told, "moving" | "replaced" | "restarted")
            || (outlives && matches!(told, "supervisor stopped" | "draining"));
        if goes_on && !is_lost {
            lineage.owed = Some((number, now, ended.boot));
        }
    }
}

/// Whether the last instance began and ended elsewhere just now, and the starter has just met others: both may
/// have taken the child for theirs (R6). So may they as the cordon of either changes, where views settle sooner
/// than news comes.
fn is_race(
    now: Timestamp,
    started: &Started,
    picture: &Picture,
    knowledge: &Knowledge,
    view_settle: Duration,
) -> bool {
    let is_recent =
        |at: Timestamp| at > Timestamp::ZERO && now <= at + knowledge.round_trips(1, picture);
    let Some(last) = picture.last.get(&started.child) else { return false };
    let gained = picture.hosts.get(&started.host).map(|host| host.gained);
    let cordons = [&started.host, &last.host].map(|host| picture.cordoned.get(host).copied());
    let cordons = cordons.into_iter().filter(|_| view_settle <= picture.delay * 3);
    last.boot != started.boot
        && is_recent(last.since)
        && cordons.chain([gained]).flatten().any(is_recent)
}

impl Law for HandedOver {
    fn name(&self) -> &'static str {
        "S16 handover"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        if let Observation::CheckpointRequested(it) = observation {
            let lineage = self.lineages.entry(it.child.clone()).or_default();
            lineage.has_checkpoints = true;
            // A start may inherit the checkpoint. S22 decides when it must.
            let (number, by) = (it.state, it.boot);
            lineage.states.push(State {
                number,
                at: now,
                by,
                began: now,
                used: None,
                is_lost: true,
            });
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        match fact {
            Fact::Started(started) => return self.on_start(now, started, picture),
            Fact::Exited { host, child, run, exported, .. } => {
                let mut all = picture.of(child).iter();
                if let Some(ended) = all.find(|one| one.host == *host && one.run == *run) {
                    self.on_end(now, child, ended, *exported, picture);
                }
            }
            Fact::Ready { host, child, run } => {
                let mut all = picture.of(child).iter();
                let told = all.find(|one| one.host == *host && one.run == *run);
                if told.is_some_and(|one| one.stopping.is_some()) {
                    return Ok(());
                }
                let Some(lineage) = self.lineages.get_mut(child) else { return Ok(()) };
                let mut given = lineage.given.iter();
                let given = given.find(|(one, _)| one.host == *host && one.run == *run);
                let number = given.map(|(_, number)| *number);
                let mut states = lineage.states.iter_mut();
                if let Some(state) = states.find(|state| Some(state.number) == number) {
                    state.used = given.map(|(one, _)| (one.boot, now));
                }
            }
            Fact::HandoverLost { host, child } => {
                if let Some(lineage) = self.lineages.get_mut(child) {
                    lineage.lose(picture.hosts.get(host).map(|host| host.boot));
                }
            }
            Fact::Asked { .. } | Fact::Replied { .. } => {
                let changes = picture.changes_by(fact).iter();
                for (child, _) in changes.filter(|(_, wanted)| wanted.is_none()) {
                    self.on_termination(now, child.clone());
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

    fn world() -> World<HandedOver> {
        let mut world = World::of(HandedOver::new(knowledge(1, 5)), &["a", "b"]);
        world.at(10);
        world.starts("a", 1).unwrap();
        world
    }

    /// Moves away from a member with this state.
    fn hands_over(world: &mut World<HandedOver>, host: &str, run: u64, state: u64) {
        world.stops(host, run).unwrap();
        let (host, child, run) = (name(host), child(), pogo_core::id::RunId::new(run));
        let how = "ended normally".to_owned();
        world.see(&Fact::Exited { host, child, run, how, exported: Some(state) }).unwrap();
    }

    fn begins(
        world: &mut World<HandedOver>,
        host: &str,
        run: u64,
        state: Option<u64>,
    ) -> Result<(), Violation> {
        let started = World::<HandedOver>::start_of(host, run);
        world.see(&Fact::Started(Started { inherited: state, ..started }))
    }

    #[test]
    fn successor_without_the_state_breaks_it() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        assert!(begins(&mut world, "b", 1, None).is_err());
        let mut world = self::world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
    }

    /// A slow member was held to be dead while it stopped its children (random clusters over gossip,
    /// seeds 326 and 422).
    #[test]
    fn successor_that_holds_a_slow_member_to_be_dead_need_not_have_its_state() {
        let slow = |millis| Fact::Slowed { host: name("a"), by: Duration::from_millis(millis) };
        let mut world = world();
        world.see(&slow(400)).unwrap();
        world.at(20);
        hands_over(&mut world, "a", 1, 7);
        world.loses("b", "a");
        begins(&mut world, "b", 1, None).unwrap();
        let mut world = self::world();
        world.see(&slow(400)).unwrap();
        world.at(20);
        hands_over(&mut world, "a", 1, 7);
        assert!(begins(&mut world, "b", 1, None).is_err(), "it is seen");
        let mut world = self::world();
        hands_over(&mut world, "a", 1, 7);
        world.loses("b", "a");
        assert!(begins(&mut world, "b", 1, None).is_err(), "it left in order");
    }

    #[test]
    fn restart_in_place_keeps_its_state_only_against_one_that_began_beside_it() {
        for (decided, holds) in [(25, true), (15, false)] {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            begins(&mut world, "b", 1, Some(7)).unwrap();
            world.at(20);
            begins(&mut world, "a", 2, None).unwrap();
            hands_over(&mut world, "a", 2, 8);
            world.at(40);
            world.exits("b", 1).unwrap();
            let (inherited, decided) = (Some(7), Duration::from_secs(decided));
            let again = Started { inherited, decided, ..World::<HandedOver>::start_of("b", 2) };
            assert_eq!(world.see(&Fact::Started(again)).is_ok(), holds);
        }
    }

    #[test]
    fn loss_that_was_told_and_a_new_beginning_owe_nothing() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        world.see(&Fact::HandoverLost { host: name("a"), child: child() }).unwrap();
        begins(&mut world, "b", 1, None).unwrap();
        hands_over(&mut world, "b", 1, 8);
        world.asks(None).unwrap();
        begins(&mut world, "a", 2, None).unwrap();
    }

    #[test]
    fn state_that_nobody_handed_over_breaks_it() {
        let mut world = world();
        world.exits("a", 1).unwrap();
        assert!(begins(&mut world, "b", 1, Some(9)).is_err());
    }

    #[test]
    fn older_state_after_a_newer_one_breaks_it() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
        hands_over(&mut world, "b", 1, 8);
        assert!(begins(&mut world, "a", 2, Some(7)).is_err());
    }

    /// The newer one was too large for the backend (strict clusters, seed 12212).
    #[test]
    fn unused_state_is_given_again_where_the_loss_of_a_newer_one_was_told() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
        hands_over(&mut world, "b", 1, 8);
        world.see(&Fact::HandoverLost { host: name("b"), child: child() }).unwrap();
        begins(&mut world, "b", 2, Some(7)).unwrap();
    }

    #[test]
    fn of_states_that_are_handed_over_at_once_each_newer_one_needs_its_loss_told() {
        for (tellers, holds) in [(["b", "c"], true), (["c", "c"], false)] {
            let law = HandedOver::new(knowledge(1, 5));
            let mut world = World::of(law, &["a", "b", "c", "d"]);
            world.at(10);
            for host in ["a", "b", "c"] {
                world.starts(host, 1).unwrap();
            }
            for (host, state) in [("a", 7), ("b", 8), ("c", 9)] {
                hands_over(&mut world, host, 1, state);
            }
            for teller in tellers {
                world.see(&Fact::HandoverLost { host: name(teller), child: child() }).unwrap();
            }
            assert_eq!(begins(&mut world, "d", 1, Some(7)).is_ok(), holds);
        }
    }

    #[test]
    fn instance_that_lost_its_ground_hands_nothing_over() {
        let ended = |world: &mut World<HandedOver>| {
            hands_over(world, "a", 1, 7);
            begins(world, "b", 1, Some(7)).unwrap();
            let run = pogo_core::id::RunId::new(1);
            let told =
                Fact::StopAsked { host: name("b"), child: child(), run, reason: "ownership lost" };
            world.see(&told).unwrap();
            let how = "ended normally".to_owned();
            let exited =
                Fact::Exited { host: name("b"), child: child(), run, how, exported: Some(8) };
            world.see(&exited).unwrap();
        };
        let mut world = world();
        ended(&mut world);
        begins(&mut world, "a", 2, Some(7)).unwrap();
        let mut world = self::world();
        ended(&mut world);
        assert!(begins(&mut world, "a", 2, Some(8)).is_err(), "it was handed over by nobody");
    }

    #[test]
    fn state_that_was_used_is_not_given_again() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
        world.exits("b", 1).unwrap();
        begins(&mut world, "b", 2, Some(7)).unwrap();
        world.readies("b", 2).unwrap();
        world.exits("b", 2).unwrap();
        assert!(begins(&mut world, "b", 3, Some(7)).is_err());
    }

    #[test]
    fn trouble_excuses_what_was_handed_over_before_it() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        world.crashes("a");
        begins(&mut world, "b", 1, None).unwrap();
    }

    #[test]
    fn start_beside_another_instance_is_owed_its_state_once_that_can_be_known() {
        for (second, holds) in [(11, true), (12, false)] {
            let mut world = world();
            world.starts("b", 1).unwrap();
            world.exits("b", 1).unwrap();
            hands_over(&mut world, "a", 1, 7);
            world.at(second);
            assert_eq!(begins(&mut world, "b", 2, None).is_ok(), holds, "at {second}");
        }
    }

    #[test]
    fn start_may_miss_a_short_run_elsewhere_as_a_cordon_changes_and_views_do_not_settle() {
        for (cordoned_at, settle, holds) in [(20, 0, true), (15, 0, false), (20, 1, false)] {
            let mut world = world();
            world.law.view_settle = Duration::from_secs(settle);
            hands_over(&mut world, "a", 1, 7);
            world.at(cordoned_at);
            world.see(&Fact::Cordon(name("b"))).unwrap();
            world.at(20);
            begins(&mut world, "a", 2, Some(7)).unwrap();
            hands_over(&mut world, "a", 2, 8);
            assert_eq!(begins(&mut world, "b", 1, Some(7)).is_ok(), holds);
        }
    }

    #[test]
    fn slow_member_hears_later_that_a_state_was_used_beside_it() {
        for (second, holds) in [(24, true), (25, false)] {
            let mut world = world();
            world.see(&Fact::Slowed { host: name("a"), by: Duration::from_secs(1) }).unwrap();
            world.at(20);
            hands_over(&mut world, "a", 1, 7);
            begins(&mut world, "b", 1, Some(7)).unwrap();
            world.readies("b", 1).unwrap();
            world.at(second);
            assert_eq!(begins(&mut world, "a", 2, Some(7)).is_ok(), holds, "at {second}");
        }
    }

    fn ends_as(world: &mut World<HandedOver>, host: &str, reason: &'static str, state: u64) {
        let (host, run) = (name(host), pogo_core::id::RunId::new(1));
        world.see(&Fact::StopAsked { host: host.clone(), child: child(), run, reason }).unwrap();
        let how = "ended normally".to_owned();
        world.see(&Fact::Exited { host, child: child(), run, how, exported: Some(state) }).unwrap();
    }

    #[test]
    fn state_of_an_instance_that_gave_way_is_for_no_start() {
        for (given, holds) in [(7, true), (8, false)] {
            let mut world = world();
            world.starts("b", 1).unwrap();
            ends_as(&mut world, "a", "supervisor stopped", 7);
            ends_as(&mut world, "b", "superseded", 8);
            assert_eq!(begins(&mut world, "b", 2, Some(given)).is_ok(), holds, "given {given}");
        }
    }

    #[test]
    fn state_of_a_temporary_child_is_owed_only_to_its_replacement() {
        for (reason, holds) in [("supervisor stopped", true), ("replaced", false)] {
            let law = HandedOver::new(knowledge(1, 5));
            let mut world = World::of(law, &["a", "b"]);
            world.at(10);
            let mut started = World::<HandedOver>::start_of("a", 1);
            started.plan.restart = Restart::Temporary;
            world.see(&Fact::Started(started)).unwrap();
            ends_as(&mut world, "a", reason, 7);
            assert_eq!(begins(&mut world, "b", 1, None).is_ok(), holds, "{reason}");
        }
    }

    #[test]
    fn termination_counts_from_its_answer() {
        for (stops_at, holds) in [(24, true), (26, false)] {
            let mut world = world();
            world.asks(None).unwrap();
            world.at(20);
            world.answers().unwrap();
            world.at(stops_at);
            hands_over(&mut world, "a", 1, 7);
            assert_eq!(begins(&mut world, "b", 1, None).is_ok(), holds, "at {stops_at} s");
        }
    }
}
