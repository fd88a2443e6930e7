//! Executes the operations of a plan.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::MemberName,
    node::{Listing, StartMode, Status},
};

use super::{
    World,
    clients::{Action, Attempt},
    events::{Process, SimEvent},
    host::{Host, HostClock, RunningProcess},
};
use crate::{
    plan::{Op, Plan},
    trace_event::Fact,
};

/// The time, beyond failure detection, that members need to reconnect and resynchronize.
const RESYNC_TIME: Duration = Duration::from_secs(2);

/// The interval between connection attempts to unresponsive seed nodes (R12).
const SEED_DIAL_INTERVAL: Duration = Duration::from_secs(10);

/// The message delay above which a member may exit before its leave message arrives.
const SLOW_LEAVE: Duration = Duration::from_millis(500);

impl World {
    /// Creates the plan's hosts and schedules its operations, counting from now.
    pub(crate) fn take_plan(&mut self, plan: &Plan) {
        for (at, op) in &plan.ops {
            if let Op::Boot(name) = op {
                let clock = self.clock_of(name);
                self.hosts.entry(name.clone()).or_insert_with(|| Host::new(name, clock));
            }
            self.queue.add(self.now + *at, SimEvent::Op(op.clone()));
        }
    }

    pub(super) fn clock_of(&self, name: &MemberName) -> HostClock {
        let most = u64::try_from(self.options.clock_skew.as_millis()).unwrap_or(u64::MAX);
        let skew_millis = self.signed_random("skew", name, most) + self.skipped_millis;
        let drift = self.signed_random("drift", name, u64::from(self.options.drift));
        let drift = i32::try_from(drift).unwrap_or(0);
        HostClock { skew_millis, drift, ..HostClock::default() }
    }

    fn signed_random(&self, purpose: &str, name: &MemberName, most: u64) -> i64 {
        let drawn = self.draws.below(purpose, name.as_str(), 0, most.saturating_mul(2) + 1);
        i64::try_from(drawn).unwrap_or(0) - i64::try_from(most).unwrap_or(0)
    }

    pub(crate) fn operate(&mut self, op: Op) {
        match op {
            Op::Boot(member) => self.boot(&member),
            Op::Crash { member, silent } => self.crash(&member, silent),
            Op::Drain { member, deadline } => self.tell_to_leave(&member, Some(deadline)),
            Op::Shutdown(member) => self.tell_to_leave(&member, None),
            Op::Evict(member) => self.evict(&member),
            Op::Cut(groups) => self.cut(groups),
            Op::Heal => self.heal(),
            Op::Delay(delay) => self.delay(delay),
            Op::Fail(child) => self.fail_child(&child),
            Op::Pause { member, lasts } => self.pause(&member, lasts),
            Op::Slow { member, by } => self.slow(&member, by),
            Op::Twin { host, name, stays: false } => self.twin(&host, &name),
            Op::Twin { host, name, stays: true } => self.take_over(&host, name),
            Op::Jump { member, by } => self.jump(&member, by),
            Op::Step { members, millis } => self.step(members, millis),
            Op::CutLinks { from, to } => self.set_link_cut(from, to, true),
            Op::HealLinks { from, to } => self.set_link_cut(from, to, false),
            Op::Refuse { from, to, streams } => self.refuse(from, to, streams),
            Op::Forget { from, to } => self.forget(from, to),
            Op::Clog { from, to, by } => self.clog(from, to, by),
            Op::ReplaceDisk { member, is_empty } => self.backend.replace_disk(&member, is_empty),
            Op::CloneDisk { from, to } => self.backend.clone_disk(&from, &to),
            Op::Store(op) => self.operate_store(&op),
            Op::After(fault) => self.triggered_faults.push(fault),
            Op::Start { via, children, plan } => {
                self.submit(via, Action::Start { children, plan, mode: StartMode::Start });
            }
            Op::Replace { via, child, plan } => {
                let mode = StartMode::StartOrReplace;
                self.submit(via, Action::Start { children: vec![child], plan, mode });
            }
            Op::Update { via, child, plan } => {
                let mode = StartMode::Replace;
                self.submit(via, Action::Start { children: vec![child], plan, mode });
            }
            Op::Checkpoint { child, every } => self.checkpoint_all(child, every),
            Op::Busy { child, every } => self.begin_busy_period(child, every),
            Op::Serve { child, each } => self.begin_traffic(&child, each),
            Op::Idle { child, every } => self.idle_or_call(child, every),
            Op::Alarm { child, every } => self.change_alarms(child, every),
            Op::Fatal { child, after } => self.make_fatal(child, after),
            Op::PauseChild { via, child } => self.submit(via, Action::Pause(child)),
            Op::ResumeChild { via, child } => self.submit(via, Action::Resume(child)),
            Op::Apply { via, revision, children, plan } => {
                self.apply_list(&via, revision, children, plan);
            }
            Op::SetState { via, child } => self.set_state(&via, child),
            Op::SaveSnapshot { via } => self.save_snapshot(&via),
            Op::RestoreSnapshot { via, revive } => self.restore_snapshot(&via, revive),
            Op::Unfit { member, child, defect } => self.defects.extend([((member, child), defect)]),
            Op::Repair { member, child } => self.repair(member, child),
            Op::Terminate { via, child } => self.submit(via, Action::Terminate(child)),
            Op::Restart { via, child } => self.submit(via, Action::Restart(child)),
            Op::Cordon { via, member } => self.submit(via, Action::Cordon(member)),
            Op::ForgetMember { via, member } => self.submit(via, Action::Forget(member)),
            Op::Uncordon { via, member } => self.submit(via, Action::Uncordon(member)),
        }
    }

