//! Cluster bootstrap: finds an existing cluster or forms a new one (R12).
//!
//! The first peer to respond supplies the shared records: a snapshot, or only the differences if
//! records were loaded from disk. A join then waits until every known live peer is in the view and
//! in sync. This keeps the new member from starting a child that already runs elsewhere or
//! overwriting an existing record. The wait for a silent peer is limited to the failure detection
//! window.

use std::time::Duration;

use pogo_core::{membership::MembershipError, time::Timestamp};

use super::{DialError, Engine, Form, LinkId, Target, join_progress::JoinProgress, timers::Timer};
use crate::{LOG, message::Message, peer::Address, shared_records::SyncMessage};

/// How long to keep retrying seeds that reject this peer before the join fails.
const REJECTION_GRACE: Duration = Duration::from_secs(2);

/// The id of an empty read whose response marks the end of an anti-entropy round. Ordinary reads
/// and signals never use it.
pub(super) const END_OF_ROUND: u64 = 1 << 63;

/// Bootstrap progress of this peer.
#[derive(Debug, Default)]
pub(super) enum Bootstrap {
    /// No session has tried to join yet.
    #[default]
    Idle,
    /// Searching for peers.
    Discovering { since: Timestamp, until: Timestamp },
    /// Downloading the shared records over `link`.
    Reading { link: LinkId, since: Timestamp, until: Timestamp },
    /// Part of a cluster. Joins wait until `gathering_until` at most for the remaining peers.
    Done { gathering_until: Timestamp },
}

impl Bootstrap {
    pub(super) const fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }

    pub(super) fn is_reading(&self, id: LinkId) -> bool {
        matches!(self, Self::Reading { link, .. } if *link == id)
    }
}

impl<A: Address> Engine<A> {
    /// Starts searching for peers when the first session tries to join.
    pub(super) fn begin_bootstrap(&mut self, within: Duration) {
        if !matches!(self.bootstrap, Bootstrap::Idle) {
            return;
        }
        let since = self.now.mono;
        self.join_progress = JoinProgress::new(since, within);
        self.bootstrap = Bootstrap::Discovering { since, until: since + within };
        self.timers.arm(Timer::Bootstrap, since + within);
        for seed in 0..self.config.seeds {
            self.dial(Target::Seed(seed));
        }
        self.dial_former_peers(within);
        self.schedule_rediscovery();
        let known: Vec<_> = self.alive().collect();
        for peer in known {
            self.link_to(peer);
        }
    }

    pub(super) fn advance_bootstrap(&mut self) {
        let Bootstrap::Discovering { since, until } = self.bootstrap else { return };
        if let Err(error) = self.skew.check(self.now) {
            self.resample_clocks();
            return self.fail_joins(&error);
        }
        let link = self.links.in_step().next();
        if let Some(link) = link {
            self.bootstrap = Bootstrap::Reading { link, since, until };
            // Reconnecting is not progress, or a flapping link would extend the join forever.
            if !self.join_progress.has_received_data {
                self.extend_join();
            }
            return self.request_shared_records(link);
        }
        if let Some(rejection) = self.rejection(since) {
            return self.fail_joins(&rejection);
        }
        let has_others = (0..self.config.seeds).any(|seed| !self.seeds.has_seen(seed))
            || self.alive().next().is_some();
        let may_be_alone = self.config.form == Form::Alone && !self.sessions.are_all_clients();
        let keeps_looking = has_others || self.awaits_former_peers(since);
        if may_be_alone && (!keeps_looking || self.now.mono >= until) {
            self.log_missing_former_peers();
            if has_others {
                tracing::warn!(
                    target: LOG,
                    seeds = self.config.seeds,
                    "no seed is reachable; forming a single-member cluster"
                );
            } else if self.config.seeds > 0 {
                tracing::info!(
                    target: LOG,
                    "the seeds resolve only to this member; forming a single-member cluster until others appear"
                );
            }
            self.done();
        } else if has_others || !may_be_alone {
            self.log_wait_for_seeds();
        }
    }

