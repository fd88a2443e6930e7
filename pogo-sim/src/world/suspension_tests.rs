//! Seeded random tests of idle and paused children under faults (R32).
//!
//! Each round injects one fault and some lag while children go idle and wake up. The safety invariants
//! apply throughout. Once the fault has healed, every child must be in the state that was last acknowledged.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName, RequestId},
    node::{Input, Request, Status},
};

use super::{World, events::SimEvent};
use crate::{
    observation::{Checkpoint, Observation},
    plan::{BackendKind, Mode, Plan},
    trace_event::Fact,
};

/// The invariants that do not assume that every child runs.
const INVARIANTS: [&str; 12] =
    ["B0", "S1", "S2", "S3", "S6", "S11", "S12", "S13", "S15", "S16", "S17", "S22"];
const CHILDREN: u64 = 6;
/// Children from this index on are paused and resumed by concurrent clients.
const CONTENDED: u64 = 4;
/// The child that never goes idle, so that its state is only ever handed over.
const NEVER_IDLE: u64 = 4;
const STEPS: u64 = 120;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Running,
    Paused,
    Stopped,
}

struct Test {
    world: World,
    name: String,
    counter: u64,
    /// The number of trace events that have been read.
    read: usize,
    /// The acknowledged state of each child. It is absent while the outcome of a request is unknown.
    expected: BTreeMap<ChildId, Expected>,
    pending: BTreeMap<RequestId, (ChildId, Expected)>,
    /// Runs that are going idle. Their state counts as acknowledged once their member lists them as idle.
    going_idle: BTreeMap<(MemberName, ChildId), Checkpoint>,
    idle_states: u64,
}

fn child(index: u64) -> ChildId {
    format!("c{index}").parse().unwrap()
}

fn member(index: u64) -> MemberName {
    format!("m{index}").parse().unwrap()
}

impl Test {
    fn new(backend: BackendKind, mode: Mode, seed: u64) -> Self {
        let source = format!(
            "seed {seed}\n0 boot m0\n0 boot m1\n0 boot m2\n4000 start m0 c0,c1,c2,c3,c4,c5\n"
        );
        let mut plan: Plan = source.parse().unwrap();
        (plan.options.backend, plan.options.mode) = (backend, mode.exclusivity(3));
        (plan.options.detection, plan.options.lease_ttl) =
            (Duration::from_secs(1), Duration::from_secs(3));
        plan.options.max_load = (!seed.is_multiple_of(3)).then(|| "1.25".parse().unwrap());
        let mut world = World::new(&plan);
        world.laws.retain(&INVARIANTS);
        world.begin(&plan);
        let mut test = Self {
            world,
            name: format!("{backend}, {mode}, seed {seed}"),
            counter: 0,
            read: 0,
            expected: (0..CONTENDED).map(|it| (child(it), Expected::Running)).collect(),
            pending: BTreeMap::new(),
            going_idle: BTreeMap::new(),
            idle_states: 0,
        };
        test.advance(8_000);
        (1..CHILDREN).step_by(2).for_each(|it| test.operate(&format!("checkpoint c{it} 500ms")));
        test
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.counter += 1;
        self.world.draws.below("suspension", "", self.counter, bound)
    }

    fn operate(&mut self, op: &str) {
        self.world.operate(op.parse().unwrap());
    }

    /// Sends a request to a random live member.
    fn request(&mut self, request: Request) -> RequestId {
        let via = member(self.below(3));
        let id = RequestId::new(u64::MAX - self.counter);
        if let Some((process, _)) =
            self.world.live_from(&via).and_then(|it| self.world.process(&it))
        {
            let (host, what) = (process.host.clone(), format!("{request:?}"));
            self.world.record(Fact::Asked { host, request: id, what, changes: Vec::new() });
            self.world.dispatch(SimEvent::Request(process, id, request));
        }
        id
    }

    fn status(&self, host: &MemberName, id: &ChildId) -> Option<Status> {
        self.world.seen_by(host, id).map(|it| it.status)
    }

    fn fail(&self, what: &str) -> ! {
        let trace: Vec<_> = self.world.trace.iter().map(|it| format!("{it:?}")).collect();
        panic!("{}\nFAILED {}: {what}", trace.join("\n"), self.name);
    }

    fn advance(&mut self, millis: u64) {
        self.world.run_until(self.world.now + Duration::from_millis(millis));
        while let Some((_, fact)) = self.world.trace.get(self.read).cloned() {
            self.read += 1;
            self.track(fact);
        }
        for ((host, id), checkpoint) in self.going_idle.clone() {
            if checkpoint.state > 0 && self.status(&host, &id) == Some(Status::Idle) {
                self.world.observe(&Observation::CheckpointAcked(checkpoint));
                self.going_idle.remove(&(host, id));
                self.idle_states += 1;
            }
        }
        if let Some((_, violation)) = self.world.broken() {
            self.fail(&format!("{:?}: {violation}", violation.child));
        }
    }

    fn track(&mut self, fact: Fact) {
        match fact {
            Fact::Replied { request, what, .. } if what.contains("(Ok(") => {
                self.expected.extend(self.pending.remove(&request));
            }
            Fact::StopAsked { host, child, run, reason: "idle" } => {
                let Some((_, up)) = self.world.process(&host) else { return };
                let checkpoint = Checkpoint { child: child.clone(), boot: up.boot, run, state: 0 };
                self.going_idle.insert((host, child), checkpoint);
            }
            Fact::Exited { host, child, exported: Some(state), .. } => {
                self.going_idle.entry((host, child)).and_modify(|it| it.state = state);
            }
            Fact::HandoverLost { host, child } => drop(self.going_idle.remove(&(host, child))),
            Fact::Started(started) => self.going_idle.retain(|(_, id), _| *id != started.child),
            Fact::Crashed { host, .. } | Fact::Stopped { host } => {
                self.going_idle.retain(|(it, _), _| *it != host);
            }
            _ => {}
        }
    }

