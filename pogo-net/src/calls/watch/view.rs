//! What a member's feed shows about the ring, and about the conditions for an expulsion.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_backend::guardian::trusts_counters;
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        CALLS_ADDRESS, Event, Health, MemberInfo, MemberStatus, OwnedUpdate, Role,
        holds::HoldStatus,
    },
};
use tokio::{sync::watch, time::Instant};

use super::hold::Obstacle;
use crate::calls::version_suffix::VersionSuffix;

/// The number of members that watch each member.
const WATCHERS: usize = 2;
/// A process that has lost a session is not expelled for this long.
pub(super) const IMMUNITY: Duration = Duration::from_secs(60);
/// A proof of death may be forgotten after this time, unless the feed lists the process.
const PROOF_RETENTION: Duration = Duration::from_hours(1);

pub(in crate::calls) type SharedView = watch::Sender<View>;

/// A session to watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) id: MemberId,
    pub(super) address: String,
}

/// The view of one member. It outlives that member's sessions.
#[derive(Debug, Default)]
pub(in crate::calls) struct View {
    pub(super) ttl: Duration,
    pub(in crate::calls) uses_quorum: bool,
    members: BTreeMap<BootId, Peer>,
    /// When each process has last lost a session.
    lost_at: BTreeMap<BootId, Instant>,
    /// When each process was proved to be dead.
    proved_dead_at: BTreeMap<BootId, Instant>,
    is_synced: bool,
    is_degraded: bool,
    last_store_error: Option<Instant>,
    /// The same, but only within the current session.
    last_session_error: Option<Instant>,
    /// It is kept here so that the metrics continue in a new session.
    pub(super) hold_status: Arc<Mutex<HoldStatus>>,
}

#[derive(Debug)]
struct Peer {
    id: MemberId,
    is_on_ring: bool,
    address: Option<String>,
    /// Whether the member is active and not a client. Any other is busy, or about to leave.
    is_settled: bool,
}

impl View {
    pub(in crate::calls) fn shared(ttl: Duration) -> SharedView {
        watch::Sender::new(Self { ttl, ..Self::default() })
    }

    /// A new session begins as healthy, without an event.
    pub(in crate::calls) fn begin_session(&mut self) {
        self.is_synced = false;
        if std::mem::take(&mut self.is_degraded) {
            self.note_store_error();
        }
        self.last_session_error = None;
    }

    /// Applies an event as the store has sent it. Returns whether the view may have changed.
    #[expect(clippy::wildcard_enum_match_arm, reason = "shared records do not affect the view")]
    pub(in crate::calls) fn observe(&mut self, event: &Event) -> bool {
        match event {
            Event::MemberUp(info) => self.member_up(info),
            Event::MemberDown(id, _) => self.member_down(id),
            Event::Owned(id, updates) => return self.read_address(id, updates),
            Event::Reset { .. } => {
                self.is_synced = false;
                self.members.clear();
            }
            Event::Synced => self.is_synced = true,
            Event::Evicted => {
                self.is_degraded = true;
                self.members.clear();
            }
            // `Healthy` marks the end of an outage.
            Event::Health(health) => {
                self.is_degraded = *health != Health::Healthy;
                self.note_store_error();
            }
            _ => return false,
        }
        true
    }

    pub(super) fn note_store_error(&mut self) {
        self.last_store_error = Some(Instant::now());
        self.last_session_error = self.last_store_error;
    }

    fn member_up(&mut self, info: &MemberInfo) {
        let (_, VersionSuffix { is_on_ring, .. }) = VersionSuffix::parse(&info.metadata.version);

        if !self.lists(&info.id) {
            let peer = Peer { id: info.id.clone(), is_on_ring, address: None, is_settled: false };
            self.members.insert(info.id.boot, peer);
        }
        if let Some(peer) = self.members.get_mut(&info.id.boot) {
            peer.is_settled =
                info.status == MemberStatus::Active && info.metadata.role() != Role::Client;
        }
    }

    fn member_down(&mut self, id: &MemberId) {
        if self.lists(id) {
            self.members.remove(&id.boot);
        }

        self.lost_at.retain(|_, at| at.elapsed() < IMMUNITY);
        self.lost_at.insert(id.boot, Instant::now());
    }

    fn read_address(&mut self, id: &MemberId, updates: &[OwnedUpdate]) -> bool {
        let Some(update) = updates.iter().rfind(|it| it.key.as_str() == CALLS_ADDRESS) else {
            return false;
        };

        if let Some(peer) = self.members.get_mut(&id.boot).filter(|it| it.id == *id) {
            peer.address = update.value.as_ref().and_then(|it| String::from_utf8(it.to_vec()).ok());
        }
        true
    }

