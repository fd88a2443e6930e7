//! The state of a cluster as the facts tell it: what laws look at, and what a test of a law makes
//! by hand.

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
    fact::{Fact, Started},
    plan::{ChildPlan, Stop},
};

/// What a request wants of a child; `None` terminates it.
type Change = (ChildId, Option<ChildPlan>);

/// The state of a cluster as the facts tell it.
#[derive(Debug, Clone, Default)]
pub struct Picture {
    /// The processes that run.
    pub hosts: BTreeMap<MemberName, Host>,
    /// The instances that have started and not exited, by child, oldest first.
    pub instances: BTreeMap<ChildId, Vec<Instance>>,
    /// The last instance of each child that exited or died with its member.
    pub last: BTreeMap<ChildId, Instance>,
    /// How the last instance of a child on a process ended.
    pub ended: BTreeMap<(ChildId, BootId), Ended>,
    /// How long after it became ready a child may be to blame for the crash of its member (R11).
    pub strike_within: Duration,
    /// How often each child failed or was restarted, as it was not ready in time.
    pub failures: BTreeMap<ChildId, u32>,
    /// When each child was first given up as it was not ready in time, and when last.
    pub late: BTreeMap<ChildId, (Timestamp, Timestamp)>,
    /// How far clocks have jumped since the first of those.
    pub jumped_since_late: BTreeMap<ChildId, Duration>,
    /// For how long a child may fail before it is quarantined, where that is limited (R11).
    pub patience: Option<Duration>,
    /// The processes that ended, or may seem to have, while a child started or shortly after (R11).
    pub strikes: BTreeMap<ChildId, BTreeSet<BootId>>,
    /// Young instances of processes that others hold to be dead, until they are back.
    pub doubtful: BTreeSet<(ChildId, BootId)>,
    /// Whether the cluster is divided, or anybody's way to anybody else is cut or clogged, or their
    /// streams carry nothing.
    pub divided: bool,
    /// Whether the division is one into groups.
    pub cut: bool,
    /// The ways on which nothing arrives.
    pub unlinked: BTreeSet<(MemberName, MemberName)>,
    /// The ways on which everything is late.
    pub clogged: BTreeSet<(MemberName, MemberName)>,
    /// Who has streams to whom that carry nothing, and when they must have noticed.
    pub forgotten: BTreeMap<(MemberName, MemberName), Timestamp>,
    /// How long events of the feed take at most, those that are on their way among them.
    pub delay: Duration,
    /// When what was sent at that delay has arrived and is answered, and the shorter one that holds then.
    pub next_delay: Option<(Timestamp, Duration)>,
    /// When the cordon of each member last changed.
    pub cordoned: BTreeMap<MemberName, Timestamp>,
    /// When something last went wrong or ended going wrong.
    pub disturbed: Timestamp,
    /// What the requests change that have no answer yet.
    pub open: BTreeMap<(MemberName, RequestId), Vec<Change>>,
}

/// A process.
#[derive(Debug, Clone)]
pub struct Host {
    /// Its start.
    pub boot: BootId,
    /// Whether it has a session.
    pub joined: bool,
    /// Whether it has read a snapshot.
    pub synced: bool,
    /// Whether it drains or stops, and knows it.
    pub leaving: bool,
    /// What its feed told it of members.
    pub sees: BTreeMap<BootId, MemberStatus>,
    /// The snapshot that its feed is telling.
    pub reading: Option<BTreeMap<BootId, MemberStatus>>,
    /// Its view, each member with the time since when it is there.
    pub view: BTreeMap<BootId, Timestamp>,
    /// When its feed last told it of a member that it had not seen.
    pub gained: Timestamp,
    /// Since when it stands still, if it does.
    pub paused: Option<Timestamp>,
    /// When it last went on after it had stood still.
    pub resumed: Option<Timestamp>,
    /// How much later it handles everything.
    pub slow: Duration,
    /// When it last became faster.
    pub sped_up: Option<Timestamp>,
    /// How slow it was until then. What it had put off by then is still done that late.
    pub was_slow: Duration,
    /// When its monotonic clock last jumped ahead.
    pub jumped: Option<Timestamp>,
}

/// How a process' last instance of a child ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// Why it was told to stop, if it was.
    pub stopping: Option<&'static str>,
    /// Since when its process had the child.
    pub held: Timestamp,
}

/// An execution of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// Where.
    pub host: MemberName,
    /// That member's process start.
    pub boot: BootId,
    /// Its number there.
    pub run: RunId,
    /// How it behaves.
    pub plan: ChildPlan,
    /// How many instances there may be.
    pub exclusivity: Exclusivity,
    /// Its fencing token, where it has one.
    pub token: Option<FencingToken>,
    /// The record that it was started from.
    pub stamp: Option<Stamp>,
    /// When it started.
    pub since: Timestamp,
    /// Since when its process has had the child: from its decision on, restarts in place included.
    pub held: Timestamp,
    /// When it became ready.
    pub ready: Option<Timestamp>,
    /// Why it was told to stop, once it was.
    pub stopping: Option<&'static str>,
    /// When that was.
    pub told: Option<Timestamp>,
    /// Whether it was aborted and does not end.
    pub stuck: bool,
}

