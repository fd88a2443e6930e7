//! The cluster state reconstructed from trace events, which the invariants inspect.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, MemberName, RequestId, RunId},
    membership::MemberStatus,
    record::Stamp,
    spec::Exclusivity,
    time::Timestamp,
};

use crate::{
    plan::{ChildPlan, Stop},
    trace_event::{Fact, Started},
};

/// A requested change to a child. `None` terminates the child.
type Change = (ChildId, Option<ChildPlan>);

/// The cluster state reconstructed from trace events.
#[derive(Debug, Clone, Default)]
pub struct Picture {
    /// The running processes, by member name.
    pub hosts: BTreeMap<MemberName, Host>,
    /// The instances that have started and not exited, by child, oldest first.
    pub instances: BTreeMap<ChildId, Vec<Instance>>,
    /// The last instance of each child that exited or died with its member.
    pub last: BTreeMap<ChildId, Instance>,
    /// The stop reason of the last instance of a child on a process, if that was asked to stop.
    pub ended: BTreeMap<(ChildId, BootId), Option<&'static str>>,
    /// How long after becoming ready a child can be blamed for its member's crash (R11).
    pub strike_within: Duration,
    /// The number of failures and restarts of each child, including start timeouts.
    pub failures: BTreeMap<ChildId, u32>,
    /// The times of each child's first and last failed start, which includes a start timeout.
    pub late: BTreeMap<ChildId, (Timestamp, Timestamp)>,
    /// The total of all clock jumps since each child's first failed start.
    pub jumped_since_late: BTreeMap<ChildId, Duration>,
    /// How long a child may keep failing before it is quarantined, if limited (R11).
    pub patience: Option<Duration>,
    /// For each child, the processes that crashed, or appeared to, during or just after its start.
    pub strikes: BTreeMap<ChildId, BTreeSet<BootId>>,
    /// Recently started instances whose process may have been declared failed and has not rejoined.
    pub doubtful: BTreeSet<(ChildId, BootId)>,
    /// Whether there is a partition, or any link is blocked, congested or silently dropping data.
    pub divided: bool,
    /// Whether the network is partitioned into groups.
    pub cut: bool,
    /// The blocked links, as (sender, receiver).
    pub unlinked: BTreeSet<(MemberName, MemberName)>,
    /// The links with extra latency, as (sender, receiver).
    pub clogged: BTreeSet<(MemberName, MemberName)>,
    /// The links whose streams silently drop data, with the deadline for reconnecting.
    pub forgotten: BTreeMap<(MemberName, MemberName), Timestamp>,
    /// The maximum delivery delay of backend events, including those in flight.
    pub delay: Duration,
    /// A pending reduction of `delay`: when slower round trips will have finished, and the new
    /// value.
    pub next_delay: Option<(Timestamp, Duration)>,
    /// The members whose cordon has ever changed.
    pub cordoned: BTreeSet<MemberName>,
    /// When a fault last began or ended.
    pub disturbed: Timestamp,
    /// The changes requested by each unanswered client request.
    pub open: BTreeMap<(MemberName, RequestId), Vec<Change>>,
}

/// The observed state of a member's process.
#[derive(Debug, Clone)]
pub struct Host {
    /// The unique ID of the process.
    pub boot: BootId,
    /// Whether the process has a backend session.
    pub joined: bool,
    /// Whether the process has read a snapshot from the backend.
    pub synced: bool,
    /// Whether the process has begun to drain or shut down.
    pub leaving: bool,
    /// The member statuses that the process has received from the backend.
    pub sees: BTreeMap<BootId, MemberStatus>,
    /// The member statuses in a partially read snapshot.
    pub reading: Option<BTreeMap<BootId, MemberStatus>>,
    /// The members in the process's placement view, with the time each was added.
    pub view: BTreeMap<BootId, Timestamp>,
    /// When the current pause began, if the process is paused.
    pub paused: Option<Timestamp>,
    /// When the process last resumed from a pause.
    pub resumed: Option<Timestamp>,
    /// The delay with which the process handles each input.
    pub slow: Duration,
    /// When the processing delay last decreased.
    pub sped_up: Option<Timestamp>,
    /// The processing delay before `sped_up`. It still applies to inputs queued earlier.
    pub was_slow: Duration,
    /// When its monotonic clock last jumped ahead.
    pub jumped: Option<Timestamp>,
}