    pub(crate) fn submit(&mut self, via: MemberName, action: Action) {
        self.ask(via, Attempt { action, tries: 0 });
    }

    pub(super) fn crash(&mut self, name: &MemberName, silent: bool) {
        let clock = self.true_clock();
        self.end_twin(name);
        self.strike_announced(name);
        self.suspect_children(name);
        let Some((process, up)) = self.end_process(name) else { return };
        self.backend.crash(clock, &process, silent);
        if let Some(member) = up.node.inspect().me().filter(|_| !silent) {
            self.prove_death(&process, member);
        }
        self.record(Fact::Crashed { host: name.clone(), silent });
        self.last_end = self.now;
        self.lose_changes();
        self.lose_calls(name);
    }

    /// Counts a member's crash against every child that peers list as starting there. This includes
    /// children that are still waiting for their lock, or whose lock was just denied.
    fn strike_announced(&mut self, name: &MemberName) {
        let Some(boot) = self.picture.hosts.get(name).map(|host| host.boot) else { return };
        let ups = self.hosts.values().filter_map(|host| host.up.as_ref());
        let announced = ups
            .filter(|up| up.node.inspect().members().iter().any(|it| it.id.boot == boot))
            .flat_map(|up| up.node.inspect().children(Listing::Global))
            .filter(|it| it.member.as_ref() == Some(name) && it.status == Status::Starting);
        for child in announced {
            self.picture.strikes.entry(child.id).or_default().insert(boot);
        }
    }

    /// Handles a process's normal exit and drops any remaining session.
    pub(super) fn stopped(&mut self, name: &MemberName) {
        let clock = self.true_clock();
        let Some((process, up)) = self.end_process(name) else { return };
        self.backend.stop(clock, &process, up.session);
        if let Some((mut real, application)) = up.real.zip(self.application.as_ref()) {
            application.net.close_after(name, real.stop_listening());
        }
        self.record(Fact::Stopped { host: name.clone() });
        self.last_end = self.now;
        self.lose_changes();
        self.lose_calls(name);
    }

    fn end_process(&mut self, name: &MemberName) -> Option<(Process, RunningProcess)> {
        let host = self.hosts.get_mut(name)?;
        Some((host.process(name), host.up.take()?))
    }

    fn tell_to_leave(&mut self, name: &MemberName, drain: Option<Duration>) {
        if let Some((process, _)) = self.process(name) {
            self.dispatch(SimEvent::Leave(process, drain));
        }
    }

    pub(super) fn begin_leaving(&mut self, name: &MemberName, deadline: Option<Duration>) -> bool {
        let Some(host) = self.picture.hosts.get(name) else { return false };
        let begins = host.joined && !host.leaving;
        if begins {
            // If the leave message does not arrive, peers see a crash.
            if self.picture.divided || self.picture.delay > SLOW_LEAVE {
                self.strike_announced(name);
            }
            self.record(Fact::Leaving { host: name.clone(), deadline });
        }
        begins
    }

    fn cut(&mut self, groups: Vec<BTreeSet<MemberName>>) {
        self.backend.cut(self.true_clock(), &groups);
        if self.can_diverge() {
            self.oracle.cut(self.now);
        }
        self.record(Fact::Cut(groups));
    }

