//! The host: a pure state machine beside the node, which runs the entities of sharded kinds (R44 to R47).
//!
//! Towards the node, the host acts as the runs of the shards. Towards the runs of entities, it acts as the node. The rules are in
//! `design/algorithm/shards.md`.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`shards`] | Starts and stops shards, and combines the guards and the health of their entities |
//! | [`admission`], [`eviction`] | Keep the running entities within the limits |
//! | [`loads`] | Reads a row, and starts its run |
//! | [`runs`] | Handles the inputs of a run, its alarm and its exit |
//! | [`commits`] | Writes and confirms rows, in batches |
//! | [`due`], [`work`] | Wake the rows that must run without a request, by their class |
//! | [`outboxes`] | Postpones the senders that are stuck |
//! | [`trials`] | Finds and quarantines an entity that kills its process |

mod admission;
mod commits;
mod due;
mod eviction;
mod lane;
mod loads;
mod messages;
mod outboxes;
pub(crate) mod row;
mod runs;
mod shards;
mod slot;
pub(crate) mod trials;
mod work;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind, RunId},
    random::Rng,
    spec::ChildSpec,
    time::{Deadlines, Now, Timestamp},
};

use self::{
    admission::Admission, due::Schedule, eviction::Candidates, lane::Batches, row::Row,
    shards::Shard, slot::Slot, trials::Trials, work::Work,
};
pub(crate) use self::{
    lane::Lane,
    messages::{Cause, Effect, HostInput, Refusal, Wake},
};
pub use self::{
    outboxes::{OutboxRetry, OutboxStatus},
    row::Workload,
};

const DEFAULT_MAX_RUNNING: usize = 20_000;

/// The ids of the host's runs have this bit. Entities derive unique ids from them, so they must differ from the node's.
const HOSTED: u64 = 1 << 63;

/// Returns whether the host has started `run`.
pub(crate) const fn is_hosted(run: RunId) -> bool {
    run.get() & HOSTED != 0
}

/// The settings of a host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HostConfig {
    pub(crate) max_running: usize,
    /// Whether this member runs every entity that it calls, as if it had a duplicate of each shard. Only tests set this.
    pub(crate) duplicates_shards: bool,
}

impl HostConfig {
    /// The lowest limit that has a place each for a call, a due row and a receiver.
    pub(crate) const MIN_RUNNING: usize = 4;
}

impl Default for HostConfig {
    fn default() -> Self {
        Self { max_running: DEFAULT_MAX_RUNNING, duplicates_shards: false }
    }
}

/// A sharded kind that this member can run.
#[derive(Debug, Default)]
struct HostedKind {
    /// Whether its replies pass the gate (R38).
    is_gated: bool,
    /// The local shards that are not stopping, by their index.
    serving: BTreeMap<u16, RunId>,
    schedule: Schedule,
    /// The spec of all its runs. Its id is that of the first one, and has no meaning.
    spec: Option<Arc<ChildSpec>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// Only causes a [flush](Host::flush), which arms it again if necessary.
    Flush,
    Eviction,
    Alarm(ChildId),
    Review(ChildId),
    Hold(ChildId),
    Restart(ChildId),
    Trial(ChildId),
    Stragglers(RunId),
    ShardExit(RunId),
}

/// The host of one member.
#[derive(Debug)]
pub(crate) struct Host {
    config: HostConfig,
    now: Now,
    rng: Rng,
    last_run: RunId,
    kinds: BTreeMap<Kind, HostedKind>,
    shards: BTreeMap<RunId, Shard>,
    slots: BTreeMap<ChildId, Box<Slot>>,
    /// The entities that are still stopping after their shard has released them.
    stragglers: BTreeSet<ChildId>,
    /// The longest grace period of any shard so far.
    longest_grace: Duration,
    admission: Admission,
    candidates: Candidates,
    trials: Trials,
    loads: Batches<(ChildId, RunId)>,
    writes: Batches<ChildId, (ChildId, Row)>,
    bulk_writes: Batches<ChildId, (ChildId, Row)>,
    confirmations: Batches<ChildId, (ChildId, Row)>,
    /// The kinds in the query for due rows that is in flight.
    scanning: Vec<(Kind, Work)>,
    /// The end of the pause after a failed query.
    next_scan: Timestamp,
    timers: Deadlines<Timer>,
    effects: VecDeque<Effect>,
}

