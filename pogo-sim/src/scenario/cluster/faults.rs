//! Fault generators for random clusters. Each combines a few plan operations.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::id::MemberName;

use super::Cluster;
use crate::plan::{BackendKind, Op};

/// A generator for one kind of fault.
pub(super) struct Family {
    /// Returns whether the fault applies to a backend.
    pub(super) fits: fn(BackendKind) -> bool,
    /// Appends one occurrence of the fault to the plan.
    pub(super) events: fn(&mut Cluster),
}

pub(super) const fn any_backend(events: fn(&mut Cluster)) -> Family {
    Family { fits: |_| true, events }
}

pub(super) const fn gossip_only(events: fn(&mut Cluster)) -> Family {
    Family { fits: |backend| matches!(backend, BackendKind::Gossip), events }
}

const fn except_gossip(events: fn(&mut Cluster)) -> Family {
    Family { fits: |backend| !matches!(backend, BackendKind::Gossip), events }
}

/// The process, clock and network fault generators.
pub(super) const FAMILIES: &[Family] = &[
    any_backend(crash),
    any_backend(crash_twice),
    any_backend(leave),
    any_backend(roll),
    any_backend(pause),
    any_backend(slow),
    any_backend(twin),
    any_backend(jump),
    any_backend(step),
    any_backend(cut),
    any_backend(isolate),
    any_backend(flap),
    any_backend(delay),
    any_backend(cordon),
    any_backend(fail),
    except_gossip(evict),
    gossip_only(one_way),
    gossip_only(bridge),
    gossip_only(ring),
    gossip_only(clog),
    gossip_only(swizzle),
];

impl Cluster {
    pub(super) fn crash(&mut self, member: &MemberName) {
        let silent = self.builder.chance(500);
        self.builder.op(Op::Crash { member: member.clone(), silent });
    }

    /// Restarts a member immediately, before its failure is detected, or afterwards.
    pub(super) fn reboot(&mut self, member: MemberName) {
        let detection = self.detection();
        match self.builder.below(3) {
            0 => self.builder.wait(0, 50),
            1 => self.builder.wait(50, detection.max(100)),
            _ => self.builder.wait(detection, detection * 2 + 2_000),
        }
        self.builder.op(Op::Boot(member));
    }

    pub(super) fn detection(&self) -> u64 {
        u64::try_from(self.builder.plan.options.detection.as_millis()).unwrap_or(u64::MAX)
    }

    fn lease(&self) -> u64 {
        let options = &self.builder.plan.options;
        let gossips = options.backend == BackendKind::Gossip;
        let lease = if gossips { options.detection } else { options.lease_ttl };
        u64::try_from(lease.as_millis()).unwrap_or(u64::MAX)
    }

    /// Splits the members into two random groups.
    pub(super) fn two_groups(&mut self) -> (BTreeSet<MemberName>, BTreeSet<MemberName>) {
        let near = self.some_members();
        let far = self.hosts.iter().filter(|name| !near.contains(name)).cloned().collect();
        (near.into_iter().collect(), far)
    }
}

fn crash(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    cluster.crash(&member);
    cluster.reboot(member);
}

/// Crashes a member, then crashes it again while it rejoins.
fn crash_twice(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    cluster.crash(&member);
    cluster.builder.wait(0, 1_000);
    cluster.builder.op(Op::Boot(member.clone()));
    cluster.builder.wait(0, 1_000);
    cluster.crash(&member);
    cluster.reboot(member);
}

pub(super) fn leave(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let deadline = cluster.builder.duration(1, 20_000);
    let drains = cluster.builder.chance(500);
    cluster.builder.op(if drains {
        Op::Drain { member: member.clone(), deadline }
    } else {
        Op::Shutdown(member.clone())
    });
    cluster.builder.wait(0, 10_000);
    cluster.builder.op(Op::Boot(member));
}

