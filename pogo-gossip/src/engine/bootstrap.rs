//! Cluster bootstrap: finds an existing cluster or forms a new one (R12).
//!
//! The first peer to respond supplies a snapshot of the shared records. A join then waits until
//! every known live peer is in the view and in sync. This keeps the new member from starting a
//! child that already runs elsewhere or overwriting an existing record. The wait for a silent peer
//! is limited to the failure detection window.

use std::time::Duration;

use pogo_core::{membership::MembershipError, time::Timestamp};

use super::{DialError, Engine, Form, LinkId, Target, timers::Timer};
use crate::{LOG, message::Message, peer::Address, shared_records::SyncMessage};

/// How long to keep retrying seeds that reject this peer before the join fails.
const REJECTION_GRACE: Duration = Duration::from_secs(2);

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
}

impl<A: Address> Engine<A> {
    /// Starts searching for peers when the first session tries to join.
    pub(super) fn begin_bootstrap(&mut self, within: Duration) {
        if !matches!(self.bootstrap, Bootstrap::Idle) {
            return;
        }
        let since = self.now.mono;
        self.bootstrap = Bootstrap::Discovering { since, until: since + within };
        self.timers.arm(Timer::Bootstrap, since + within);
        for seed in 0..self.config.seeds {
            self.dial(Target::Seed(seed));
        }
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
            return self.send(link, Message::Sync(SyncMessage::Pull(None)));
        }
        if let Some(rejection) = self.rejection(since) {
            return self.fail_joins(&rejection);
        }
        let has_others = (0..self.config.seeds).any(|seed| !self.seeds.has_seen(seed))
            || self.alive().next().is_some();
        let may_be_alone = self.config.form == Form::Alone;
        if may_be_alone && (!has_others || self.now.mono >= until) {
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

    /// Completes bootstrap after the last snapshot page has been merged.
    pub(super) fn on_copied(&mut self, link: LinkId) {
        if matches!(self.bootstrap, Bootstrap::Reading { link: reading, .. } if reading == link) {
            self.links.mark_copied(link);
            self.done();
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
        // The snapshot may be incomplete: its source may be new too, or may have received a record
        // after sending the corresponding page.
        let others: Vec<LinkId> = self.links.in_step().collect();
        for link in others {
            let root = self.shared.compare();
            self.send(link, Message::Sync(root));
        }
    }

    /// Returns whether all seeds were tried and all live peers are in the view, or the wait
    /// expired.
    pub(super) fn has_complete_view(&self) -> bool {
        let Bootstrap::Done { gathering_until } = self.bootstrap else { return false };
        let all_tried = (0..self.config.seeds).all(|seed| self.seeds.has_tried(seed));
        let is_mesh = self.is_mesh();
        let is_read = |peer| self.links.is_synced_with(peer) && self.links.has_copied(peer);
        let all_visible =
            || self.alive().all(|peer| self.view.has_peer(peer) && (!is_mesh || is_read(peer)));
        self.now.mono >= gathering_until || (all_tried && all_visible())
    }
}