    /// Returns the join error if every seed has rejected this peer.
    fn rejection(&self, since: Timestamp) -> Option<MembershipError> {
        if self.now.mono.since(since) < REJECTION_GRACE || self.alive().next().is_some() {
            return None;
        }
        let unseen = (0..self.config.seeds).filter(|seed| !self.seeds.has_seen(*seed));
        let mut reasons = unseen.map(|seed| match self.seeds.error(seed) {
            Some(DialError::Rejected(reason)) => Some(reason),
            Some(DialError::Refused | DialError::Met | DialError::Unreachable(_)) | None => None,
        });
        let first = reasons.next()??;
        let backend = self.config.backend;
        reasons
            .all(|reason| reason.is_some())
            .then(|| MembershipError::Denied { backend, reason: first.clone() })
    }

    fn fail_joins(&mut self, error: &MembershipError) {
        self.bootstrap = Bootstrap::Idle;
        self.timers.disarm(Timer::Bootstrap);
        for session in self.sessions.joining() {
            self.fail_join(session, error.clone());
        }
        self.close_all();
    }

    /// Requests the missing shared records if `link` is the source for bootstrap.
    pub(super) fn request_shared_records(&mut self, link: LinkId) {
        if self.bootstrap.is_reading(link) {
            let request = if self.is_restored {
                self.shared.compare_subtrees()
            } else {
                SyncMessage::Pull(None)
            };
            self.send(link, Message::Sync(request));
        }
    }

    /// Arranges for another round during bootstrap. A round that reaches its size limit ends
    /// without a final message.
    pub(super) fn await_end_of_round(&mut self, link: LinkId) {
        if self.bootstrap.is_reading(link) {
            self.send(link, Message::Get { question: END_OF_ROUND, keys: Vec::new() });
        }
    }

    /// Handles the completion of a snapshot or an anti-entropy round on `link`.
    pub(super) fn on_copied(&mut self, link: LinkId) {
        if self.bootstrap.is_reading(link) {
            self.done();
        }
        if self.bootstrap.is_done() {
            self.links.mark_copied(link);
        }
    }

    /// Looks for another source if the link that supplied the snapshot closed.
    pub(super) fn on_bootstrap_link_lost(&mut self, link: LinkId) {
        if let Bootstrap::Reading { link: reading, since, until } = self.bootstrap
            && reading == link
        {
            self.bootstrap = Bootstrap::Discovering { since, until };
        }
    }

    fn done(&mut self) {
        let gathering_until = self.detected_by(self.now.mono);
        self.bootstrap = Bootstrap::Done { gathering_until };
        self.timers.arm(Timer::Bootstrap, gathering_until);
        for (link, root) in self.links.take_deferred_roots() {
            self.on_message(link, Message::Sync(root));
        }
        // The snapshot may be incomplete: its source may be new too, or may have received a record
        // after sending the corresponding page.
        let others: Vec<LinkId> = self.links.in_step().collect();
        for link in others {
            let root = self.shared.compare();
            self.send(link, Message::Sync(root));
        }
    }

    /// Returns whether the join is waiting for owned records that a connected peer is sending.
    /// Anti-entropy would fetch them again from every other peer.
    pub(super) fn is_receiving_first_reports(&self) -> bool {
        let is_sending = |peer| self.links.to(peer).is_some() && !self.links.is_synced_with(peer);
        matches!(self.bootstrap, Bootstrap::Done { gathering_until } if self.now.mono < gathering_until)
            && self.alive().any(is_sending)
    }

    /// Returns whether all seeds and former peers were tried and all live peers are in the view, or
    /// the wait expired.
    pub(super) fn has_complete_view(&self) -> bool {
        let Bootstrap::Done { gathering_until } = self.bootstrap else { return false };
        let all_tried = (0..self.former_seeds().end).all(|seed| self.seeds.has_tried(seed));
        let is_mesh = self.is_mesh();
        let is_read = |peer| self.links.is_synced_with(peer) && self.links.has_copied(peer);
        let all_visible =
            || self.alive().all(|peer| self.view.has_peer(peer) && (!is_mesh || is_read(peer)));
        self.now.mono >= gathering_until || (all_tried && all_visible())
    }
}
