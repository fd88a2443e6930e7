//! Acts as the runs of the local shards. A shard has no task and no state (R45).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind, RunId},
    node::{
        ExitReason, Input, Output, RunEnd, StartChild, StopReason,
        failures::rollout::condition::LARGE_STATE_REASON,
    },
    shard::ShardArgs,
    spec::{ChildSpec, Shutdown},
    time::Timestamp,
};

use super::{
    Effect, Host, Timer,
    runs::HANDLER_GRACE,
    slot::{Operation, Phase},
    trials::SUSPICION,
};

/// How long a stopping shard waits for its entities before it marks their rows.
const STRAGGLER_DELAY: Duration = Duration::from_millis(100);
/// When a stopping shard exits even if the marks are not stored.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// A mark is short and renewed, so that it delays the successor little if it cannot be cleared.
const HOLD: Duration = Duration::from_secs(5);
const HOLD_RENEWAL: Duration = Duration::from_secs(1);

/// The run of one shard.
#[derive(Debug)]
pub(super) struct Shard {
    spec: Arc<ChildSpec>,
    kind: Kind,
    index: u16,
    is_stopping: bool,
    /// Until then, each wake begins a trial.
    pub(super) suspected_until: Timestamp,
    pub(super) entities: BTreeSet<ChildId>,
    /// The entities that hold or await a busy guard, with the numbers of their requests.
    guards: BTreeMap<ChildId, u64>,
    /// The number of the shard's own latest request for a guard.
    guard_request: u64,
    has_guard: bool,
    unhealthy: BTreeMap<ChildId, String>,
}

impl Shard {
    /// Names only one entity, because each change is sent to all members.
    fn health(&self) -> Option<String> {
        let broken = self.unhealthy.iter().find(|(_, reason)| *reason != LARGE_STATE_REASON);
        // A rollout recognizes a mere warning by its exact text.
        let warning = || self.unhealthy.values().next().cloned();
        broken.map(|(id, reason)| format!("{id:?}: {reason}")).or_else(warning)
    }
}

#[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
const fn grace(shutdown: Shutdown) -> Duration {
    match shutdown {
        Shutdown::Grace(time) => time,
        Shutdown::Immediate => Duration::ZERO,
        Shutdown::Unbounded => Duration::MAX,
        _ => Duration::ZERO,
    }
}

impl Host {
    #[expect(clippy::wildcard_enum_match_arm, reason = "a shard has no state, alarm or mailbox")]
    pub(super) fn on_node_output(&mut self, output: Output) {
        match output {
            Output::StartChild(start) => self.start_shard(start),
            Output::StopChild { run, reason, shutdown, .. } => {
                self.stop_shard(run, &reason, shutdown);
            }
            Output::ShardSuspected { run, .. } => {
                if let Some(shard) = self.shards.get_mut(&run) {
                    shard.suspected_until = self.now.mono + SUSPICION;
                }
            }
            Output::BusyGranted { run, number, .. } => self.on_guard_granted(run, number),
            // A slow handler becomes a straggler, so that its neighbours need not wait for it.
            Output::AwaitRequests { child, number, .. } => {
                self.emit(Effect::Node(Input::ChildRequests { child, number, are_open: false }));
            }
            _ => {}
        }
    }

    fn start_shard(&mut self, StartChild { child, run, spec, .. }: StartChild) {
        let parsed = ShardArgs::parse(&spec);
        let known = parsed.and_then(|(name, args)| Some((self.kinds.get_mut(&name)?, name, args)));
        let Some((kind, name, args)) = known else {
            let reason = "it is not a shard of a kind that this member runs".to_owned();
            return self.report_exit(child, run, ExitReason::Unstartable(reason));
        };

        kind.serving.insert(args.shard, run);
        kind.schedule.add_shard(args.of);
        self.longest_grace = self.longest_grace.max(grace(spec.shutdown));
        self.emit(Effect::Serve(Arc::clone(&spec), true));
        self.emit(Effect::Node(Input::ChildReady { child, run, endpoint: None }));

        let shard = Shard {
            spec,
            kind: name,
            index: args.shard,
            is_stopping: false,
            suspected_until: Timestamp::ZERO,
            entities: BTreeSet::new(),
            guards: BTreeMap::new(),
            guard_request: 0,
            has_guard: false,
            unhealthy: BTreeMap::new(),
        };
        self.shards.insert(run, shard);
    }

    fn stop_shard(&mut self, run: RunId, reason: &StopReason, shutdown: Shutdown) {
        let Some(shard) = self.shards.get_mut(&run) else { return };
        shard.is_stopping = true;
        if let Some(kind) = self.kinds.get_mut(&shard.kind) {
            kind.serving.remove(&shard.index);
        }
        self.effects.push_back(Effect::Serve(Arc::clone(&shard.spec), false));

        // If the successor is already running, a mark would come too late.
        let is_replaced = matches!(reason, StopReason::Superseded | StopReason::OwnershipLost);
        let timeout = if is_replaced { Duration::ZERO } else { EXIT_TIMEOUT };
        self.timers.arm_by(Timer::ShardExit(run), self.now.mono + timeout);
        self.timers.arm_by(Timer::Stragglers(run), self.now.mono + STRAGGLER_DELAY);

        let is_urgent = is_replaced || *reason == StopReason::SupervisorStopped;
        let shutdown = if is_urgent || grace(shutdown) > HANDLER_GRACE {
            shutdown
        } else {
            Shutdown::Grace(HANDLER_GRACE)
        };
        for id in self.entities_of(run) {
            self.stop(&id, reason.clone(), shutdown);
        }
        self.exit_if_empty(run);
    }

