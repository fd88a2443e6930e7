//! Faults that are injected into a cluster while a workload runs.

use std::{process::Command, time::Duration};

use pogo_test_support::lan::Lan;
use rustix::process::Signal;

use crate::{
    cluster::{Cluster, WITHIN},
    control::now,
};

/// How long a partition continues after the last burst, so that the isolated member can respond from its own state.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// Exceeds the takeover wait.
pub(crate) const TAKEOVER_TIME: Duration = Duration::from_secs(14);

/// The clients of a scenario.
pub(crate) trait Workload {
    /// Sends requests and collects responses for a few milliseconds.
    fn step(&mut self, cluster: &Cluster);

    /// Sends requests through `member` without waiting. They race with the start or end of a fault.
    fn burst(&mut self, cluster: &Cluster, member: usize);

    /// Runs until every entity has acknowledged a new write through one of `members`.
    fn advance(&mut self, cluster: &Cluster, members: &[usize]);

    fn run_for(&mut self, cluster: &Cluster, duration: Duration) {
        let end = now() + duration;
        while now() < end {
            self.step(cluster);
        }
    }

    fn run_until(
        &mut self,
        cluster: &mut Cluster,
        what: &str,
        mut holds: impl FnMut(&mut Cluster) -> bool,
    ) {
        let deadline = now() + WITHIN;
        while !holds(cluster) {
            assert!(now() < deadline, "timed out after {WITHIN:?} waiting until {what}");
            self.step(cluster);
        }
    }
}

/// When the fault of a member ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Until {
    /// The other members have changed every entity, so all state on the faulty member is outdated.
    Failover,
    /// This time has passed. The failover may be at any stage.
    Elapsed(Duration),
}

/// A fault. The numbers are indices of members or machines.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Kill(usize, Until),
    Freeze(usize, Until),
    /// Partitions the member from all other machines. Its clients continue.
    Isolate(usize, Until),
    /// Isolates and kills the member, which then starts alone from its data directory. Needs gossip or libp2p.
    RestartIsolated(usize),
    /// Kills a voter, which restarts with an empty disk. Needs gossip or libp2p.
    LoseDisk(usize),
    /// Does the same to one of three voters while the next is outdated. The third is isolated until a takeover could have ended.
    LoseDiskBesideOutdated(usize),
    /// Drops the packets from one machine to another.
    CutLink {
        from: usize,
        to: usize,
        duration: Duration,
    },
    /// Limits the member's outgoing bandwidth, so that packets queue for up to a second.
    SlowLink(usize, Duration),
    /// Drains and restarts one member at a time.
    RollingRestart,
    /// Stops all members with the signal, and then starts them.
    FullRestart(Signal),
    /// Kills and restarts the primary. Needs PostgreSQL.
    CrashStore,
    /// Promotes the synchronous standby, while the members still reach the former primary. Needs PostgreSQL.
    FailOverStore,
}

