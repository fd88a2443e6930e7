//! Cluster bootstrap: finds an existing cluster or forms a new one (R12).
//!
//! The first peer to respond supplies the shared records: a snapshot, or only the differences if
//! records were loaded from disk. A join then waits until every known live peer is in the view and
//! in sync. This keeps the new member from starting a child that already runs elsewhere or
//! overwriting an existing record. The wait for a silent peer is limited to the failure detection
//! window.
//!
//! A peer without records reads only from a peer that belongs to a cluster, unless it may found one (`founding`).

mod founding;
mod progress;
#[cfg(test)]
mod tests;

use std::time::Duration;

use pogo_core::{membership::MembershipError, mutant::is_mutated, time::Timestamp};

use self::{
    founding::{Obstacle, WaitLog},
    progress::JoinProgress,
};
use super::{Form, LinkId, dialling::Seeds, env::Env, timers::Timer, topology::Topology};
use crate::{
    LOG,
    peer::Address,
    shared_records::{SharedStore, SyncMessage},
};

/// How long to keep retrying seeds that reject this peer before the join fails.
const REJECTION_GRACE: Duration = Duration::from_secs(2);

/// Bootstrap progress of this peer.
#[derive(Debug)]
pub(super) struct Bootstrap {
    backend: &'static str,
    form: Form,
    /// The failure detection window.
    detection: Duration,
    /// Whether shared records were loaded from disk.
    is_restored: bool,
    /// Whether a timeout may found a cluster.
    accepts_loss: bool,
    /// Whether the last review found that the search must continue without a time limit.
    awaits_cluster: bool,
    phase: Phase,
    progress: JoinProgress,
    wait_log: WaitLog,
}

/// What the roles of a peer's members allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Members {
    /// All of them are clients, which never form a cluster.
    Clients,
    /// None of them votes, and the peer has no data directory.
    WithoutStorage,
    Founders,
}

#[derive(Debug)]
enum Phase {
    /// No session is trying to join.
    Idle,
    /// Searching for peers.
    Discovering { since: Timestamp, until: Timestamp },
    /// Downloading the shared records over `link`.
    Reading { link: LinkId, since: Timestamp, until: Timestamp },
    /// Part of a cluster. Joins wait until `gathering_until` at most for the remaining peers.
    Done { gathering_until: Timestamp },
}

/// The next step of a search.
#[derive(Debug)]
pub(super) enum Search {
    Continue,
    /// Read the shared records over this link.
    Read(LinkId),
    /// Every seed has rejected this peer, so the joins fail with this error.
    Rejected(MembershipError),
    /// Form a single-member cluster.
    FormAlone,
}

impl Bootstrap {
    pub(super) fn new(
        backend: &'static str,
        form: Form,
        detection: Duration,
        now: Timestamp,
    ) -> Self {
        let progress = JoinProgress::new(now, Duration::ZERO);
        Self {
            backend,
            form,
            detection,
            is_restored: false,
            accepts_loss: false,
            awaits_cluster: false,
            phase: Phase::Idle,
            progress,
            wait_log: WaitLog::default(),
        }
    }

    /// Lets a peer without records form a cluster after the join timeout, like one that has records.
    pub(super) const fn accept_loss(&mut self) {
        self.accepts_loss = true;
    }

    /// Returns whether this peer is searching, and needs evidence that no cluster exists before it founds one.
    pub(super) fn needs_evidence(&self) -> bool {
        self.is_discovering()
            && !self.is_restored
            && !self.accepts_loss
            && !is_mutated("timeout founds a cluster")
    }

    /// Records whether shared records were loaded from disk.
    pub(super) const fn set_restored(&mut self, is_restored: bool) {
        self.is_restored = is_restored;
    }

    /// Starts a search that may take `within`. Returns `false` if bootstrap had begun before.
    pub(super) fn begin<A: Address>(&mut self, within: Duration, env: &mut Env<A>) -> bool {
        if !self.is_idle() {
            return false;
        }
        let since = env.now.mono;
        self.progress = JoinProgress::new(since, within);
        self.phase = Phase::Discovering { since, until: since + within };
        env.arm_after(Timer::Bootstrap, within);
        true
    }

    /// Ends the search, and makes `link` the source of the shared records. `records` is the number
    /// of local ones, for the log.
    pub(super) fn read_from<A: Address>(&mut self, link: LinkId, records: usize, env: &mut Env<A>) {
        let Phase::Discovering { since, until } = self.phase else { return };
        self.phase = Phase::Reading { link, since, until };
        // Reconnecting is not progress, or a flapping link would extend the join forever.
        if !self.progress.has_received_data() {
            self.extend(records, env);
        }
    }