    fn entities_of(&self, shard: RunId) -> Vec<ChildId> {
        self.shards.get(&shard).into_iter().flat_map(|it| &it.entities).cloned().collect()
    }

    pub(super) fn mark_stragglers(&mut self, shard: RunId) {
        for id in self.entities_of(shard) {
            if let Some(slot) = self.slots.get_mut(&id).filter(|it| it.phase == Phase::Stopping) {
                slot.holds_until.get_or_insert(self.now.mono + HANDLER_GRACE);
                self.renew_hold(&id);
            }
        }
    }

    pub(super) fn renew_hold(&mut self, id: &ChildId) {
        let now = self.now.mono;
        let Some(slot) = self.slots.get(id).filter(|it| it.holds_until > Some(now)) else { return };

        if !slot.operations.iter().any(|it| matches!(it, Operation::Hold(_))) {
            self.submit(id, Operation::Hold(HOLD));
        }
        self.timers.arm(Timer::Hold(id.clone()), now + HOLD_RENEWAL);
    }

    pub(super) fn release_all(&mut self, shard: RunId) {
        for id in self.entities_of(shard) {
            self.release_straggler(&id);
        }
    }

    /// Lets the shard exit without this entity. The member's departure waits for it instead.
    pub(super) fn release_straggler(&mut self, id: &ChildId) {
        if self.stragglers.is_empty() {
            self.emit(Effect::Node(Input::DelayDeparture(Some(self.longest_grace))));
        }
        self.stragglers.insert(id.clone());
        self.leave_shard(id);
    }

    pub(super) fn forget_straggler(&mut self, id: &ChildId) {
        if self.stragglers.remove(id) && self.stragglers.is_empty() {
            self.emit(Effect::Node(Input::DelayDeparture(None)));
        }
    }

    pub(super) fn leave_shard(&mut self, id: &ChildId) {
        self.on_guard_dropped(id);
        self.set_health(id, None);

        let Some(run) = self.slots.get_mut(id).and_then(|it| it.shard_run.take()) else { return };
        if let Some(shard) = self.shards.get_mut(&run) {
            shard.entities.remove(id);
        }
        self.exit_if_empty(run);
    }

    fn exit_if_empty(&mut self, run: RunId) {
        if self.shards.get(&run).is_some_and(|it| it.is_stopping && it.entities.is_empty())
            && let Some(shard) = self.shards.remove(&run)
        {
            self.timers.disarm(Timer::Stragglers(run));
            self.timers.disarm(Timer::ShardExit(run));
            self.report_exit(shard.spec.id.clone(), run, ExitReason::Normal);
        }
    }

    fn report_exit(&mut self, child: ChildId, run: RunId, reason: ExitReason) {
        let end = RunEnd { reason, finished: false, state: None };
        self.emit(Effect::Node(Input::ChildExited { child, run, end }));
    }

    fn shard_of(&mut self, id: &ChildId) -> Option<(RunId, &mut Shard)> {
        let run = self.slots.get(id)?.shard_run?;
        Some((run, self.shards.get_mut(&run)?))
    }

    /// Grants an entity's guard once its shard has one, so that a move repeats no effect.
    pub(super) fn on_guard_request(&mut self, id: &ChildId, number: u64) {
        let Some(slot) = self.slots.get_mut(id).filter(|it| it.phase == Phase::Running) else {
            return;
        };
        slot.has_guard = true;

        let Some((run, shard)) = self.shard_of(id) else { return self.grant_guard(id, number) };
        shard.guards.insert(id.clone(), number);
        if shard.has_guard {
            self.grant_guard(id, number);
        } else if shard.guards.len() == 1 {
            shard.guard_request += 1;
            let child = shard.spec.id.clone();
            let request = Input::ChildBusy { child, run, number: shard.guard_request };
            self.emit(Effect::Node(request));
        }
    }

    fn on_guard_granted(&mut self, run: RunId, number: u64) {
        let Some(shard) = self.shards.get_mut(&run) else { return };
        if shard.guard_request != number || shard.guards.is_empty() {
            return;
        }

        shard.has_guard = true;
        for (id, number) in shard.guards.clone() {
            self.grant_guard(&id, number);
        }
    }

    fn grant_guard(&mut self, id: &ChildId, number: u64) {
        if let Some(run) = self.slots.get(id).map(|it| it.run) {
            self.emit(Effect::Run(Output::BusyGranted { child: id.clone(), run, number }));
        }
    }

    pub(super) fn on_guard_dropped(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get_mut(id).filter(|it| it.has_guard) else { return };
        slot.has_guard = false;

        let Some((run, shard)) = self.shard_of(id) else { return };
        shard.guards.remove(id);
        if shard.guards.is_empty() {
            shard.has_guard = false;
            let child = shard.spec.id.clone();
            self.emit(Effect::Node(Input::ChildIdle { child, run }));
        }
    }

    pub(super) fn set_health(&mut self, id: &ChildId, problem: Option<String>) {
        let Some((run, shard)) = self.shard_of(id) else { return };
        let before = shard.health();
        match problem {
            Some(reason) => shard.unhealthy.insert(id.clone(), reason),
            None => shard.unhealthy.remove(id),
        };

        let unhealthy = shard.health();
        if unhealthy != before {
            let child = shard.spec.id.clone();
            self.emit(Effect::Node(Input::ChildHealth { child, run, unhealthy }));
        }
    }
}