impl Fault {
    /// Injects the fault, ends it, and waits until every entity accepts writes again.
    pub(crate) fn inject(self, cluster: &mut Cluster, load: &mut impl Workload) {
        let all = cluster.all();
        cluster.record(format!("{self:?}"));
        match self {
            Self::Kill(at, until) => {
                stop(cluster, load, &[at], Signal::KILL);
                until.wait(cluster, load, at);
                cluster.restart(at);
            }
            Self::Freeze(at, until) => {
                signal(cluster, load, &[at], Signal::STOP);
                until.wait(cluster, load, at);
                cluster.members[at].signal(Signal::CONT);
            }
            Self::Isolate(at, until) => {
                cluster.isolate(at);
                until.wait(cluster, load, at);
                load.run_for(cluster, RESPONSE_TIME);
                cluster.lan.heal();
            }
            Self::RestartIsolated(at) => {
                cluster.isolate(at);
                stop(cluster, load, &[at], Signal::KILL);
                cluster.restart(at);
                load.run_until(cluster, "the member gives up on its seeds", Cluster::is_ready);
                Until::Failover.wait(cluster, load, at);
                load.run_for(cluster, RESPONSE_TIME);
                cluster.lan.heal();
            }
            Self::LoseDisk(at) => {
                stop(cluster, load, &[at], Signal::KILL);
                cluster.erase_disk(at);
                cluster.restart(at);
            }
            Self::LoseDiskBesideOutdated(at) => lose_disk_beside_outdated(cluster, load, at),
            Self::CutLink { from, to, duration } => {
                let _loss = cluster.lan.machine(to).drop_packets_from(Lan::address(from), None);
                load.run_for(cluster, duration);
            }
            Self::SlowLink(at, duration) => {
                // Unlike netem, the token bucket filter is also part of minimal kernels.
                tc(cluster, at, "qdisc add dev eth0 root tbf rate 100kbit burst 2kb latency 1s");
                load.burst(cluster, at);
                load.run_for(cluster, duration);
                tc(cluster, at, "qdisc delete dev eth0 root");
            }
            Self::RollingRestart => {
                for &at in &all {
                    restart(cluster, load, &[at], Signal::TERM);
                }
            }
            Self::FullRestart(signal) => restart(cluster, load, &all, signal),
            Self::CrashStore => crash_store(cluster, load),
            Self::FailOverStore => fail_over_store(cluster, load),
        }
        cluster.record("the fault ends".to_owned());
        load.run_until(cluster, "all members are ready", Cluster::is_ready);
        load.advance(cluster, &all);
    }
}

impl Until {
    fn wait(self, cluster: &Cluster, load: &mut impl Workload, faulty: usize) {
        match self {
            Self::Failover => load.advance(cluster, &cluster.all_except(faulty)),
            Self::Elapsed(duration) => load.run_for(cluster, duration),
        }
        load.burst(cluster, faulty);
    }
}

fn crash_store(cluster: &mut Cluster, load: &mut impl Workload) {
    load.burst(cluster, 0);
    load.step(cluster);
    cluster.crash_primary();
}

fn fail_over_store(cluster: &mut Cluster, load: &mut impl Workload) {
    load.burst(cluster, 0);
    cluster.promote_standby();
    // The former primary commits these writes, and then loses them.
    load.run_for(cluster, RESPONSE_TIME);
    cluster.start_standby();
}

fn lose_disk_beside_outdated(cluster: &mut Cluster, load: &mut impl Workload, at: usize) {
    let outdated = (at + 1) % 3;
    stop(cluster, load, &[outdated], Signal::TERM);
    load.advance(cluster, &cluster.all_except(outdated));
    stop(cluster, load, &[at], Signal::KILL);
    cluster.isolate((at + 2) % 3);
    cluster.erase_disk(at);
    cluster.restart(at);
    cluster.restart(outdated);
    load.run_until(cluster, "all members are ready", Cluster::is_ready);
    load.run_for(cluster, TAKEOVER_TIME);
    cluster.lan.heal();
}

/// Stops `members` together, starts them again, and waits until they are ready.
pub(crate) fn restart(
    cluster: &mut Cluster,
    load: &mut impl Workload,
    members: &[usize],
    with: Signal,
) {
    stop(cluster, load, members, with);
    for &at in members {
        cluster.restart(at);
    }
    load.run_until(cluster, "all members are ready", Cluster::is_ready);
}

/// Sends the signal, and waits until `members` have exited.
pub(crate) fn stop(
    cluster: &mut Cluster,
    load: &mut impl Workload,
    members: &[usize],
    with: Signal,
) {
    signal(cluster, load, members, with);
    for &at in members {
        load.run_until(cluster, "the member exits", |it| it.members[at].exit_status().is_some());
    }
}

/// Sends a signal while requests are in flight.
fn signal(cluster: &mut Cluster, load: &mut impl Workload, members: &[usize], signal: Signal) {
    load.burst(cluster, (members[0] + 1) % cluster.members.len());
    load.step(cluster);
    for &at in members {
        cluster.members[at].signal(signal);
    }
}

fn tc(cluster: &Cluster, at: usize, arguments: &'static str) {
    let run = move || Command::new("tc").args(arguments.split(' ')).status();
    let status = cluster.lan.machine(at).inside(run).expect("failed to run tc (iproute2)");
    assert!(status.success(), "tc {arguments}: {status}");
}
