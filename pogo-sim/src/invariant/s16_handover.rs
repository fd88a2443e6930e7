//! S16: an instance inherits the state that its predecessor handed over, or the loss is reported
//! (R9).
//!
//! An instance never inherits an older state unless the loss of the newer one was reported. It
//! never inherits a state that another instance consumed by becoming ready, unless the child uses
//! checkpoints (S22).
//!
//! An instance that was terminated or lost its lease or quorum hands nothing over. If it never
//! became ready, the state that it inherited stays available. The exception is a child that a list
//! prunes, because a rollback deletes no state (R34).
//!
//! A restart in place, a duplicate start or a start on a slow member may be in flight during a
//! handover. It needs only the states that its member must know. A restart in place also ignores
//! the state of a duplicate that started later, because neither state derives from the other.
//!
//! An operator's replacement excuses the earlier states only for an instance that inherits it (R41). The choice to start
//! empty is such a replacement.
//!
//! A fault excuses a start only if it can have hidden the state. It cannot if the state is the newest entry that has reached
//! the starter, or if the holder has released the child without trying to store the state.
//!
//! No state is required from a member that the successor has wrongly declared failed.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId},
    spec::Restart,
    time::Timestamp,
};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    delivered_states::DeliveredStates,
    knowledge::{Knowledge, PROBE_TIMEOUT, is_falsely_suspected, lag},
};
use crate::{
    observation::Observation,
    observed_state::{Instance, Picture},
    trace_event::{Fact, Started},
    transfer::{Transfer, TransferKind},
};

/// A state that an instance handed over or checkpointed.
#[derive(Debug)]
struct State {
    number: u64,
    at: Timestamp,
    /// The process that wrote the state.
    by: BootId,
    /// When the writing instance started.
    began: Timestamp,
    /// The process and time at which an instance consumed the state by becoming ready.
    used: Option<(BootId, Timestamp)>,
    /// Whether a start may skip this state, for example because its loss was reported.
    is_lost: bool,
    is_unstored: bool,
    /// The clock value of the spec that handed the state over. Only a stop or start raises that value.
    life: Option<u64>,
    export: Export,
}

/// What a process has done with the state of its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Export {
    Pending,
    /// The process has asked the backend to store the state.
    Sent,
    /// The process has released the child instead.
    Skipped,
}

/// The state history of one child.
#[derive(Debug, Default)]
struct StateHistory {
    states: Vec<State>,
    /// The state that the next instance must inherit, with its time and writer.
    owed: Option<(u64, Timestamp, BootId)>,
    /// When a stop of the child was last requested or answered.
    terminated: Option<Timestamp>,
    /// The last state that was handed over after that stop, and the clock value of its spec. Only a stop or start raises that value.
    after_stop: Option<(u64, u64)>,
    /// The state that each current instance inherited.
    given: Vec<(Instance, u64)>,
    /// Whether the child calls `keep`. Its state then stays available after use.
    has_checkpoints: bool,
    /// Whether the child has changed its alarm, which is an entry of its history like a checkpoint (R35).
    has_alarm: bool,
    /// Whether a list has pruned the child.
    is_pruned: bool,
    /// When an operator last sent each new state. The write may fail.
    replacements: BTreeMap<u64, Timestamp>,
}

impl StateHistory {
    /// Returns whether `state` was written after a stop, by an earlier life than that of `started`.
    fn has_missed_stop(&self, state: u64, started: &Started) -> bool {
        let Some(((number, life), (stamp, _))) = self.after_stop.zip(started.record) else {
            return false;
        };
        number == state && life < stamp.version.hlc
    }

    /// Records a `HandoverLost` event. The event names no state, so it covers the latest state, the
    /// reporter's own latest state and those that it could not store, and all consumed states.
    fn lose(&mut self, reporter: Option<BootId>) {
        self.owed = None;
        self.states.iter_mut().for_each(|state| {
            state.is_lost |=
                state.used.is_some() || (state.is_unstored && Some(state.by) == reporter);
        });
        if let Some(last) = self.states.last_mut() {
            last.is_lost = true;
        }
        if let Some(own) = self.states.iter_mut().rfind(|state| Some(state.by) == reporter) {
            own.is_lost = true;
        }
    }
}