/// An execution of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The member that runs the instance.
    pub host: MemberName,
    /// The ID of the member's process.
    pub boot: BootId,
    /// The instance's ID on its member.
    pub run: RunId,
    /// The child's simulated behaviour.
    pub plan: ChildPlan,
    /// The child's exclusivity mode.
    pub exclusivity: Exclusivity,
    /// The instance's fencing token, if any.
    pub token: Option<FencingToken>,
    /// The version of the spec record from which the instance started.
    pub stamp: Option<Stamp>,
    /// When the instance became ready.
    pub ready: Option<Timestamp>,
    /// The stop reason, if the instance was asked to stop.
    pub stopping: Option<&'static str>,
    /// When the instance was asked to stop.
    pub told: Option<Timestamp>,
    /// Whether the instance was aborted but has not exited.
    pub stuck: bool,
}

impl Instance {
    /// Returns whether the instance blocks its thread after a stop request. Only ending its process
    /// is certain to stop such an instance.
    pub const fn is_blocked(&self) -> bool {
        self.stuck || (self.stopping.is_some() && matches!(self.plan.stop, Stop::Blocks(_)))
    }

    /// Returns whether the instance is ready and has not been asked to stop.
    pub const fn is_running(&self) -> bool {
        self.ready.is_some() && self.stopping.is_none()
    }
}