    /// Decides the next step of a search.
    pub(super) fn review_search<A: Address>(
        &mut self,
        seeds: &Seeds,
        topology: &Topology<'_, A>,
        members: Members,
        now: Timestamp,
    ) -> Search {
        let Phase::Discovering { since, until } = self.phase else { return Search::Continue };
        let is_alone = topology.swim.is_alone();
        let elapsed = now.since(since);

        let obstacle = Obstacle::find(members == Members::Founders, seeds, topology)
            .filter(|_| self.needs_evidence());
        self.awaits_cluster = obstacle.is_some() && members != Members::Clients;
        if let Some(link) = choose_source(topology, obstacle.is_some()) {
            return Search::Read(link);
        }

        if elapsed >= REJECTION_GRACE
            && is_alone
            && let Some(reason) = seeds.rejection()
        {
            let reason = reason.to_owned();
            return Search::Rejected(MembershipError::Denied { backend: self.backend, reason });
        }

        if let Some(obstacle) = obstacle.filter(|_| self.awaits_cluster) {
            self.wait_log.log(obstacle, seeds, now);
            return Search::Continue;
        }

        let has_others = seeds.has_unseen() || !is_alone;
        let may_be_alone = self.form == Form::Alone && members != Members::Clients;
        let keeps_looking =
            has_others || seeds.awaits_former_peers(elapsed, !topology.links.is_empty());
        if may_be_alone && (!keeps_looking || now >= until) {
            log_forming_alone(seeds, has_others);
            return Search::FormAlone;
        }

        if is_alone && (has_others || !may_be_alone) {
            self.progress.log_wait_for_seeds(self.form, now);
        }
        Search::Continue
    }

    /// Looks for another source if the link that supplied the snapshot closed.
    pub(super) fn on_link_lost(&mut self, link: LinkId) {
        if let Phase::Reading { link: reading, since, until } = self.phase
            && reading == link
        {
            self.phase = Phase::Discovering { since, until };
        }
    }

    /// Abandons the search. The next join starts another one.
    pub(super) fn abort<A: Address>(&mut self, env: &mut Env<A>) {
        self.phase = Phase::Idle;
        env.timers.disarm(Timer::Bootstrap);
    }

    /// Makes this peer part of a cluster, and starts the wait for the remaining peers.
    pub(super) fn finish<A: Address>(&mut self, env: &mut Env<A>) {
        let gathering_until = env.now.mono + self.detection;
        self.phase = Phase::Done { gathering_until };
        env.timers.arm(Timer::Bootstrap, gathering_until);
    }

    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub(super) const fn is_discovering(&self) -> bool {
        matches!(self.phase, Phase::Discovering { .. })
    }

    pub(super) fn is_reading(&self, id: LinkId) -> bool {
        matches!(self.phase, Phase::Reading { link, .. } if link == id)
    }

    pub(super) const fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done { .. })
    }

    /// Returns the request for the missing shared records, if `link` is their source.
    pub(super) fn request(&self, link: LinkId, shared: &SharedStore) -> Option<SyncMessage> {
        self.is_reading(link).then(|| {
            if self.is_restored { shared.compare_subtrees() } else { SyncMessage::Pull(None) }
        })
    }

    /// Returns whether the join is waiting for owned records that a connected peer is sending.
    /// Anti-entropy would fetch them again from every other peer.
    pub(super) fn is_receiving_first_reports<A: Address>(
        &self,
        topology: &Topology<'_, A>,
        now: Timestamp,
    ) -> bool {
        let Topology { swim, links, .. } = topology;
        let is_sending = |peer| links.to(peer).is_some() && !links.is_synced_with(peer);
        matches!(self.phase, Phase::Done { gathering_until } if now < gathering_until)
            && swim.live_peers().any(is_sending)
    }

    /// Returns whether bootstrap is done, and either the wait has expired or all seeds and former
    /// peers were tried and all live peers are in the view.
    pub(super) fn has_complete_view<A: Address>(
        &self,
        seeds: &Seeds,
        topology: &Topology<'_, A>,
        now: Timestamp,
    ) -> bool {
        let Phase::Done { gathering_until } = self.phase else { return false };
        let Topology { swim, links, view } = topology;

        let is_mesh = swim.is_mesh();
        let is_read = |peer| links.is_synced_with(peer) && links.has_copied(peer);
        let all_visible =
            || swim.live_peers().all(|peer| view.has_peer(peer) && (!is_mesh || is_read(peer)));
        now >= gathering_until || (seeds.are_all_tried() && all_visible())
    }
}

/// Returns the link from which to read the shared records. With `needs_cluster`, its peer must belong to a cluster.
fn choose_source<A: Address>(topology: &Topology<'_, A>, needs_cluster: bool) -> Option<LinkId> {
    let Topology { links, view, .. } = topology;

    // A peer publishes members, and starts anti-entropy, only after its own bootstrap.
    let has_cluster = |link: &LinkId| {
        links.has_deferred_root(*link)
            || links.peer(*link).is_some_and(|peer| view.hosts_member(peer))
    };
    links.in_step().find(|link| !needs_cluster || has_cluster(link))
}

fn log_forming_alone(seeds: &Seeds, has_others: bool) {
    seeds.log_missing_former_peers();
    if has_others {
        tracing::warn!(
            target: LOG,
            seeds = seeds.configured().len(),
            "no seed is reachable; forming a single-member cluster"
        );
    } else if !seeds.configured().is_empty() {
        tracing::info!(
            target: LOG,
            "the seeds resolve only to this member; forming a single-member cluster until others appear"
        );
    }
}