#[derive(Debug)]
pub(super) struct HandedOver {
    ledger: Ledger,
    knowledge: Knowledge,
    delivered: DeliveredStates,
    view_settle: Duration,
    histories: BTreeMap<ChildId, StateHistory>,
}

impl HandedOver {
    pub(super) fn new(knowledge: Knowledge) -> Self {
        Self {
            ledger: Ledger::default(),
            knowledge,
            delivered: DeliveredStates::default(),
            view_settle: Duration::MAX,
            histories: BTreeMap::new(),
        }
    }

    /// Sets the longest time that members wait for their views to agree.
    pub(super) fn with_view_settle(self, view_settle: Duration) -> Self {
        Self { view_settle, ..self }
    }

    fn on_start(
        &mut self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let mut history = self.histories.remove(&started.child).unwrap_or_default();
        let result = self
            .check_latest(now, started, &history, picture)
            .and_then(|()| self.check_unused(now, started, &history, picture));
        history.owed = None;
        if let Some(number) = started.inherited {
            history.given.push((Instance::new(now, started), number));
            // An operator's state may be a checkpoint, and so are then the states that follow it.
            history.has_checkpoints |= history.replacements.contains_key(&number);
        }
        self.histories.insert(started.child.clone(), history);
        result
    }

    /// Returns the reasons why any start may miss an entry that was `written` at that time.
    fn allowances(
        &self,
        now: Timestamp,
        started: &Started,
        written: Timestamp,
        may_be_hidden: bool,
        picture: &Picture,
    ) -> Allowances {
        let is_race = is_race(now, started, picture, &self.knowledge, self.view_settle);
        // Without a fault, an entry that has not arrived shows a bug too.
        let has_fault = !self.knowledge.is_connected_since(written, picture);

        Allowance::StateAfterFault.when(may_be_hidden && has_fault)
            | Allowance::StateInFlight.when(is_race)
    }

    /// Returns whether the backend can have kept the state `number` from a start.
    fn may_hide_state(&self, started: &Started, history: &StateHistory, number: u64) -> bool {
        let Some(state) = history.states.iter().rfind(|it| it.number == number) else {
            return true;
        };

        // The writer may have missed the end of its life, and no start uses such an entry (R9).
        if state.life != started.record.map(|(stamp, _)| stamp.version.hlc) {
            return true;
        }

        let newest = self.delivered.newest_first(started.boot, &started.child).next();
        let has_arrived = newest.is_some_and(|entry| entry.state >= Some(number));

        !has_arrived && state.export != Export::Skipped
    }

    /// Returns whether the starter's newest entry is the empty one with which `consumer` has marked a state as `used`.
    fn has_mark(&self, started: &Started, consumer: BootId, used: Timestamp) -> bool {
        let newest = self.delivered.newest_first(started.boot, &started.child).next();
        let mark = newest.filter(|entry| entry.state.is_none()).and_then(|entry| entry.write);

        mark.is_some_and(|write| write.by == consumer && write.at >= used)
    }

    /// Checks that an instance inherits the latest state that is not lost.
    fn check_latest(
        &self,
        now: Timestamp,
        started: &Started,
        history: &StateHistory,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Started { host, boot, child, inherited, .. } = started;
        let decided = now.earlier_by(started.decided);
        let is_restart = picture.is_restart(child, *boot);
        let is_of_duplicate = |it: &State| is_restart && it.by != *boot && decided < it.began;
        let required = if inherited.is_some() {
            let states = history.states.iter().filter(|it| !it.is_lost && !is_of_duplicate(it));
            states.map(|it| (it.number, it.at, it.by)).max()
        } else {
            history.owed
        };
        let Some((latest, at, by)) = required else { return Ok(()) };

        let is_in_flight = (is_restart || may_be_under_way(now, started, picture))
            && !self.knowledge.must_know(*boot, by, at, now, picture);
        let replaced = inherited.and_then(|it| history.replacements.get(&it));
        let may_be_hidden = self.may_hide_state(started, history, latest);

        let allowances = self.allowances(now, started, at, may_be_hidden, picture)
            | Allowance::StateInFlight.when(is_in_flight)
            | Allowance::DeclaredFailed.when(is_falsely_suspected(*boot, by, decided, picture))
            | Allowance::MissedStop.when(history.has_missed_stop(latest, started))
            | Allowance::ReplacedState.when(replaced >= Some(&at));
        if self.ledger.accepts(*inherited >= Some(latest), allowances) {
            return Ok(());
        }
        let what = match inherited {
            Some(number) => format!("inherited state {number}, but {latest} is newer"),
            None => format!("started the child without state {latest}"),
        };
        self.broken(Some(child), format_args!("{host} {what}"))
    }

