//! The faults of a run, and the settings of its service.

use std::{sync::atomic::Ordering, time::Duration};

use super::cluster::Cluster;
use crate::{
    faults::{self, DURATION, MEMBERS},
    store::TTL,
    virtual_time::{SECOND, trace},
};

/// From `Store` on, a run also has the faults of the store and its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Faults {
    /// There is only a rolling restart. "In a healthy cluster, every mode runs one instance of each child."
    None,
    /// Processes crash, leave and freeze, and their wall clocks are wrong.
    Processes,
    Store,
    /// The store also loses data. A checkpoint survives a partition or freeze "unless a failover of the store loses writes", and an
    /// entity is linearizable "except across a failover or loss of data". Those promises therefore end at the first loss.
    DataLoss,
    /// The same, but no process ends. "The running members write back the records that they know."
    DataLossWithoutExits,
}

/// An unsafe way to write the service, which a check must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    AvailableMode,
    HandoverAsCheckpoint,
    StaleReads,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) faults: Faults,
    /// Whether strict mode replaces the default mode of entities and workers.
    pub(super) is_strict: bool,
    /// The number of attempts of each scheduled run.
    pub(super) attempts: u32,
    /// Whether an interrupted run is repeated, as it is by default.
    pub(super) repeats_runs: bool,
    pub(super) mistake: Option<Mistake>,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let faults = match seed % 8 {
            0 => Faults::None,
            1 | 2 => Faults::Processes,
            3..=5 => Faults::Store,
            6 => Faults::DataLoss,
            _ => Faults::DataLossWithoutExits,
        };
        let attempts = if seed.is_multiple_of(3) { 3 } else { 1 };
        let repeats_runs = seed % 7 > 2;
        Self {
            seed,
            faults,
            is_strict: seed.is_multiple_of(5),
            attempts,
            repeats_runs,
            mistake: None,
        }
    }

    /// Injects the faults, and then ends all of them.
    pub(super) fn execute(self, cluster: &mut Cluster) {
        if self.faults == Faults::None {
            return restart_in_turn(cluster);
        }

        let end = cluster.server.now() + SECOND + DURATION;
        (0..MEMBERS.len()).for_each(|index| set_clock(cluster, index));
        cluster.run_for(SECOND);

        if self.faults >= Faults::Store {
            let server = cluster.server.clone();
            let loses_data = self.faults >= Faults::DataLoss;
            cluster.network.spawn(async move { faults::inject(&server, loses_data).await });
        }
        while cluster.server.now() < end {
            self.disturb_process(cluster);
            cluster.service.change_rows();
        }

        for host in &mut cluster.hosts {
            host.resumes_at = cluster.server.now();
            host.clock_error.store(0, Ordering::Relaxed);
        }
    }

    fn disturb_process(self, cluster: &mut Cluster) {
        let server = cluster.server.clone();
        cluster.run_for(server.up_to(TTL));

        // Every other fault strikes a member right after one of its children has started or written.
        let mut index = server.below(MEMBERS.len());
        if server.chance(50) {
            cluster.service.journal().last_active = None;
            cluster.run_until(SECOND, |cluster| cluster.service.journal().last_active.is_some());
            let active = cluster.service.journal().last_active;
            index = MEMBERS.iter().position(|name| Some(*name) == active).unwrap_or(index);
        }

        let may_exit = self.faults != Faults::DataLossWithoutExits;
        match server.below(6) {
            0 if may_exit => cluster.kill(index),
            1 if may_exit => terminate(cluster, index),
            2 => freeze(cluster, index, server.up_to(TTL)),
            3 => freeze(cluster, index, TTL + server.up_to(TTL)),
            _ => set_clock(cluster, index),
        }
    }
}

fn restart_in_turn(cluster: &mut Cluster) {
    for index in 0..MEMBERS.len() {
        cluster.run_for(SECOND + cluster.server.up_to(TTL));
        cluster.service.change_rows();
        cluster.run_for(cluster.server.up_to(SECOND));

        terminate(cluster, index);
        let is_replaced = cluster.run_until(TTL * 2, |cluster| cluster.member(index).is_some());
        cluster.service.journal().require(is_replaced, || "P7: a restart takes too long".into());
    }
}

fn terminate(cluster: &Cluster, index: usize) {
    trace(format_args!("{} gets SIGTERM", MEMBERS[index]));
    if let Some(process) = &cluster.hosts[index].process {
        // A repeated signal has no effect.
        _ = process.machine.sigterm.set(());
    }
}

fn freeze(cluster: &mut Cluster, index: usize, time: Duration) {
    trace(format_args!("{} freezes for {time:?}", MEMBERS[index]));
    cluster.hosts[index].resumes_at = cluster.server.now() + time;
}

/// Steps a wall clock. No step reaches the 10 minutes for which "an entity always remembers a key".
fn set_clock(cluster: &Cluster, index: usize) {
    let server = &cluster.server;
    let least = [0, 100, 2_000, 10_000, 140_000][server.below(5)];
    let size = i64::try_from(least + server.below(least + 1)).unwrap();
    let error = if server.chance(50) { size } else { -size };

    trace(format_args!("the clock of {} is {error} ms ahead", MEMBERS[index]));
    cluster.hosts[index].clock_error.store(error, Ordering::Relaxed);
}
