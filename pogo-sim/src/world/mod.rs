//! The simulation engine: runs real nodes over a simulated backend, in virtual time on one thread.
//!
//! It acts as every node's driver: it executes outputs in order, models backend latency and runs
//! the children. Its behaviour depends only on the plan and keyed randomness (S19). Each observed
//! event becomes a [`Fact`], which the invariants check.

mod aborts;
mod alarms;
mod backend;
mod busy_children;
mod call_network;
mod calls;
mod checkpoints;
mod children;
mod clients;
mod convergence;
mod crash_suspects;
mod driver;
mod duplicate_names;
mod durability;
mod event_delivery;
mod events;
mod fatal_children;
mod fenced_writes;
mod fences;
mod gossip;
mod healing;
mod holds;
mod host;
mod lists;
mod operator;
mod output_hash;
mod phases;
mod plan_execution;
mod proofs;
mod real_children;
mod recovery;
mod replacements;
mod requests;
mod snapshots;
mod stalls;
mod store;
mod supervisor_handles;
mod suspension;
mod triggered_faults;
mod unfit_members;
mod user_events;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    membership::MemberMetadata,
    node::{self, Input},
    record::Stamp,
    time::{Now, Timestamp},
};
use pogo_runtime::ClusterSnapshot;

pub(crate) use self::{
    aborts::{Abort, AbortHook},
    call_network::Net,
    clients::Action,
    real_children::{Application, MakeKinds, Sets},
};
use self::{
    backend::Backend,
    clients::Clients,
    convergence::Missing,
    duplicate_names::Twin,
    events::{Process, SimEvent},
    host::{Host, RunningProcess},
};
use crate::{
    coverage::{Coverage, Watch},
    invariant::{Allowance, Laws, TraceHash, Violation},
    keyed_random::Draws,
    observation::Observation,
    observed_state::Picture,
    oracle::Oracle,
    plan::{
        ChildPlan, Defect, KIND, Op, Options, Plan, TriggeredFault, groups, own_kind,
        roles::role_of,
    },
    promise::Promises,
    queue::Queue,
    store::Strength,
    trace_event::Fact,
};

/// The maximum number of events at one instant before the run counts as livelocked (S17).
const MAX_EVENTS_PER_INSTANT: u32 = 100_000;

/// The number of events between full, non-incremental invariant checks. The interval grows to four
/// events per child if that is larger.
const FULL_CHECK_INTERVAL: u64 = 512;

/// The statistics of one run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// The duration of the run in virtual time.
    pub virtual_time: Duration,
    /// The number of inputs that nodes processed.
    pub inputs: u64,
    /// The number of child instances started.
    pub starts: u64,
    /// The number of starts on a new member while the previous member was still running.
    pub moves: u64,
}

/// The result of running a plan.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// A hash of the whole trace, and of every output and timer deadline of every node.
    pub trace_hash: u64,
    /// The run's statistics.
    pub stats: Stats,
    /// The first invariant violation and its time, if any.
    pub violation: Option<(Timestamp, Violation)>,
    /// The recorded events, except for [`Fact::Handled`].
    pub trace: Vec<(Timestamp, Fact)>,
    /// The member that ran each child after the cluster converged.
    pub running: BTreeMap<ChildId, MemberName>,
    /// The expected state, derived from client requests and replies.
    pub oracle: Oracle,
    /// The coverage states that the run reached.
    pub coverage: Coverage,
}

/// Runs a plan to completion or to its first invariant violation.
pub fn run_plan(plan: &Plan) -> Outcome {
    let mut world = World::new(plan);
    world.run(plan);
    world.into_outcome()
}

/// Like [`run_plan`], but disables one of the [allowances](crate::invariant::allowances). Returns `None` if none has this name.
pub fn run_plan_without(plan: &Plan, allowance: &str) -> Option<Outcome> {
    let allowance = Allowance::ALL.iter().find(|it| it.name() == allowance)?;
    let mut world = World::new(plan);
    world.laws.disable(*allowance);
    world.run(plan);
    Some(world.into_outcome())
}