impl Picture {
    /// Returns the current instances of a child.
    pub fn of(&self, child: &ChildId) -> &[Instance] {
        self.instances.get(child).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the process `observer` considers `other` an active or draining member.
    pub(crate) fn sees(&self, observer: BootId, other: BootId) -> bool {
        self.hosts.values().any(|host| host.boot == observer && host.sees_member(other))
    }

    /// Returns whether any process is paused or slow, so that responses may be late.
    pub fn has_stalled(&self) -> bool {
        self.hosts.values().any(|host| host.paused.is_some() || !host.slow.is_zero())
    }

    /// Records that a stop was undone (R30). The next start in this process is then a restart in place.
    pub(crate) fn undo_stop(&mut self, child: &ChildId, boot: BootId) {
        if let Some(ended) = self.ended.get_mut(&(child.clone(), boot)) {
            *ended = Some("restarted");
        }
    }

    /// Returns whether starting the child in this process is a local restart: the previous instance
    /// there exited by itself, or was stopped for a restart or replacement.
    pub fn is_restart(&self, child: &ChildId, boot: BootId) -> bool {
        self.ended
            .get(&(child.clone(), boot))
            .is_some_and(|it| matches!(it, None | Some("restarted" | "replaced")))
    }

    /// Returns whether an instance is exempt from lease and quorum deadlines, because its process
    /// is paused or resumed less than `kill` ago. A slow process gets twice its processing delay in
    /// addition: once to issue the stop and once to handle the exit.
    pub fn is_excused(&self, one: &Instance, now: Timestamp, kill: Duration) -> bool {
        let host = self.hosts.get(&one.host).filter(|host| host.boot == one.boot);
        host.is_some_and(|host| {
            let is_behind = host.sped_up.is_some_and(|at| now <= at + host.was_slow + kill);
            let late = if is_behind { host.slow.max(host.was_slow) } else { host.slow } * 2;
            host.paused.is_some()
                || host.resumed.is_some_and(|at| now <= at + kill)
                || (!late.is_zero() && one.told.is_some_and(|at| now <= at + late + kill))
        })
    }

    /// Returns whether a process is paused or slow, or was within the last `lately`.
    pub fn is_stalled(&self, host: &MemberName, now: Timestamp, lately: Duration) -> bool {
        self.hosts.get(host).is_some_and(|host| {
            host.paused.is_some()
                || !host.slow.is_zero()
                || host.resumed.max(host.sped_up).is_some_and(|at| now <= at + lately)
        })
    }

    /// Returns whether a child's failed starts span enough time for quarantine. The number of
    /// attempts is irrelevant, because an outage may separate them. Allows for clock jumps and 1%
    /// drift.
    pub fn has_exceeded_failure_timeout(&self, child: &ChildId) -> bool {
        let Some(timeout) = self.patience else { return false };
        let Some((first, last)) = self.late.get(child) else { return false };
        let jumped = self.jumped_since_late.get(child).copied().unwrap_or_default();
        last.since(*first).mul_f64(1.01) + jumped >= timeout
    }

    /// Returns the children that have more than one instance.
    pub fn doubled(&self) -> impl Iterator<Item = (&ChildId, &[Instance])> {
        self.instances
            .iter()
            .filter(|(_, instances)| instances.len() > 1)
            .map(|(child, instances)| (child, instances.as_slice()))
    }

    /// Updates the state with a trace event.
    pub fn apply(&mut self, now: Timestamp, fact: &Fact) {
        if matches!(fact, Fact::Handled { .. }) {
            return;
        }
        if let Some((_, delay)) = self.next_delay.take_if(|(at, _)| *at <= now) {
            self.delay = delay;
        }
        self.apply_to_cluster(now, fact);
        self.apply_to_network(now, fact);
        self.apply_to_process(now, fact);
        self.apply_to_feed(now, fact);
        self.apply_to_instance(now, fact);
        self.apply_to_requests(fact);
    }

    fn apply_to_requests(&mut self, fact: &Fact) {
        match fact {
            Fact::Asked { host, request, changes, .. } => {
                self.open.insert((host.clone(), *request), changes.clone());
            }
            Fact::Replied { host, request, .. } => {
                self.open.remove(&(host.clone(), *request));
            }
            Fact::Crashed { host, .. } | Fact::Abandoned { host, .. } => {
                self.open.retain(|(asked, _), _| asked != host);
            }
            _ => {}
        }
    }

    fn apply_to_cluster(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::Booted { host, boot } => {
                self.hosts.insert(host.clone(), Host::new(*boot));
            }
            Fact::Joined { host } => self.join(host),
            Fact::Leaving { host, .. } => self.with_host(host, |host| host.leaving = true),
            Fact::Crashed { host, .. } | Fact::Abandoned { host, .. } => {
                self.disturbed = now;
                self.doubt(now, Some(host));
                self.end_host(host);
            }
            Fact::Stopped { host } => {
                // A process that exits with a stuck child looks like a crash to its peers (R7).
                if self.instances.values().flatten().any(|one| one.host == *host && one.stuck) {
                    self.disturbed = now;
                }
                self.end_host(host);
            }
            Fact::Evicted { host } => {
                self.disturbed = now;
                self.doubt(now, Some(host));
                self.with_host(host, |host| host.joined = false);
            }
            Fact::Disturbed(_) | Fact::Twin { .. } | Fact::DataLost { .. } => self.disturbed = now,
            Fact::Delayed(delay) => {
                // Messages in flight keep the delay that applied when they were sent. Further
                // changes must not extend the time for which an earlier, longer delay counts.
                let (until, current) = self.next_delay.unwrap_or((now, self.delay));
                let until = until.max(now + current * 2);
                self.next_delay = (*delay < self.delay).then_some((until, *delay));
                self.delay = self.delay.max(*delay);
                self.disturbed = now;
            }
            Fact::Cordon(member) => _ = self.cordoned.insert(member.clone()),
            _ => {}
        }
    }