/// Performs a rolling restart of all members. Restarts may overlap.
fn roll(cluster: &mut Cluster) {
    let pause = 500 + cluster.builder.below(5_000);
    for member in cluster.hosts.clone() {
        cluster.builder.op(Op::Shutdown(member.clone()));
        cluster.builder.wait(pause, pause * 2);
        cluster.builder.op(Op::Boot(member));
        cluster.builder.wait(pause, pause * 2);
    }
}

/// Pauses a member for 0.1 to 4 times the lease TTL.
fn pause(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let lease = cluster.lease();
    let lasts = cluster.builder.duration(lease / 10, lease * 4);
    cluster.builder.op(Op::Pause { member, lasts });
}

fn slow(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let by = cluster.builder.duration(1, 1_000);
    cluster.builder.op(Op::Slow { member: member.clone(), by });
    cluster.builder.wait(1_000, 20_000);
    cluster.builder.op(Op::Slow { member, by: Duration::ZERO });
}

fn twin(cluster: &mut Cluster) {
    let (Some(name), Ok(host)) =
        (cluster.any_member(), format!("twin{}", cluster.twins).parse::<MemberName>())
    else {
        return;
    };
    cluster.twins += 1;
    cluster.builder.op(Op::Twin { host: host.clone(), name: name.clone(), stays: false });
    if cluster.builder.chance(500) {
        cluster.builder.wait(0, 3_000);
        cluster.crash(&name);
        cluster.reboot(name);
    }
    cluster.builder.wait(0, 5_000);
    cluster.builder.op(Op::Crash { member: host, silent: false });
}

fn jump(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let lease = cluster.lease();
    let by = cluster.builder.duration(1, lease * 10);
    cluster.builder.op(Op::Jump { member, by });
}

fn step(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let by = cluster.builder.duration(1, 120_000);
    let millis = i64::try_from(by.as_millis()).unwrap_or(0);
    let millis = if cluster.builder.chance(500) { millis } else { -millis };
    cluster.builder.op(Op::Step { members: [member].into(), millis });
}

fn cut(cluster: &mut Cluster) {
    let (near, far) = cluster.two_groups();
    cluster.builder.op(Op::Cut(vec![near, far]));
    heal_later(cluster);
}

fn isolate(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    cluster.builder.op(Op::Cut(vec![[member].into()]));
    heal_later(cluster);
}

/// Creates and heals the same partition repeatedly.
fn flap(cluster: &mut Cluster) {
    let (near, far) = cluster.two_groups();
    let period = 200 + cluster.builder.below(2_800);
    for _ in 0..2 + cluster.builder.below(8) {
        cluster.builder.op(Op::Cut(vec![near.clone(), far.clone()]));
        cluster.builder.wait(period / 2, period);
        cluster.builder.op(Op::Heal);
        cluster.builder.wait(period / 2, period);
    }
}

fn delay(cluster: &mut Cluster) {
    let usual = cluster.builder.plan.options.delay;
    let delay = cluster.builder.duration(1, 300);
    cluster.builder.op(Op::Delay(delay));
    cluster.builder.wait(1_000, 10_000);
    cluster.builder.op(Op::Delay(usual));
}

fn cordon(cluster: &mut Cluster) {
    let (Some(via), Some(member)) = (cluster.any_member(), cluster.any_member()) else { return };
    cluster.builder.op(Op::Cordon { via, member: member.clone() });
    cluster.builder.wait(500, 10_000);
    if let Some(via) = cluster.any_member().filter(|_| cluster.builder.chance(750)) {
        cluster.builder.op(Op::Uncordon { via, member });
    }
}

fn fail(cluster: &mut Cluster) {
    if let Some(child) = cluster.any_child() {
        cluster.builder.op(Op::Fail(child));
    }
}

fn evict(cluster: &mut Cluster) {
    if let Some(member) = cluster.any_member() {
        cluster.builder.op(Op::Evict(member));
    }
}