impl Host {
    /// Creates a host for these kinds, each with whether it is gated. Tags are drawn from `seed`, so each process needs its own.
    pub(crate) fn new(
        config: HostConfig,
        kinds: impl IntoIterator<Item = (Kind, bool)>,
        seed: u64,
        now: Now,
    ) -> Self {
        let hosted = |is_gated| HostedKind { is_gated, ..HostedKind::default() };
        Self {
            config,
            now,
            rng: Rng::new(seed),
            last_run: RunId::new(HOSTED),
            kinds: kinds.into_iter().map(|(kind, is_gated)| (kind, hosted(is_gated))).collect(),
            shards: BTreeMap::new(),
            slots: BTreeMap::new(),
            stragglers: BTreeSet::new(),
            longest_grace: Duration::ZERO,
            admission: Admission::default(),
            candidates: Candidates::default(),
            trials: Trials::default(),
            loads: Batches::new(),
            writes: Batches::new(),
            bulk_writes: Batches::new(),
            confirmations: Batches::new(),
            scanning: Vec::new(),
            next_scan: Timestamp::ZERO,
            timers: Deadlines::default(),
            effects: VecDeque::new(),
        }
    }

    /// Processes an input. Call [`flush`](Self::flush) after one or several of them.
    pub(crate) fn handle(&mut self, now: Now, input: HostInput) {
        self.now = now;
        match input {
            HostInput::Timeout => self.fire_timers(),
            HostInput::Wake(wake) => self.on_wake(wake),
            HostInput::Shard(output) => self.on_node_output(output),
            HostInput::Run(input) => self.on_run_input(input),
            HostInput::Workload(id, workload, outbox) => self.on_workload(&id, workload, outbox),
            HostInput::Outbox(id, outbox) => self.on_outbox(&id, outbox),
            HostInput::Watched(id) => self.on_watched(&id),
            HostInput::InUse(id) => self.on_eviction_refused(&id),
            HostInput::Response(Lane::Loads, response) => self.on_loaded(response),
            HostInput::Response(Lane::Due, response) => self.on_scanned(response),
            HostInput::Response(lane, response) => self.on_committed(lane, response),
            HostInput::MemberUp { boot, is_me } => self.trials.on_member_up(boot, is_me),
            HostInput::MemberGone(boot) => self.trials.on_member_gone(boot),
            HostInput::SessionEnded => self.on_session_ended(),
        }
    }

    /// Admits waiting entities, and sends the store requests that have accumulated.
    pub(crate) fn flush(&mut self, now: Now) {
        self.now = now;
        self.wake_due_rows();
        self.admit();

        self.send_loads();
        self.send_commits(Lane::Writes);
        self.send_commits(Lane::BulkWrites);
        self.send_commits(Lane::Confirmations);
        self.send_scans();
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns when [`HostInput::Timeout`] is due. Firing early or late is safe.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    fn fire_timers(&mut self) {
        while let Some(timer) = self.timers.pop_due(self.now.mono) {
            match timer {
                Timer::Flush => {}
                Timer::Eviction => self.candidates.begin_round(),
                Timer::Alarm(id) => self.arm_alarm(&id),
                Timer::Review(id) => self.review(&id),
                Timer::Hold(id) => self.renew_hold(&id),
                Timer::Restart(id) => self.admission.allow_restart(&id),
                Timer::Trial(id) => self.review_trial(&id),
                Timer::Stragglers(shard) => self.mark_stragglers(shard),
                Timer::ShardExit(shard) => self.release_all(shard),
            }
        }
    }

    fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }
}