    fn set_link_cut(&mut self, from: BTreeSet<MemberName>, to: BTreeSet<MemberName>, cut: bool) {
        if !self.backend.has_links() {
            return;
        }
        self.backend.set_cut(self.now, (&from, &to), cut);
        let how = "cut";
        self.record(if cut { Fact::Unlinked { from, to, how } } else { Fact::Linked { from, to } });
        if !cut {
            self.record_separate_clusters();
        }
        self.update_oracle_partition();
    }

    fn refuse(&mut self, from: BTreeSet<MemberName>, to: BTreeSet<MemberName>, streams: bool) {
        if !self.backend.has_links() {
            return;
        }
        self.backend.refuse(self.now, (&from, &to), streams);
        let how = if streams { "streams are refused" } else { "refused" };
        self.record(Fact::Unlinked { from, to, how });
        self.update_oracle_partition();
    }

    /// Makes the streams between these members drop data. They count as partitioned until they must
    /// have detected that.
    fn forget(&mut self, from: BTreeSet<MemberName>, to: BTreeSet<MemberName>) {
        if !self.backend.has_links() {
            return;
        }
        self.backend.forget((&from, &to));
        self.record_temporary_partition(from, to, self.options.detection);
    }

    /// Treats `host` as partitioned from undiscovered members until they next contact their seeds
    /// (R12).
    pub(super) fn record_undiscovered_peers(&mut self, host: &MemberName, were_apart: bool) {
        let others = self.backend.unknown_to(host, were_apart);
        if !others.is_empty() {
            self.record_temporary_partition([host.clone()].into(), others, SEED_DIAL_INTERVAL);
        }
    }

    /// Allows time for the clusters that formed separately during a partition to discover each
    /// other.
    fn record_separate_clusters(&mut self) {
        let joined = self.picture.hosts.iter().filter(|(_, host)| host.joined);
        for host in joined.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.record_undiscovered_peers(&host, true);
        }
    }

    fn record_temporary_partition(
        &mut self,
        from: BTreeSet<MemberName>,
        to: BTreeSet<MemberName>,
        lasts: Duration,
    ) {
        let until = self.now + lasts + self.options.slack() + RESYNC_TIME;
        self.earliest_convergence = self.earliest_convergence.max(until);
        self.queue.add(until, SimEvent::Noticed);
        self.record(Fact::Forgotten { from, to, until });
        self.update_oracle_partition();
    }

    pub(super) fn end_temporary_partition(&mut self) {
        self.record(Fact::Noticed);
        self.update_oracle_partition();
    }

    fn clog(&mut self, from: BTreeSet<MemberName>, to: BTreeSet<MemberName>, by: Duration) {
        if !self.backend.has_links() {
            return;
        }
        self.backend.clog((&from, &to), by);
        self.longest_clog = self.longest_clog.max(by);
        if by.is_zero() {
            self.record_remaining_congestion();
        }
        self.record(Fact::Clogged { from, to, by });
        self.update_oracle_partition();
    }

    /// Extends a congestion fault until the messages already in flight on those links have arrived.
    fn record_remaining_congestion(&mut self) {
        if !self.picture.clogged.is_empty() {
            let (from, to) = self.picture.clogged.iter().cloned().unzip();
            self.record_temporary_partition(from, to, self.longest_clog);
        }
    }

    fn update_oracle_partition(&mut self) {
        if !self.picture.divided {
            self.oracle.healed(self.now);
        } else if !self.oracle.is_divided() {
            self.oracle.cut(self.now);
        }
    }

    fn evict(&mut self, name: &MemberName) {
        self.backend.evict(self.true_clock(), name);
        self.record(Fact::Disturbed("eviction"));
    }

    pub(super) fn heal(&mut self) {
        if !self.picture.divided {
            return;
        }
        self.record_remaining_congestion();
        self.backend.heal(self.true_clock());
        self.oracle.healed(self.now);
        let is_divided = self.backend.store().is_some_and(|store| store.is_divided());
        // If another fault still isolates a member from the store, only the groups are removed.
        self.record(if is_divided { Fact::Cut(Vec::new()) } else { Fact::Healed });
        // Healing does not repair half-open streams.
        if self.backend.has_links() {
            self.record_separate_clusters();
            self.update_oracle_partition();
        }
    }

    pub(super) fn delay(&mut self, delay: Duration) {
        if self.delay == delay {
            return;
        }
        self.delay = delay;
        self.backend.delay(self.now, delay);
        self.record_feed_delay();
    }
}