    /// Checks that the inherited state exists, and that no earlier instance has consumed it.
    fn check_unused(
        &self,
        now: Timestamp,
        started: &Started,
        history: &StateHistory,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Started { host, boot, child, .. } = started;
        let Some(number) = started.inherited.filter(|it| !history.replacements.contains_key(it))
        else {
            return Ok(());
        };
        let Some(state) = history.states.iter().find(|it| it.number == number) else {
            let what = format_args!("{host} inherited state {number}, which was never written");
            return self.broken(Some(child), what);
        };
        let Some((by, used)) = state.used.filter(|_| !history.has_checkpoints) else {
            return Ok(());
        };

        // The consumer marks the state as used, and the starter may miss that mark.
        let decided = now.earlier_by(started.decided);
        let is_suspected = |it: &Instance| is_falsely_suspected(*boot, it.boot, decided, picture);
        let is_in_flight = may_be_under_way(now, started, picture)
            && !self.knowledge.must_know(*boot, by, used, now, picture);
        let may_be_hidden = !self.has_mark(started, by, used);

        let allowances = self.allowances(now, started, used, may_be_hidden, picture)
            | Allowance::StateInFlight.when(is_in_flight)
            | Allowance::DeclaredFailed.when(picture.of(child).iter().any(is_suspected))
            | Allowance::UnmarkedState
                .when(state.is_lost && is_cut_short(started, state.used, picture));
        if self.ledger.accepts(false, allowances) {
            return Ok(());
        }
        let what = format_args!("{host} inherited state {number}, which was used at {used:?}");
        self.broken(Some(child), what)
    }

    /// Iterates over the states that the process of `transfer` has produced for its child, newest first.
    fn states_of(&mut self, transfer: &Transfer) -> impl Iterator<Item = &mut State> {
        let history = self.histories.get_mut(&transfer.child);
        let states = history.into_iter().flat_map(|history| &mut history.states);

        states.rev().filter(|state| state.by == transfer.process)
    }

    /// Records a stop request. A child that is started again afterwards has no state.
    fn on_termination(&mut self, now: Timestamp, child: ChildId) {
        let history = self.histories.entry(child).or_default();
        history.owed = None;
        history.terminated = Some(now);
        history.after_stop = None;
        // A pruned child keeps only what has been stored (R34).
        history.states.iter_mut().for_each(|it| it.is_lost |= it.is_unstored);
    }

    fn on_end(
        &mut self,
        now: Timestamp,
        child: &ChildId,
        ended: &Instance,
        state: Option<u64>,
        picture: &Picture,
    ) {
        let history = self.histories.entry(child.clone()).or_default();
        history.given.retain(|(one, _)| one.boot != ended.boot || one.run != ended.run);
        history.owed = None;
        let told = ended.stopping.unwrap_or_default();
        // The state of an idle child is stored as a checkpoint (R32).
        history.has_checkpoints |= told == "idle";
        // The state of a superseded instance goes to the survivor, not to a new instance (S20).
        let is_absorbed = told == "superseded" || (told == "moving" && ended.plan.start_first);
        // If the child uses checkpoints or alarms, a new instance may inherit that state too, but need not.
        let may_be_entry =
            history.has_checkpoints || history.has_alarm || !history.replacements.is_empty();
        let kept_back = (is_absorbed && !may_be_entry)
            || told == "ownership lost"
            || (told == "terminated" && !history.is_pruned);
        let Some(number) = state.filter(|_| !kept_back) else { return };
        let by = ended.boot;
        let began = ended.since;
        // The member may already know that the child is stopped, and then writes no state.
        // A state that is too large exists only in its member's memory (R30).
        let is_unstored = ended.plan.huge;
        let is_lost = is_absorbed
            || told == "terminated"
            || history.terminated.is_some_and(|at| !self.knowledge.is_detected(at, now, picture));
        let life = ended.stamp.map(|it| it.version.hlc);
        history.states.push(State {
            number,
            at: now,
            by,
            began,
            used: None,
            is_lost,
            is_unstored,
            life,
            export: Export::Pending,
        });
        if history.terminated.is_some() && !is_lost {
            history.after_stop = life.map(|life| (number, life));
        }
        // A temporary child ends with its member (R5). A later child with the same id is unrelated.
        let outlives = ended.plan.restart != Restart::Temporary;
        let goes_on = matches!(told, "moving" | "replaced" | "restarted" | "idle" | "paused")
            || (outlives && matches!(told, "supervisor stopped" | "draining"));
        if goes_on && !is_lost {
            history.owed = Some((number, now, ended.boot));
        }
    }
}