    pub(super) fn lists(&self, id: &MemberId) -> bool {
        self.members.get(&id.boot).is_some_and(|it| it.id == *id)
    }

    /// Iterates over the other members of the ring, beginning after `boot`. The feed does not have the address of `me`.
    fn ring_after(&self, boot: BootId, me: BootId) -> impl DoubleEndedIterator<Item = &Peer> {
        let all = self.members.range(boot..).chain(self.members.range(..boot));
        all.map(|(_, peer)| peer).filter(move |peer| {
            let is_listening = peer.address.is_some() || peer.id.boot == me;
            peer.id.boot != boot && peer.is_on_ring && is_listening
        })
    }

    /// Returns the members that `me` watches.
    pub(super) fn targets(&self, me: BootId) -> Vec<Target> {
        let next = self.ring_after(me, me).take(if self.is_synced { WATCHERS } else { 0 });
        next.filter_map(|it| Some(Target { id: it.id.clone(), address: it.address.clone()? }))
            .collect()
    }

    /// Returns the members that `me` may ask to be its guardian, in the order of preference.
    pub(super) fn guardians(&self, me: BootId) -> Vec<Target> {
        self.settled_successors(me).collect()
    }

    fn settled_successors(&self, me: BootId) -> impl Iterator<Item = Target> {
        let settled = self.ring_after(me, me).filter(|peer| peer.is_settled && self.is_synced);
        settled
            .filter_map(|peer| Some(Target { id: peer.id.clone(), address: peer.address.clone()? }))
    }

    /// Returns up to `limit` members that may watch a lifeline of `me`, in the order of preference, or `None` during a snapshot.
    pub(super) fn lifeline_candidates(&self, me: BootId, limit: usize) -> Option<Vec<Target>> {
        self.is_synced.then(|| self.settled_successors(me).take(limit).collect())
    }

    /// Returns whether another member could take over the children of `me`.
    pub(super) fn has_successor(&self, me: BootId) -> bool {
        self.members.values().any(|peer| peer.is_settled && peer.id.boot != me)
    }

    pub(in crate::calls) fn note_death(&mut self, boot: BootId) {
        let members = &self.members;
        self.proved_dead_at
            .retain(|dead, at| at.elapsed() < PROOF_RETENTION || members.contains_key(dead));
        self.proved_dead_at.entry(boot).or_insert_with(Instant::now);
    }

    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::calls) fn is_proved_dead(&self, boot: BootId) -> bool {
        self.proved_dead_at.contains_key(&boot)
    }

    pub(in crate::calls) fn dead_processes(&self) -> Vec<BootId> {
        self.proved_dead_at.keys().copied().collect()
    }

    /// Returns the listed sessions of dead processes, each with the time of its proof.
    pub(in crate::calls) fn dead_sessions(&self) -> Vec<(MemberId, Instant)> {
        let dead = self.proved_dead_at.iter();
        dead.filter_map(|(boot, at)| Some((self.members.get(boot)?.id.clone(), *at))).collect()
    }

    /// Returns the reason why this member, as the guardian of `member`, must not expel it now. `ttl` is that of `member`.
    ///
    /// [`IMMUNITY`] does not apply. The member's strict children have stopped, so sparing it would only prolong their outage.
    pub(super) fn guardian_obstacle(&self, member: &MemberId, ttl: Duration) -> Option<Obstacle> {
        let is_trusted = trusts_counters(self.last_session_error.map(|at| at.elapsed()), ttl);

        if !self.is_synced || self.is_degraded || !is_trusted {
            Some(Obstacle::StoreError)
        } else if self.uses_quorum {
            Some(Obstacle::QuorumChildren)
        } else {
            (!self.lists(member)).then_some(Obstacle::Unreachable)
        }
    }

    /// Returns the member that watches `target` together with `me`, if any.
    pub(super) fn other_watcher(&self, target: &MemberId, me: BootId) -> Option<MemberId> {
        self.ring_after(target.boot, me).rfind(|it| it.id.boot != me).map(|it| it.id.clone())
    }

    /// Returns the reason why this member must not expel `target` now, if any.
    pub(super) fn obstacle(&self, target: &MemberId) -> Option<&'static str> {
        let had_store_error = self.last_store_error.is_some_and(|at| at.elapsed() < self.ttl);

        if !self.is_synced || self.is_degraded || had_store_error {
            Some("this member has recently had an error from the store")
        } else if self.uses_quorum {
            Some("the scope has children in quorum mode")
        } else if self.lost_at.get(&target.boot).is_some_and(|at| at.elapsed() < IMMUNITY) {
            Some("it has already lost a session in the last minute")
        } else {
            None
        }
    }
}