    fn inject_lag(&mut self) {
        let (from, to, by) = (self.below(3), self.below(3), self.below(400));
        self.operate(&match self.world.options.backend {
            BackendKind::Gossip => format!("clog m{from}>m{to} {by}ms"),
            BackendKind::Store => format!("store stale m{to} {by}ms"),
            BackendKind::Hub => format!("delay {}ms", by / 4),
        });
    }

    fn inject_fault(&mut self) {
        let victim = member(self.below(3));
        let op = match self.below(6) {
            0 => format!("crash {victim} silent"),
            1 => format!("crash {victim} noticed"),
            2 => format!("drain {victim} 5000ms"),
            3 => format!("evict {victim}"),
            _ => format!("cut {victim}"),
        };
        self.operate(&op);
    }

    fn heal(&mut self) {
        self.operate("heal");
        (0..3).for_each(|it| self.operate(&format!("boot m{it}")));
    }

    /// Makes a random child go idle, or sends a request for it.
    fn exercise(&mut self) {
        let index = self.below(CHILDREN);
        let id = child(index);
        let request = match self.below(8) {
            0 if index >= CONTENDED => Request::Pause(id),
            1 | 2 if index >= CONTENDED => Request::Resume(id),
            0..5 => Request::Activate { id, spec: None },
            _ if index == NEVER_IDLE => return,
            _ => {
                let Some(instance) = self.world.picture.of(&id).iter().find(|it| it.is_running())
                else {
                    return;
                };
                let (host, run) = (instance.host.clone(), instance.run);
                if self
                    .world
                    .process(&host)
                    .is_none_or(|(_, up)| !up.node.inspect().may_go_idle(&id))
                {
                    return;
                }
                return self.world.handle(
                    &host,
                    "suspends",
                    Input::ChildSuspends { child: id, run },
                );
            }
        };
        self.request(request);
    }

    /// Pauses, resumes or stops a child that has no other client.
    fn change(&mut self, id: ChildId, stops: bool) {
        let (request, next) = match self.expected.remove(&id) {
            _ if stops => {
                // The invariants must know of a stop, so it needs one of the simulator's own clients.
                let via = self.below(3);
                self.operate(&format!("terminate m{via} {id}"));
                self.expected.insert(id, Expected::Stopped);
                return;
            }
            Some(Expected::Running) => (Request::Pause(id.clone()), Expected::Paused),
            _ => (Request::Resume(id.clone()), Expected::Running),
        };
        let request = self.request(request);
        self.pending.insert(request, (id, next));
    }

    fn round(&mut self, is_last: bool) {
        let (fault, change) = (self.below(STEPS / 3), self.below(STEPS));
        let heal = fault + self.below(STEPS);
        self.inject_lag();
        for step in 0..STEPS {
            if step == fault {
                self.inject_fault();
            } else if step == heal {
                self.heal();
            }
            if step == change {
                let id = child(self.below(CONTENDED));
                self.change(id, is_last);
            }
            (0..3).for_each(|_| self.exercise());
            let longest = if self.below(2) == 0 { 10 } else { 250 };
            let millis = self.below(longest);
            self.advance(millis);
        }
        self.converge();
    }

    /// Calls every child until all are in their expected state, and have stayed there for three seconds.
    fn converge(&mut self) {
        self.world.heal_store();
        let (mut stable, mut wrong) = (0, None);
        for _ in 0..40 {
            self.heal();
            self.world.readmit_members();
            for id in (0..CHILDREN).map(child) {
                self.request(Request::Activate { id, spec: None });
            }
            self.advance(1_000);
            wrong = (0..CHILDREN).find_map(|it| self.mismatch(&child(it)));
            stable = if wrong.is_none() { stable + 1 } else { 0 };
            if stable > 3 {
                return self.pending.clear();
            }
        }
        self.fail(&format!("no convergence: {wrong:?}"));
    }

    fn mismatch(&self, id: &ChildId) -> Option<String> {
        let statuses = [0, 1, 2].map(|it| self.status(&member(it), id));
        let instances = self.world.picture.of(id).len();
        let actual = match (&statuses[0], instances) {
            (first, _) if statuses.iter().any(|it| it != first) => None,
            (Some(Status::Running), 1) => Some(Expected::Running),
            (Some(Status::Paused), 0) => Some(Expected::Paused),
            (None, 0) => Some(Expected::Stopped),
            _ => None,
        };
        let expected = self.expected.get(id);
        (actual.is_none() || expected.is_some_and(|it| Some(*it) != actual)).then(|| {
            format!("{id} has {instances} instances and is {statuses:?}, expected {expected:?}")
        })
    }
}

fn run(backend: BackendKind, mode: Mode, seed: u64) {
    let mut test = Test::new(backend, mode, seed);
    (0..3).for_each(|round| test.round(round == 2));
    assert!(test.idle_states > 0, "{}: no child became idle", test.name);
}

#[test]
fn idle_and_paused_children_keep_their_guarantees_under_faults() {
    let seeds = pogo_test_support::by_tier(2, 100);
    for backend in [BackendKind::Hub, BackendKind::Gossip, BackendKind::Store] {
        for mode in Mode::ALL.into_iter().filter(|it| it.is_on(backend)) {
            (0..seeds).for_each(|seed| run(backend, mode, seed));
        }
    }
}