/// The complete state of one simulation.
#[derive(Debug)]
pub(crate) struct World {
    draws: Draws,
    options: Options,
    delay: Duration,
    now: Timestamp,
    /// The number of events processed at the current instant.
    events_at_instant: u32,
    queue: Queue<SimEvent>,
    /// A reusable buffer for node outputs. It is empty between inputs.
    outputs: Vec<node::Output>,
    backend: Backend,
    sessions: u64,
    hosts: BTreeMap<MemberName, Host>,
    twins: BTreeMap<MemberName, Twin>,
    twins_started: u64,
    /// The children that each member cannot run.
    defects: BTreeMap<(MemberName, ChildId), Defect>,
    /// Whether the plan has such members. If so, moves are always checked.
    has_defects: bool,
    /// The children under steady traffic, with the mean duration of a request.
    traffic: BTreeMap<ChildId, Duration>,
    clients: Clients,
    picture: Picture,
    oracle: Oracle,
    laws: Laws,
    /// The checker of the promises. The test kit has its own.
    promises: Option<Promises>,
    watch: Watch,
    trace: Vec<(Timestamp, Fact)>,
    trace_hash: TraceHash,
    output_hash: output_hash::OutputHash,
    stats: Stats,
    violation: Option<(Timestamp, Violation)>,
    running: BTreeMap<ChildId, MemberName>,
    /// The number of states handed over so far, which is also the latest state's ID.
    exported: u64,
    /// The number of events recorded so far.
    facts: u64,
    /// When a process last ended.
    last_end: Timestamp,
    /// When a child last killed its member while no other had joined.
    killed_unseen: Option<Timestamp>,
    /// The member crashes caused since healing, by child and by whether a peer could observe them.
    kills: BTreeMap<(ChildId, bool), usize>,
    /// When a child last crashed its member without yet exceeding the quarantine limit (R11).
    last_strike: Timestamp,
    /// The processes that are on probation (R11).
    on_probation: BTreeSet<BootId>,
    /// Whether the store has lost data.
    has_lost_data: bool,
    /// The number of members needed for every child to be allowed to run.
    needed: usize,
    /// The current nesting depth of `ReadContact` handling, used to detect livelock.
    contact_depth: u32,
    /// The earliest time at which the cluster may count as converged.
    earliest_convergence: Timestamp,
    /// The largest extra latency injected on any link.
    longest_clog: Duration,
    /// The child that the previous convergence check found missing, if any.
    missing: Option<Missing>,
    /// Whether the harness has begun to heal.
    is_healing: bool,
    /// The real program of the members, if the test kit is in use.
    application: Option<Application>,
    /// The time that all wall clocks have skipped.
    skipped_millis: i64,
    /// The children for which a decision of the operator is scheduled.
    undecided: BTreeSet<(Process, ChildId)>,
    /// The children whose state the operator has tried to replace.
    replaced: BTreeSet<ChildId>,
    idle: suspension::IdleChildren,
    alarms: alarms::Alarms,
    fatal: fatal_children::FatalChildren,
    crashes: crash_suspects::CrashSeries,
    lists: lists::Lists,
    holds: holds::Holds,
    /// The faults that wait for their events, oldest first.
    triggered_faults: Vec<TriggeredFault>,
    /// The latest snapshot that was saved.
    snapshot: Option<Rc<ClusterSnapshot>>,
}