    fn apply_to_network(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::Cut(_) => self.cut = true,
            Fact::Unlinked { from, to, .. } => self.unlinked.extend(links(from, to)),
            Fact::Linked { from, to } => {
                self.unlinked.retain(|(a, b)| !(from.contains(a) && to.contains(b)));
            }
            Fact::Forgotten { from, to, until } => {
                for link in links(from, to) {
                    let known = self.forgotten.entry(link).or_default();
                    *known = (*known).max(*until);
                }
            }
            Fact::Noticed => self.forgotten.retain(|_, until| *until > now),
            Fact::Clogged { from, to, by } if by.is_zero() => {
                self.clogged.retain(|(a, b)| !(from.contains(a) && to.contains(b)));
            }
            Fact::Clogged { from, to, .. } => self.clogged.extend(links(from, to)),
            Fact::Healed => {
                self.cut = false;
                self.unlinked.clear();
                self.clogged.clear();
            }
            _ => return,
        }
        self.disturbed = now;
        let is_whole = self.unlinked.is_empty() && self.clogged.is_empty();
        self.divided = self.cut || !is_whole || !self.forgotten.is_empty();
        if self.divided {
            self.doubt(now, None);
        } else {
            self.doubtful.clear();
        }
    }

    fn apply_to_process(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::Paused { host } => {
                self.doubt(now, Some(host));
                self.with_host(host, |host| host.paused = Some(now));
            }
            Fact::Resumed { host } => {
                self.with_host(host, |host| {
                    host.paused = None;
                    host.resumed = Some(now);
                });
            }
            Fact::Slowed { host, by } => {
                self.doubt(now, Some(host));
                self.with_host(host, |host| {
                    if *by < host.slow {
                        host.sped_up = Some(now);
                        host.was_slow = host.slow;
                    }
                    host.slow = *by;
                });
            }
            Fact::Jumped { host, by } => {
                self.with_host(host, |host| host.jumped = Some(now));
                for child in self.late.keys() {
                    *self.jumped_since_late.entry(child.clone()).or_default() += *by;
                }
            }
            Fact::Stepped { .. } => {}
            _ => return,
        }
        self.disturbed = now;
    }

    fn apply_to_feed(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::SnapshotBegan { host } => {
                self.with_host(host, |host| host.reading = Some(BTreeMap::new()));
            }
            Fact::Synced { host } => self.with_host(host, |host| {
                host.synced = true;
                if let Some(read) = host.reading.take() {
                    host.sees = read;
                }
            }),
            Fact::Sees { host, boot, status, .. } => {
                self.with_host(host, |host| host.see(*boot, *status));
            }
            Fact::Views { host, members } => self.with_host(host, |host| {
                let old = std::mem::take(&mut host.view);
                host.view = members
                    .iter()
                    .map(|boot| (*boot, old.get(boot).copied().unwrap_or(now)))
                    .collect();
            }),
            _ => {}
        }
    }

    fn apply_to_instance(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::Started(started) => {
                if self.divided {
                    self.doubtful.insert((started.child.clone(), started.boot));
                }
                self.instances
                    .entry(started.child.clone())
                    .or_default()
                    .push(Instance::new(started));
            }
            Fact::Ready { host, child, run } => {
                self.with_instance(host, child, *run, |instance| instance.ready = Some(now));
            }
            Fact::StopAsked { host, child, run, reason } => {
                if *reason == "restarted" {
                    self.count_restart(now, host, child, *run);
                }
                self.with_instance(host, child, *run, |one| {
                    one.stopping = Some(*reason);
                    one.told = Some(now);
                });
            }
            Fact::Stuck { host, child, run } => {
                self.with_instance(host, child, *run, |one| one.stuck = true);
            }
            Fact::Exited { host, child, run, how, .. } => {
                if is_failure(self.of(child), *run, how) {
                    *self.failures.entry(child.clone()).or_default() += 1;
                    self.record_if_starting(now, host, child, *run);
                }
                self.end_instances(child, |instance| {
                    instance.host == *host && instance.run == *run
                });
            }
            _ => {}
        }
    }

    fn count_restart(&mut self, now: Timestamp, host: &MemberName, child: &ChildId, run: RunId) {
        let is_late = self.record_if_starting(now, host, child, run);
        // A start timeout counts twice, because the instance was failing for the whole wait.
        *self.failures.entry(child.clone()).or_default() += if is_late { 2 } else { 1 };
    }

    /// Records the time of a failure if the run was not ready yet. Returns whether that is so.
    fn record_if_starting(
        &mut self,
        now: Timestamp,
        host: &MemberName,
        child: &ChildId,
        run: RunId,
    ) -> bool {
        let mut all = self.of(child).iter().filter(|one| one.host == *host && one.run == run);
        let is_starting = all.any(|one| one.ready.is_none());

        if is_starting {
            self.late.entry(child.clone()).or_insert((now, now)).1 = now;
        }
        is_starting
    }

    fn with_host(&mut self, name: &MemberName, change: impl FnOnce(&mut Host)) {
        if let Some(host) = self.hosts.get_mut(name) {
            change(host);
        }
    }

    fn with_instance(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        run: RunId,
        change: impl FnOnce(&mut Instance),
    ) {
        let mut instances = self.instances.get_mut(child).into_iter().flatten();
        if let Some(instance) = instances.find(|one| one.host == *host && one.run == run) {
            change(instance);
        }
    }

    fn end_instances(&mut self, child: &ChildId, ends: impl Fn(&Instance) -> bool) {
        let Some(instances) = self.instances.get_mut(child) else { return };
        if let Some(ended) = instances.iter().rev().find(|instance| ends(instance)) {
            self.last.insert(child.clone(), ended.clone());
            self.ended.insert((child.clone(), ended.boot), ended.stopping);
        }
        instances.retain(|instance| !ends(instance));
        if instances.is_empty() {
            self.instances.remove(child);
        }
    }

    fn join(&mut self, name: &MemberName) {
        let Some(host) = self.hosts.get_mut(name) else { return };
        host.joined = true;
        let boot = host.boot;
        if !self.divided {
            self.doubtful.retain(|(_, doubted)| *doubted != boot);
        }
    }

    /// Records the recently started instances of a member that may be declared failed. `None`
    /// selects all members.
    fn doubt(&mut self, now: Timestamp, name: Option<&MemberName>) {
        let young = |one: &&Instance| {
            name.is_none_or(|name| one.host == *name)
                && one.ready.is_none_or(|ready| now <= ready + self.strike_within)
        };
        for (child, instances) in &self.instances {
            let boots = instances.iter().filter(young).map(|one| (child.clone(), one.boot));
            self.doubtful.extend(boots);
        }
    }

    fn end_host(&mut self, name: &MemberName) {
        let Some(host) = self.hosts.remove(name) else { return };
        for (child, _) in self.doubtful.iter().filter(|(_, boot)| *boot == host.boot) {
            self.strikes.entry(child.clone()).or_default().insert(host.boot);
        }
        let children: Vec<ChildId> = self.instances.keys().cloned().collect();
        for child in children {
            self.end_instances(&child, |instance| instance.host == *name);
        }
    }
}