impl Instance {
    /// Whether it blocks its thread though it was told to stop: only the end of its process is sure to
    /// end it.
    pub const fn is_blocked(&self) -> bool {
        self.stuck || (self.stopping.is_some() && matches!(self.plan.stop, Stop::Blocks(_)))
    }

    /// Whether it is ready and was not told to stop.
    pub const fn is_running(&self) -> bool {
        self.ready.is_some() && self.stopping.is_none()
    }
}

impl Picture {
    /// The instances of a child.
    pub fn of(&self, child: &ChildId) -> &[Instance] {
        self.instances.get(child).map_or(&[], Vec::as_slice)
    }

    /// Whether somebody stands still or is slow, so that nobody can rely on an answer in time.
    pub fn has_stalled(&self) -> bool {
        self.hosts.values().any(|host| host.paused.is_some() || !host.slow.is_zero())
    }

    /// Whether a start of the child by this process is a restart in place: its last instance there
    /// ended by itself, or was stopped to be started again.
    pub fn is_restart(&self, child: &ChildId, boot: BootId) -> bool {
        self.ended
            .get(&(child.clone(), boot))
            .is_some_and(|it| matches!(it.stopping, None | Some("restarted" | "replaced")))
    }

    /// Whether an instance is excused for what leases and quorums promise: its process stands still, or
    /// went on less than `kill` ago. One that does everything late stands still in between: its end may be
    /// late by twice that, once for the stop and once for what follows from it.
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

    /// Whether a process stands still or is slow, or did so less than `lately` ago.
    pub fn is_stalled(&self, host: &MemberName, now: Timestamp, lately: Duration) -> bool {
        self.hosts.get(host).is_some_and(|host| {
            host.paused.is_some()
                || !host.slow.is_zero()
                || host.resumed.max(host.sped_up).is_some_and(|at| now <= at + lately)
        })
    }

    /// Whether a child was late for so long that it may be quarantined, however seldom it was tried: an
    /// outage may lie between two attempts. A member's clock may be 1 % fast, or jump.
    pub fn has_outlasted_patience(&self, child: &ChildId) -> bool {
        let both = self.late.get(child).zip(self.patience);
        let jumped = self.jumped_since_late.get(child).copied().unwrap_or_default();
        both.is_some_and(|((first, last), patience)| {
            last.since(*first).mul_f64(1.01) + jumped >= patience
        })
    }

    /// The changes that may take effect with a fact: as they are asked for, or, held up, only as they are answered.
    pub(crate) fn changes_by<'a>(&'a self, fact: &'a Fact) -> &'a [Change] {
        match fact {
            Fact::Asked { changes, .. } => changes,
            Fact::Replied { host, request, .. } => {
                self.open.get(&(host.clone(), *request)).map_or(&[], Vec::as_slice)
            }
            _ => &[],
        }
    }

    /// The children that have more than one instance.
    pub fn doubled(&self) -> impl Iterator<Item = (&ChildId, &[Instance])> {
        self.instances
            .iter()
            .filter(|(_, instances)| instances.len() > 1)
            .map(|(child, instances)| (child, instances.as_slice()))
    }

    /// Takes a fact in.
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
            Fact::Joined { host } => {
                // Who is back puts back what it knows of cordons, where the store has lost that (R15).
                if self.hosts.get(host).is_some_and(|host| host.synced) {
                    self.renew_cordons(now);
                }
                self.join(host);
            }
            Fact::Leaving { host, .. } => self.with_host(host, |host| host.leaving = true),
            Fact::Crashed { host, .. } | Fact::Abandoned { host, .. } => {
                self.disturbed = now;
                self.doubt(now, Some(host));
                self.end_host(host);
            }
            Fact::Stopped { host } => {
                // With a stuck child it ends as one that crashed (R7).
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
            Fact::Disturbed(_) => {
                self.disturbed = now;
                self.renew_cordons(now);
            }
            Fact::Twin { .. } | Fact::DataLost { .. } => self.disturbed = now,
            Fact::Delayed(delay) => {
                // Messages in flight keep the delay that applied when they were sent. Further
                // changes must not extend the time for which an earlier, longer delay counts.
                let (until, current) = self.next_delay.unwrap_or((now, self.delay));
                let until = until.max(now + current * 2);
                self.next_delay = (*delay < self.delay).then_some((until, *delay));
                self.delay = self.delay.max(*delay);
                self.disturbed = now;
            }
            Fact::Cordon(member) => drop(self.cordoned.insert(member.clone(), now)),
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
        let was_divided = self.divided;
        let is_whole = self.unlinked.is_empty() && self.clogged.is_empty();
        self.divided = self.cut || !is_whole || !self.forgotten.is_empty();
        if self.divided {
            self.doubt(now, None);
        } else {
            self.doubtful.clear();
        }
        // Sides that are drawn anew bring news to whoever has changed over.
        if was_divided || !self.divided {
            self.renew_cordons(now);
        }
    }