impl World {
    pub(crate) fn new(plan: &Plan) -> Self {
        let options = plan.options.clone();
        let horizon = options.request_timeout + Duration::from_secs(1) + options.spread();
        Self {
            draws: Draws::new(plan.seed),
            delay: options.delay,
            now: Timestamp::ZERO,
            events_at_instant: 0,
            queue: Queue::default(),
            outputs: Vec::new(),
            backend: Backend::new(plan),
            sessions: 0,
            hosts: BTreeMap::new(),
            twins: BTreeMap::new(),
            twins_started: 0,
            defects: BTreeMap::new(),
            has_defects: plan.ops.iter().any(|(_, op)| matches!(op, Op::Unfit { .. })),
            traffic: BTreeMap::new(),
            clients: Clients::default(),
            picture: empty_picture(&options),
            oracle: Oracle::new(options.spread(), horizon)
                .lagging(options.lag())
                .with_default_mode(options.mode),
            laws: invariants_of(&options),
            promises: Some(Promises::new(plan)),
            watch: Watch::new(),
            trace: Vec::new(),
            trace_hash: TraceHash::default(),
            output_hash: output_hash::OutputHash::default(),
            stats: Stats::default(),
            violation: None,
            running: BTreeMap::new(),
            exported: 0,
            facts: 0,
            last_end: Timestamp::ZERO,
            killed_unseen: None,
            kills: BTreeMap::new(),
            on_probation: BTreeSet::new(),
            last_strike: Timestamp::ZERO,
            has_lost_data: false,
            needed: healing::needed(plan),
            contact_depth: 0,
            earliest_convergence: Timestamp::ZERO,
            longest_clog: Duration::ZERO,
            missing: None,
            is_healing: false,
            application: None,
            skipped_millis: 0,
            undecided: BTreeSet::new(),
            replaced: BTreeSet::new(),
            idle: suspension::IdleChildren::default(),
            alarms: alarms::Alarms::default(),
            fatal: fatal_children::FatalChildren::default(),
            crashes: crash_suspects::CrashSeries::default(),
            lists: lists::Lists::new(plan),
            holds: holds::Holds::default(),
            triggered_faults: Vec::new(),
            snapshot: None,
            options,
        }
    }

    fn into_outcome(mut self) -> Outcome {
        for state in self.backend.reached() {
            self.watch.reach(state);
        }
        let virtual_time = self.now.since(Timestamp::ZERO);
        Outcome {
            trace_hash: self.trace_hash(),
            stats: Stats { virtual_time, ..self.stats },
            violation: self.violation,
            trace: self.trace,
            running: self.running,
            oracle: self.oracle,
            coverage: self.watch.into_coverage(self.laws.take_counts()),
        }
    }

    /// Runs all events due by `until`, then advances the clock to that time.
    pub(crate) fn run_until(&mut self, until: Timestamp) {
        // Operations applied since the previous call may have produced backend events.
        self.watch_feeds();
        while self.violation.is_none() {
            let steps_at = self.backend.next_step_at();
            let next = self.queue.next_at().into_iter().chain(steps_at).min();
            let Some(at) = next.filter(|at| *at <= until) else { break };
            self.events_at_instant = if at == self.now { self.events_at_instant + 1 } else { 0 };
            self.now = at;
            if self.events_at_instant > MAX_EVENTS_PER_INSTANT {
                self.report_violation(
                    "S17 time advances",
                    format!("livelock: more than {MAX_EVENTS_PER_INSTANT} events at {at:?}"),
                );
            }
            if steps_at == Some(at) {
                self.backend.step(at);
                self.record_store_partition();
            } else if let Some((_, event)) = self.queue.take_next() {
                self.dispatch(event);
            }
            self.deliver_backend_outputs();
            self.deliver_hold_responses();
            self.watch_feeds();
        }
        if self.violation.is_none() {
            self.now = self.now.max(until);
        }
    }