/// Returns whether an exit counts as a failure: an error, a panic or an unrequested abort.
fn is_failure(instances: &[Instance], run: RunId, how: &str) -> bool {
    let told = instances.iter().any(|one| one.run == run && one.stopping.is_some());
    ["failed", "panicked", "cannot be started"].iter().any(|it| how.starts_with(it))
        || (how == "aborted" && !told)
}

fn links<'a>(
    from: &'a BTreeSet<MemberName>,
    to: &'a BTreeSet<MemberName>,
) -> impl Iterator<Item = (MemberName, MemberName)> + 'a {
    from.iter().flat_map(|one| to.iter().map(|other| (one.clone(), other.clone())))
}

impl Host {
    fn new(boot: BootId) -> Self {
        Self {
            boot,
            joined: false,
            synced: false,
            leaving: false,
            sees: BTreeMap::new(),
            reading: None,
            view: BTreeMap::new(),
            paused: None,
            resumed: None,
            sped_up: None,
            was_slow: Duration::ZERO,
            jumped: None,
            slow: Duration::ZERO,
        }
    }

    fn see(&mut self, boot: BootId, status: Option<MemberStatus>) {
        let seen = self.reading.as_mut().unwrap_or(&mut self.sees);
        match status {
            Some(status) => {
                seen.insert(boot, status);
            }
            None => {
                seen.remove(&boot);
            }
        }
    }

    /// Returns whether this process sees the process `boot` as active or draining.
    pub fn sees_member(&self, boot: BootId) -> bool {
        matches!(self.sees.get(&boot), Some(MemberStatus::Active | MemberStatus::Draining))
    }
}

impl Instance {
    /// Creates an instance from its start event.
    pub(crate) fn new(started: &Started) -> Self {
        Self {
            host: started.host.clone(),
            boot: started.boot,
            run: started.run,
            plan: started.plan,
            exclusivity: started.exclusivity,
            token: started.token,
            stamp: started.record.map(|(stamp, _)| stamp),
            ready: None,
            stopping: None,
            told: None,
            stuck: false,
        }
    }
}
