//! Decides whether a peer without records may found a cluster (R12).
//!
//! Such a peer cannot tell a first start from a partition that hides its cluster. It therefore needs evidence, and no
//! timeout is evidence: either it reads from a peer that belongs to a cluster, or every seed has answered and none does.

use std::time::Duration;

use pogo_core::time::Timestamp;

use crate::{
    engine::{JOIN_LOG as LOG, dialling::Seeds, topology::Topology},
    peer::Address,
};

/// How long a peer waits before it first logs what it waits for.
const FIRST_LOG_DELAY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// What keeps a peer without records from founding a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// No local member could store what the new cluster acknowledges.
    Role,
    /// A seed has not answered, and may belong to a cluster.
    Seeds,
    /// A live peer has not said yet whether it has members.
    Peers,
}

impl Obstacle {
    /// Returns the first obstacle. `may_found` is whether a local member has a role that may found a cluster.
    pub(super) fn find<A: Address>(
        may_found: bool,
        seeds: &Seeds,
        topology: &Topology<'_, A>,
    ) -> Option<Self> {
        if !may_found {
            return Some(Self::Role);
        }
        if seeds.has_unseen() {
            return Some(Self::Seeds);
        }

        let mut peers = topology.swim.live_peers();
        peers.any(|peer| !topology.view.has_peer(peer)).then_some(Self::Peers)
    }
}

/// Logs at intervals what a peer without records waits for, and how to end the wait.
#[derive(Debug, Default)]
pub(super) struct WaitLog {
    next: Option<Timestamp>,
}

impl WaitLog {
    pub(super) fn log(&mut self, obstacle: Obstacle, seeds: &Seeds, now: Timestamp) {
        if now < *self.next.get_or_insert(now + FIRST_LOG_DELAY) {
            return;
        }

        match obstacle {
            // This wait ends with the failure detection window.
            Obstacle::Peers => return,
            Obstacle::Role => tracing::info!(
                target: LOG,
                seeds = seeds.describe_unseen(),
                "waiting for a running member, because a member with `voter=no` and without `data` founds no cluster; \
                 start a voter, or check the seeds"
            ),
            Obstacle::Seeds => tracing::info!(
                target: LOG,
                seeds = seeds.describe_unseen(),
                "waiting for a seed: this member has no records, so it founds a cluster only after every seed has answered; \
                 start those seeds or remove them from the URL, or add `accept_loss=yes` to found a cluster after the join timeout"
            ),
        }
        self.next = Some(now + LOG_INTERVAL);
    }
}