/// Returns whether a start may have read its state earlier, because it is a duplicate or its process is slow.
fn may_be_under_way(now: Timestamp, started: &Started, picture: &Picture) -> bool {
    !picture.of(&started.child).is_empty() || !lag(started.boot, now, picture).is_zero()
}

/// Returns whether the starter and the previous holder may both have considered themselves the
/// owner (R6). That requires a very recent previous start, and a recent join or a cordon change
/// that `view_settle` is too short to cover.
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

/// Returns whether the instance that consumed a state shut down while the network was slow.
fn is_cut_short(started: &Started, used: Option<(BootId, Timestamp)>, picture: &Picture) -> bool {
    picture.delay > PROBE_TIMEOUT
        && picture.last.get(&started.child).is_some_and(|last| {
            last.ready == used.map(|(_, at)| at) && last.stopping == Some("supervisor stopped")
        })
}

impl Counted for HandedOver {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn on_transfer(&mut self, now: Timestamp, transfer: &Transfer, _: &Picture) {
        self.delivered.on_transfer(now, transfer);

        match transfer.kind {
            TransferKind::StateSent(entry) => {
                let mut states = self.states_of(transfer);
                if let Some(state) = states.find(|it| Some(it.number) == entry.state) {
                    state.export = Export::Sent;
                }
            }
            TransferKind::ReportSent { is_release: true, .. } => {
                let latest = self.states_of(transfer).next();
                if let Some(state) = latest.filter(|it| it.export == Export::Pending) {
                    state.export = Export::Skipped;
                }
            }
            _ => {}
        }
    }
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
        if let Observation::Pruning(child) = observation {
            self.histories.entry(child.clone()).or_default().is_pruned = true;
        }
        if let Observation::AlarmRequested { child, .. } = observation {
            self.histories.entry(child.clone()).or_default().has_alarm = true;
        }
        // A revived child continues from its saved state, which S29 checks.
        if let Observation::Restoring { child, revived: Some(_), .. } = observation {
            let history = self.histories.entry(child.clone()).or_default();
            history.owed = None;
            history.states.iter_mut().for_each(|it| {
                it.is_lost = true;
                it.used = None;
            });
        }
        // S30 decides when a start must inherit the new state.
        if let Observation::Replacing { child, state } = observation {
            self.histories.entry(child.clone()).or_default().replacements.insert(*state, now);
        }
        if let Observation::CheckpointRequested(it) = observation {
            let history = self.histories.entry(it.child.clone()).or_default();
            history.has_checkpoints = true;
            // A start may inherit the checkpoint. S22 decides when it must.
            let number = it.state;
            let by = it.boot;
            history.states.push(State {
                number,
                at: now,
                by,
                began: now,
                used: None,
                is_lost: true,
                is_unstored: false,
                life: None,
                export: Export::Pending,
            });
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        self.delivered.on_fact(fact, picture);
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
                let Some(history) = self.histories.get_mut(child) else { return Ok(()) };
                let mut given = history.given.iter();
                let given = given.find(|(one, _)| one.host == *host && one.run == *run);
                let number = given.map(|(_, number)| *number);
                let mut states = history.states.iter_mut();
                if let Some(state) = states.find(|state| Some(state.number) == number) {
                    state.used = given.map(|(one, _)| (one.boot, now));
                    // Only this run has the state now, and only checkpoints survive its crash.
                    state.is_lost |= state.is_unstored;
                }
            }
            Fact::HandoverLost { host, child } => {
                if let Some(history) = self.histories.get_mut(child) {
                    history.lose(picture.hosts.get(host).map(|host| host.boot));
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
    use super::{super::fixture::*, *};

    fn world() -> World<HandedOver> {
        let mut world = World::of(HandedOver::new(knowledge(1, 5)), &["a", "b"]);
        world.at(10);
        world.starts("a", 1).unwrap();
        world
    }

    /// Stops the instance for a move and hands over `state`.
    fn hands_over(world: &mut World<HandedOver>, host: &str, run: u64, state: u64) {
        world.stops(host, run).unwrap();
        let host = name(host);
        let child = child();
        let run = pogo_core::id::RunId::new(run);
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
    fn successor_without_the_state_is_a_violation() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        assert!(begins(&mut world, "b", 1, None).is_err());
        let mut world = self::world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
    }

    /// A slow member is declared failed while it stops its children.
    #[test]
    fn successor_needs_no_state_from_a_slow_member_that_it_declared_failed() {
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
        assert!(
            begins(&mut world, "b", 1, None).is_err(),
            "the slow member was not declared failed"
        );
        let mut world = self::world();
        hands_over(&mut world, "a", 1, 7);
        world.loses("b", "a");
        assert!(begins(&mut world, "b", 1, None).is_err(), "the member was not slow");
    }

    #[test]
    fn restart_in_place_may_keep_its_state_only_against_a_concurrent_instance() {
        for (decided, holds) in [(25, true), (15, false)] {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            begins(&mut world, "b", 1, Some(7)).unwrap();
            world.at(20);
            begins(&mut world, "a", 2, None).unwrap();
            hands_over(&mut world, "a", 2, 8);
            world.at(40);
            world.exits("b", 1).unwrap();
            let inherited = Some(7);
            let decided = Duration::from_secs(decided);
            let again = Started { inherited, decided, ..World::<HandedOver>::start_of("b", 2) };
            assert_eq!(world.see(&Fact::Started(again)).is_ok(), holds);
        }
    }

    #[test]
    fn no_state_is_required_after_a_reported_loss_or_a_stop() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        world.see(&Fact::HandoverLost { host: name("a"), child: child() }).unwrap();
        begins(&mut world, "b", 1, None).unwrap();
        hands_over(&mut world, "b", 1, 8);
        world.asks(None).unwrap();
        begins(&mut world, "a", 2, None).unwrap();
    }

    #[test]
    fn state_that_was_never_handed_over_is_a_violation() {
        let mut world = world();
        world.exits("a", 1).unwrap();
        assert!(begins(&mut world, "b", 1, Some(9)).is_err());
    }

    #[test]
    fn attempted_replacement_excuses_only_the_start_that_inherits_it() {
        for (inherited, holds) in
            [(None, false), (Some(7), false), (Some(8), true), (Some(9), true)]
        {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            begins(&mut world, "b", 1, Some(7)).unwrap();
            hands_over(&mut world, "b", 1, 9);
            world.observe(&Observation::Replacing { child: child(), state: 8 }).unwrap();
            assert_eq!(begins(&mut world, "a", 2, inherited).is_ok(), holds, "{inherited:?}");
        }
    }

    #[test]
    fn older_state_after_a_newer_one_is_a_violation() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
        hands_over(&mut world, "b", 1, 8);
        assert!(begins(&mut world, "a", 2, Some(7)).is_err());
    }

