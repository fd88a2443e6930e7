//! Tests of the three state machines, each through the view of a single child.

mod model;
mod run_machine;
mod state_machine;
mod stop_machine;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::*;
use crate::{
    id::{BootId, ChildId, FencingToken, Kind, RunId},
    membership::{Capabilities, ClaimOutcome, Guarantee, Put},
    node::{
        Config, ExitReason, Output, RunEnd,
        cluster::{Leaving, Members, Pools, Session, SessionState},
        disruption::Disruptions,
        register::Desired,
        send_queue::{ChildWrite, Purpose, SendQueue},
        takeover::{Liveness, Takeover},
        wire::{SpecRecord, to_json},
    },
    record::Record,
    spec::{Args, ChildSpec, Exclusivity},
    time::{Now, Timestamp, WallTime},
};

const ME: BootId = BootId::from_random(1);
const PEER: BootId = BootId::from_random(2);

/// One child on one member. Effects are collected, and never applied.
#[derive(Clone)]
struct Fixture {
    has_store: bool,
    id: ChildId,
    boot: BootId,
    now: Now,
    config: Config,
    child: Child,
    forks: Forks,
    generators: Generators,
    effects: Vec<Effect>,
}

impl Fixture {
    /// Creates a child that the member `boot` owns, without an instance.
    fn new(boot: BootId) -> Self {
        let now = Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(1_000_000) };
        let id = ChildId::new("x").unwrap();
        let mut generators = Generators::new(1);
        let spec =
            ChildSpec::of_kind(id.clone(), Kind::new("k").unwrap(), Args::from_value(&1.into()));
        let value = SpecRecord::of_a_new_child(Arc::new(spec));
        let record = generators.new_record(now, ME, Some(to_json(&value).unwrap()));
        let mut child = Child::default();
        child.set_desired(Some(Desired::new(record, Some(value), now.mono)));
        child.set_owner(Some(Arc::new(boot)));
        let config = Config { await_requests: false, ..Config::default() };
        Self {
            has_store: true,
            id,
            boot,
            now,
            config,
            child,
            forks: Forks::default(),
            generators,
            effects: Vec::new(),
        }
    }

    fn running() -> (Self, RunId) {
        let mut fixture = Self::new(ME);
        fixture.with(run::prepare);
        let run = fixture.launch();
        (fixture, run)
    }

    /// Launches the prepared instance, and makes it ready.
    fn launch(&mut self) -> RunId {
        self.with(run::launch);
        let run = self.child.local().unwrap().run().unwrap();
        self.with(|view| run::on_ready(view, run, None));
        run
    }

    /// Passes an input to the child. Its effects replace the previous ones.
    fn with<T>(&mut self, input: impl FnOnce(&mut ChildView<'_>) -> T) -> T {
        let mut capabilities = Capabilities::least(Duration::from_secs(1), Duration::ZERO);
        if self.has_store {
            capabilities.compare_and_set = Guarantee::Linearizable;
        }
        let mut members = Members::new(self.boot, Exclusivity::Available);
        members.try_settle(self.now.mono);
        let member = &MemberFacts {
            boot: self.boot,
            now: self.now,
            config: &self.config,
            members: &members,
            pools: &Pools::default(),
            session: &Session {
                capabilities: Some(capabilities),
                state: SessionState::Live,
                ..Session::default()
            },
            liveness: &Liveness::default(),
            quorum_gains: 0,
            takeover: &Takeover::default(),
            leaving: Leaving::No,
            send_queue: &SendQueue::default(),
            disruptions: &Disruptions::default(),
        };
        let Self { id, child, forks, generators, effects, .. } = self;
        effects.clear();
        input(&mut ChildView { id, child, forks, member, generators, effects })
    }

    fn exit(&mut self, run: RunId, reason: ExitReason, state: Option<&'static str>) {
        let end = RunEnd { reason, finished: false, state: state.map(Bytes::from) };
        assert!(self.with(|view| run::on_exited(view, run, end)).is_none());
    }

    fn phase(&self) -> &Phase {
        self.child.phase().unwrap()
    }

    fn has(&self, is_it: impl Fn(&Effect) -> bool) -> bool {
        self.effects.iter().any(is_it)
    }

    /// Returns the outputs of the last input, without events.
    fn outputs(&self) -> Vec<&Output> {
        let outputs = self
            .effects
            .iter()
            .filter_map(|it| if let Effect::Output(it) = it { Some(it) } else { None });
        outputs.filter(|it| !matches!(it, Output::Event(_))).collect()
    }

    /// Returns the first write of the last input whose result the child awaits.
    fn write(&self) -> Option<(Put, ChildWrite)> {
        self.effects.iter().find_map(|effect| {
            let Effect::Write(write) = effect.clone() else { return None };
            let (put, Purpose::Child(_, write)) = write.into_parts(&self.id) else { return None };
            Some((put, write))
        })
    }

    fn receive(&mut self, record: &Record) {
        self.with(|view| {
            responses::on_state_record(view, state::Received::decode(record).unwrap());
        });
    }

    /// Acknowledges a write of the state record.
    fn store(&mut self, (put, write): &(Put, ChildWrite)) {
        self.receive(&put.record);
        self.with(|view| responses::on_written(view, *write, &put.record));
    }
}