    /// What was said of a cordon while somebody could not hear it may take effect only now.
    fn renew_cordons(&mut self, now: Timestamp) {
        self.cordoned.values_mut().for_each(|changed| *changed = now);
    }

    fn apply_to_process(&mut self, now: Timestamp, fact: &Fact) {
        match fact {
            Fact::Paused { host } => {
                self.doubt(now, Some(host));
                self.with_host(host, |host| host.paused = Some(now));
            }
            Fact::Resumed { host } => {
                self.with_host(host, |host| (host.paused, host.resumed) = (None, Some(now)));
                self.renew_cordons(now);
            }
            Fact::Slowed { host, by } => {
                self.doubt(now, Some(host));
                self.renew_cordons(now);
                self.with_host(host, |host| {
                    if *by < host.slow {
                        (host.sped_up, host.was_slow) = (Some(now), host.slow);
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
                    if read.keys().any(|boot| !host.sees.contains_key(boot)) {
                        host.gained = now;
                    }
                    host.sees = read;
                }
            }),
            Fact::Sees { host, boot, status, .. } => {
                self.with_host(host, |host| host.see(now, *boot, *status));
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
                let mut instance = Instance::new(now, started);
                let before = self.ended.get(&(started.child.clone(), started.boot));
                let is_restart = self.is_restart(&started.child, started.boot);
                if let Some(before) = before.filter(|_| is_restart) {
                    instance.held = before.held;
                }
                self.instances.entry(started.child.clone()).or_default().push(instance);
            }
            Fact::Ready { host, child, run } => {
                self.with_instance(host, child, *run, |instance| instance.ready = Some(now));
            }
            Fact::StopAsked { host, child, run, reason } => {
                if *reason == "restarted" {
                    self.count_restart(now, host, child, *run);
                }
                self.with_instance(host, child, *run, |one| {
                    (one.stopping, one.told) = (Some(*reason), Some(now));
                });
            }
            Fact::Stuck { host, child, run } => {
                self.with_instance(host, child, *run, |one| one.stuck = true);
            }
            Fact::Exited { host, child, run, how, .. } => {
                if is_failure(self.of(child), *run, how) {
                    *self.failures.entry(child.clone()).or_default() += 1;
                }
                self.end_instances(child, |instance| {
                    instance.host == *host && instance.run == *run
                });
            }
            _ => {}
        }
    }

    fn count_restart(&mut self, now: Timestamp, host: &MemberName, child: &ChildId, run: RunId) {
        let mut all = self.of(child).iter().filter(|one| one.host == *host && one.run == run);
        let is_late = all.any(|one| one.ready.is_none());
        // One that is given up before it is ready has failed for all that time.
        *self.failures.entry(child.clone()).or_default() += if is_late { 2 } else { 1 };
        if is_late {
            self.late.entry(child.clone()).or_insert((now, now)).1 = now;
        }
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
            let Instance { boot, stopping, held, .. } = *ended;
            self.ended.insert((child.clone(), boot), Ended { stopping, held });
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

    /// Others may come to hold this member, or any, to be dead.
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

/// Whether an end counts against the child: nobody had told it to end like this.
fn is_failure(instances: &[Instance], run: RunId, how: &str) -> bool {
    let told = instances.iter().any(|one| one.run == run && one.stopping.is_some());
    how.starts_with("failed") || how.starts_with("panicked") || (how == "aborted" && !told)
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
            gained: Timestamp::ZERO,
            paused: None,
            resumed: None,
            sped_up: None,
            was_slow: Duration::ZERO,
            jumped: None,
            slow: Duration::ZERO,
        }
    }

    fn see(&mut self, now: Timestamp, boot: BootId, status: Option<MemberStatus>) {
        if self.reading.is_none() && status.is_some() && !self.sees.contains_key(&boot) {
            self.gained = now;
        }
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

    /// How much later than another's a start of its own may be: it handles the news, the answer to its report
    /// and the start itself late, also where it has just become faster.
    pub fn starts_late_by(&self, now: Timestamp) -> Duration {
        let is_behind = self.sped_up.is_some_and(|at| now <= at + self.was_slow * 3);
        3 * if is_behind { self.slow.max(self.was_slow) } else { self.slow }
    }

    /// Whether its feed told it that this process takes part.
    pub fn sees_member(&self, boot: BootId) -> bool {
        matches!(self.sees.get(&boot), Some(MemberStatus::Active | MemberStatus::Draining))
    }
}

impl Instance {
    /// The instance that begins.
    pub(crate) fn new(now: Timestamp, started: &Started) -> Self {
        Self {
            host: started.host.clone(),
            boot: started.boot,
            run: started.run,
            plan: started.plan,
            exclusivity: started.exclusivity,
            token: started.token,
            stamp: started.record.map(|(stamp, _)| stamp),
            since: now,
            held: now.earlier_by(started.decided),
            ready: None,
            stopping: None,
            told: None,
            stuck: false,
        }
    }
}