    fn run_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::Op(op) => self.operate(op),
            SimEvent::Restart(name) => self.restart_crashed(name),
            SimEvent::Join(process) => self.join(&process),
            SimEvent::TwinJoins(process) => self.twin_joins(&process),
            SimEvent::Wake(process) => self.wake(&process),
            SimEvent::Serve(process) => self.serve_handles(&process.host),
            SimEvent::Deliver(process) => self.deliver(&process),
            SimEvent::HubTimeout => self.hub_timeout(),
            SimEvent::Apply(process, session, id, request) => {
                self.apply(process, session, id, &request);
            }
            SimEvent::Answer(process, id, answer) => self.answer(&process, id, answer),
            SimEvent::Child(process, child, run, step) => {
                self.child_step(&process, &child, run, step);
            }
            SimEvent::Check(process, spec) => self.finish_check(&process, spec),
            SimEvent::StartEmpty(process, child) => self.start_empty(&process, &child),
            SimEvent::Write(child, token) => self.record(Fact::Wrote { child, token }),
            SimEvent::Call(process, child, backoff) => self.route_call(process, child, backoff),
            SimEvent::Attempt(via, ask) => self.ask_again(via, ask),
            SimEvent::Request(process, id, request) => {
                self.handle(&process.host, "client", Input::Client(id, request));
            }
            SimEvent::Leave(process, drain) => self.leave(&process, drain),
            SimEvent::Delivery(process, what) => self.handle_backend_output(&process, what),
            SimEvent::Resume(process) => self.resume(&process),
            SimEvent::Fence(process) => self.fence(&process),
            SimEvent::Hold(process, event) => self.on_hold_event(&process, event),
            SimEvent::Proof(watcher, dead, member) => self.on_proof(&watcher, &dead, member),
            SimEvent::Noticed => self.end_temporary_partition(),
            SimEvent::Late(process, event) => self.late(&process, *event),
        }
    }

    /// Checks an event against the invariants, then adds it to the cluster state and the trace.
    fn record(&mut self, fact: Fact) {
        let is_abandoned =
            |host: &MemberName| self.hosts.get(host).is_some_and(|it| it.is_abandoned);
        if self.violation.is_some() || fact.host().is_some_and(is_abandoned) {
            return;
        }
        self.trace_hash.add(self.now, &fact);
        let checked = self.laws.on_fact(self.now, &fact, &self.picture);
        self.count_move(&fact);
        if let Some(application) = &self.application {
            application.net.observe(&fact);
        }
        self.watch.see(self.now, &fact, &self.picture);
        self.picture.apply(self.now, &fact);
        self.facts += 1;
        let every = FULL_CHECK_INTERVAL.max(4 * self.oracle.size());
        let in_full =
            matches!(fact, Fact::Healed | Fact::Phase(_)) || self.facts.is_multiple_of(every);
        let whole = if in_full { self.laws.on_picture(self.now, &self.picture) } else { Ok(()) };
        if !matches!(fact, Fact::Handled { .. }) {
            self.trace.push((self.now, fact));
        }
        if let Err(violation) = checked.and(whole) {
            self.violation = Some((self.now, violation));
        }
    }

    /// Passes an observation to the invariants and to coverage.
    fn observe(&mut self, observation: &Observation) {
        self.watch.observe(observation, &self.picture);
        if let Err(violation) = self.laws.on_observation(self.now, observation, &self.picture) {
            self.violation.get_or_insert((self.now, violation));
        }
    }

    fn count_move(&mut self, fact: &Fact) {
        let Fact::Started(started) = fact else { return };
        let Some(last) = self.picture.last.get(&started.child) else { return };
        let holder = self.picture.hosts.get(&last.host);
        if last.host != started.host && holder.is_some_and(|host| host.boot == last.boot) {
            self.stats.moves += 1;
        }
    }

    fn report_violation(&mut self, law: &'static str, what: String) {
        let violation = Violation { law, child: None, what };
        self.violation.get_or_insert((self.now, violation));
    }

    /// Returns the first available member at or after `via` in name order, wrapping around.
    fn live_from(&self, via: &MemberName) -> Option<MemberName> {
        let takes_part = |name: &&MemberName| {
            let host = self.picture.hosts.get(*name);
            host.is_some_and(|host| host.joined && !host.leaving && host.paused.is_none())
        };
        let names = self.hosts.keys();
        names.clone().filter(|name| *name >= via).chain(names).find(takes_part).cloned()
    }

    fn up(&mut self, host: &MemberName) -> Option<&mut RunningProcess> {
        self.hosts.get_mut(host)?.up.as_mut()
    }

    /// Returns the state of `process` if it is still running.
    fn current(&mut self, process: &Process) -> Option<&mut RunningProcess> {
        let host = self.hosts.get_mut(&process.host)?;
        if host.starts == process.start { host.up.as_mut() } else { None }
    }

    fn process(&self, name: &MemberName) -> Option<(Process, &RunningProcess)> {
        let host = self.hosts.get(name)?;
        Some((host.process(name), host.up.as_ref()?))
    }

    fn clock(&self, name: &MemberName) -> Now {
        self.hosts.get(name).map_or_else(Now::default, |host| {
            let started = host.clock.starting(self.now);
            host.up.as_ref().map_or(started, |up| up.clock).read(self.now)
        })
    }

    /// Returns the metadata that a member advertises.
    fn metadata(&self, name: &MemberName) -> MemberMetadata {
        let real = self.application.as_ref().map(|it| it.metadata.clone());
        let mut metadata = real.unwrap_or_else(host::metadata);
        metadata.kinds.extend(self.options.own_kinds.iter().filter_map(own_kind));
        metadata.set_role(role_of(name));
        if self.options.groups {
            metadata.labels.insert(groups::ZONE.to_owned(), groups::zone_of(name).to_string());
        }
        metadata
    }

    /// Returns the simulation time without skew or drift, as the backend sees it.
    fn true_clock(&self) -> Now {
        Now { mono: self.now, ..Now::default() }
    }

    fn record_at(&self, host: &MemberName, child: &ChildId) -> Option<(Stamp, bool)> {
        let (_, up) = self.process(host)?;
        up.node.inspect().record(child)
    }

    /// Returns the child's behaviour according to the spec that this member has.
    fn plan_at(&self, host: &MemberName, child: &ChildId) -> Option<ChildPlan> {
        let (_, up) = self.process(host)?;
        up.node.inspect().spec(child).map(ChildPlan::of_spec)
    }
}