/// Blocks traffic between two groups in one direction only.
fn one_way(cluster: &mut Cluster) {
    let (from, to) = cluster.two_groups();
    cluster.builder.op(Op::CutLinks { from: from.clone(), to: to.clone() });
    cluster.builder.wait(500, 12_000);
    cluster.builder.op(Op::HealLinks { from, to });
}

/// Partitions two groups while one member can still reach both.
fn bridge(cluster: &mut Cluster) {
    let Some(bridge) = cluster.any_member() else { return };
    let (mut one, mut other) = cluster.two_groups();
    one.remove(&bridge);
    other.remove(&bridge);
    if one.is_empty() || other.is_empty() {
        return;
    }
    let sides = [(one.clone(), other.clone()), (other, one)];
    for (from, to) in sides.clone() {
        cluster.builder.op(Op::CutLinks { from, to });
    }
    cluster.builder.wait(500, 12_000);
    for (from, to) in sides {
        cluster.builder.op(Op::HealLinks { from, to });
    }
}

/// Blocks links so that each member reaches only its two neighbours.
fn ring(cluster: &mut Cluster) {
    let count = cluster.hosts.len();
    let mut cuts = Vec::new();
    for (at, member) in cluster.hosts.iter().enumerate() {
        let far = cluster.hosts.iter().enumerate().filter(|(other, _)| {
            let apart = (count + other - at) % count;
            (2..count - 1).contains(&apart)
        });
        let to: BTreeSet<MemberName> = far.map(|(_, name)| name.clone()).collect();
        if !to.is_empty() {
            cuts.push(([member.clone()].into(), to));
        }
    }
    for (from, to) in cuts.clone() {
        cluster.builder.op(Op::CutLinks { from, to });
    }
    cluster.builder.wait(500, 12_000);
    for (from, to) in cuts {
        cluster.builder.op(Op::HealLinks { from, to });
    }
}

/// Adds latency between two groups in one direction.
fn clog(cluster: &mut Cluster) {
    let (from, to) = cluster.two_groups();
    let by = cluster.builder.duration(50, 5_000);
    cluster.builder.op(Op::Clog { from: from.clone(), to: to.clone(), by });
    cluster.builder.wait(500, 12_000);
    cluster.builder.op(Op::Clog { from, to, by: Duration::ZERO });
}

/// Delays the outgoing traffic of several members one by one, then restores it in random order.
fn swizzle(cluster: &mut Cluster) {
    let mut silenced = cluster.some_members();
    let links = |cluster: &Cluster, member: &MemberName| {
        let to = cluster.hosts.iter().filter(|other| *other != member).cloned().collect();
        (BTreeSet::from([member.clone()]), to)
    };
    for member in silenced.clone() {
        let (from, to) = links(cluster, &member);
        cluster.builder.op(Op::Clog { from, to, by: Duration::from_secs(5) });
        cluster.builder.wait(0, 1_000);
    }
    let count = silenced.len();
    for member in cluster.builder.take(&mut silenced, count) {
        cluster.builder.wait(0, 3_000);
        let (from, to) = links(cluster, &member);
        cluster.builder.op(Op::Clog { from, to, by: Duration::ZERO });
    }
}

/// Crashes all members at once.
pub(super) fn power_failure(cluster: &mut Cluster) {
    let at = cluster.builder.now;
    for member in cluster.hosts.clone() {
        cluster.builder.now = at;
        cluster.crash(&member);
        cluster.reboot(member);
    }
}

/// Pauses or isolates a member until the others have had time to take over its children and change them.
pub(super) fn outlast_failover(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    let millis = 2 * cluster.detection() + 2_000 + cluster.builder.below(10_000);
    if cluster.builder.chance(600) {
        cluster.builder.op(Op::Pause { member, lasts: Duration::from_millis(millis) });
    } else {
        cluster.builder.op(Op::Cut(vec![[member].into()]));
        cluster.builder.now += millis;
        cluster.builder.op(Op::Heal);
    }
}

fn heal_later(cluster: &mut Cluster) {
    cluster.builder.wait(0, 15_000);
    cluster.builder.op(Op::Heal);
}