    /// For example, the newer state is too large for the backend.
    #[test]
    fn unused_state_is_given_again_if_the_loss_of_a_newer_one_was_reported() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        begins(&mut world, "b", 1, Some(7)).unwrap();
        hands_over(&mut world, "b", 1, 8);
        world.see(&Fact::HandoverLost { host: name("b"), child: child() }).unwrap();
        begins(&mut world, "b", 2, Some(7)).unwrap();
    }

    #[test]
    fn concurrent_handovers_need_a_loss_report_for_each_newer_state() {
        for (reporters, holds) in [(["b", "c"], true), (["c", "c"], false)] {
            let law = HandedOver::new(knowledge(1, 5));
            let mut world = World::of(law, &["a", "b", "c", "d"]);
            world.at(10);
            for host in ["a", "b", "c"] {
                world.starts(host, 1).unwrap();
            }
            for (host, state) in [("a", 7), ("b", 8), ("c", 9)] {
                hands_over(&mut world, host, 1, state);
            }
            for reporter in reporters {
                world.see(&Fact::HandoverLost { host: name(reporter), child: child() }).unwrap();
            }
            assert_eq!(begins(&mut world, "d", 1, Some(7)).is_ok(), holds);
        }
    }

    #[test]
    fn instance_that_lost_ownership_hands_nothing_over() {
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
        assert!(begins(&mut world, "a", 2, Some(8)).is_err(), "the state was never handed over");
    }

    #[test]
    fn consumed_state_must_not_be_inherited_again() {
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
    fn fault_excuses_the_loss_of_earlier_handovers() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        world.crashes("a");
        begins(&mut world, "b", 1, None).unwrap();
    }

    #[test]
    fn fault_does_not_excuse_the_loss_of_a_state_that_has_reached_the_starter() {
        for (receiver, holds) in [("a", true), ("b", false)] {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            world.replicates("a", receiver, 1, Some(7));
            world.publishes("a", "released");
            world.crashes("a");

            assert_eq!(begins(&mut world, "b", 1, None).is_ok(), holds, "{receiver}");
        }
    }

    #[test]
    fn fault_excuses_a_delivered_state_that_the_backend_has_lost_or_replaced() {
        let losses: [fn(&mut World<HandedOver>); 3] = [
            |world| world.transfers("b", TransferKind::StateRead(None)),
            |world| world.see(&Fact::SnapshotBegan { host: name("b") }).unwrap(),
            |world| world.replicates("c", "b", 2, None),
        ];

        for lose in losses {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            world.replicates("a", "b", 1, Some(7));
            world.crashes("a");
            lose(&mut world);

            begins(&mut world, "b", 1, None).unwrap();
        }
    }

    #[test]
    fn fault_does_not_excuse_a_release_without_a_write() {
        let mut world = world();
        hands_over(&mut world, "a", 1, 7);
        world.publishes("a", "released");
        world.crashes("a");

        assert!(begins(&mut world, "b", 1, None).is_err());
    }

    #[test]
    fn fault_excuses_a_second_use_only_until_the_mark_has_arrived() {
        for (receiver, holds) in [("b", true), ("a", false)] {
            let mut world = world();
            hands_over(&mut world, "a", 1, 7);
            begins(&mut world, "b", 1, Some(7)).unwrap();
            world.readies("b", 1).unwrap();
            world.replicates("b", receiver, 2, None);
            world.crashes("b");

            assert_eq!(begins(&mut world, "a", 2, Some(7)).is_ok(), holds, "{receiver}");
        }
    }

    #[test]
    fn start_must_inherit_the_state_of_a_duplicate_once_it_can_be_known() {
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
    fn start_may_miss_a_short_remote_run_during_a_cordon_change_with_zero_view_settle() {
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
    fn slow_member_may_reuse_consumed_state_within_its_lag() {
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
        let host = name(host);
        let run = pogo_core::id::RunId::new(1);
        world.see(&Fact::StopAsked { host: host.clone(), child: child(), run, reason }).unwrap();
        let how = "ended normally".to_owned();
        world.see(&Fact::Exited { host, child: child(), run, how, exported: Some(state) }).unwrap();
    }

    #[test]
    fn state_of_a_superseded_instance_must_not_be_inherited() {
        for (given, holds) in [(7, true), (8, false)] {
            let mut world = world();
            world.starts("b", 1).unwrap();
            ends_as(&mut world, "a", "supervisor stopped", 7);
            ends_as(&mut world, "b", "superseded", 8);
            assert_eq!(begins(&mut world, "b", 2, Some(given)).is_ok(), holds, "given {given}");
        }
    }

    #[test]
    fn state_of_a_temporary_child_is_required_only_for_its_replacement() {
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
    fn termination_counts_from_its_response() {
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