fn invariants_of(options: &Options) -> Laws {
    if options.profile.is_some() { Laws::assertions(options) } else { Laws::new(options) }
}

fn empty_picture(options: &Options) -> Picture {
    Picture {
        delay: options.feed_delay(options.delay),
        strike_within: options.detection + Duration::from_secs(1),
        patience: options.restarts().patience,
        ..Picture::default()
    }
}

fn boot_id(draws: Draws, host: &MemberName, start: u64) -> BootId {
    let high = u128::from(draws.bits("boot", host.as_str(), start));
    let low = u128::from(draws.bits("boot, low half", host.as_str(), start));
    BootId::from_random(high << 64 | low)
}

fn node_config(options: &Options, metadata: MemberMetadata) -> node::Config {
    let mut config = node::Config::default();
    config.metadata = metadata;
    config.min_members = options.min_members;
    config.start_timeout = options.start_timeout;
    config.handover_timeout = options.handover_timeout;
    config.request_timeout = options.request_timeout;
    config.sync_interval = options.sync_interval;
    config.retention = options.retention;
    config.restart = options.restarts();
    config.max_moves = options.max_moves;
    config.max_starts.extend(KIND.parse().ok().zip(options.max_starts));
    config.paced_kinds.extend(KIND.parse().ok());
    config.await_requests = true;
    config.max_load = options.max_load;
    config.rebalance_delay = options.rebalance_delay;
    config.exclusivity = options.mode;
    config.failover_delay = options.failover_delay;
    config.accept_best_effort_claims = options.strength == Strength::BestEffort;
    config
}
