//! The membership view: the peers and members that are visible to sessions.
//!
//! A live peer enters the view once its owned records are replicated up to the version that it
//! advertised. Sessions therefore never see stale reports from a returning peer. The view has one
//! member per name; on a conflict, the newer process wins.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName, Scope},
    membership::{DownReason, Event, MemberInfo, MemberStatus, OwnedUpdate, Role},
};
use serde::{Deserialize, Serialize};

use super::{Engine, timers::Timer};
use crate::{
    LOG,
    owned_records::OwnedKey,
    peer::{Address, Life, PeerId, Update},
};

/// How long the records of a dead peer are kept, in case it returns.
pub(super) const RECORD_RETENTION: Duration = Duration::from_secs(600);
/// How long a failed peer is redialled and delays tombstone collection (R19).
const FAILED_PEER_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The membership record that a peer publishes for each member. A missing record means it left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberRecord {
    /// The member is present.
    Here(MemberInfo),
    /// The member's session ended without a graceful leave.
    Failed,
}

impl MemberRecord {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// A member that has been announced to the sessions in its scope.
#[derive(Debug, Clone)]
pub(super) struct Announced {
    pub(super) peer: PeerId,
    pub(super) info: MemberInfo,
}

/// The peers and members that are visible to sessions.
#[derive(Debug)]
pub(super) struct View<A> {
    peers: BTreeSet<PeerId>,
    members: BTreeMap<(Scope, BootId), Announced>,
    names: BTreeMap<(Scope, MemberName), BootId>,
    /// Members of each currently or formerly visible peer, including those hidden by a name
    /// conflict.
    hosted: BTreeMap<PeerId, BTreeMap<(Scope, BootId), MemberInfo>>,
    /// The highest incarnation seen under each name (R13).
    incarnations: BTreeMap<(Scope, MemberName), Incarnation>,
    /// Peers that may come from a separately formed cluster, with that cluster's addresses. Entries
    /// are removed when the peer enters the view.
    pub(super) merges: BTreeMap<PeerId, Vec<A>>,
}

impl<A> View<A> {
    /// Creates a view that contains only the local peer.
    pub(super) fn new(me: PeerId) -> Self {
        Self {
            peers: BTreeSet::from([me]),
            members: BTreeMap::new(),
            names: BTreeMap::new(),
            hosted: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            merges: BTreeMap::new(),
        }
    }

    pub(super) fn has_peer(&self, peer: PeerId) -> bool {
        self.peers.contains(&peer)
    }

    /// Returns the member that holds `name`.
    pub(super) fn holder(&self, scope: &Scope, name: &MemberName) -> Option<&Announced> {
        let boot = self.names.get(&(scope.clone(), name.clone()))?;
        self.members.get(&(scope.clone(), *boot))
    }

    pub(super) fn member(&self, scope: &Scope, boot: BootId) -> Option<&Announced> {
        self.members.get(&(scope.clone(), boot))
    }

    pub(super) fn members<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Announced> {
        let first = (scope.clone(), BootId::from_random(0));
        self.members.range(first..).take_while(move |((it, _), _)| it == scope).map(|(_, it)| it)
    }

    /// Iterates over the members on `peer` in any scope, except for clients.
    fn servers_on(&self, peer: PeerId) -> impl Iterator<Item = &MemberInfo> {
        let members = self.members.values().filter(move |it| it.peer == peer);
        members.map(|it| &it.info).filter(|it| it.metadata.role() != Role::Client)
    }

    /// Returns whether `peer` hosts a member that is not a client, in any scope.
    pub(super) fn hosts_member(&self, peer: PeerId) -> bool {
        self.servers_on(peer).next().is_some()
    }

    /// Returns whether `peer` hosts such a member that has finished joining.
    pub(super) fn hosts_joined_member(&self, peer: PeerId) -> bool {
        self.servers_on(peer).any(|it| it.status != MemberStatus::Joining)
    }

    /// Returns whether `peer` hosts members, and all their roles satisfy `matches`.
    fn hosts_only(&self, peer: PeerId, matches: impl Fn(Role) -> bool) -> bool {
        let hosted = self.hosted.get(&peer).filter(|it| !it.is_empty());
        hosted.is_some_and(|it| it.values().all(|member| matches(member.metadata.role())))
    }

    pub(super) fn is_client(&self, peer: PeerId) -> bool {
        self.hosts_only(peer, |role| role == Role::Client)
    }

    pub(super) fn is_non_voter(&self, peer: PeerId) -> bool {
        self.hosts_only(peer, |role| role != Role::Voter)
    }

    /// Returns whether a read or write waits for `peer`.
    pub(super) fn is_awaited(&self, peer: PeerId, needs_quorum: bool) -> bool {
        !if needs_quorum { self.is_non_voter(peer) } else { self.is_client(peer) }
    }

    /// Returns the peer of each voter of `scope` that has finished joining.
    pub(super) fn voter_hosts(&self, scope: &Scope) -> impl Iterator<Item = PeerId> {
        let members = self.members.iter().filter(move |((of, _), _)| of == scope);
        let votes = |it: &MemberInfo| {
            it.status != MemberStatus::Joining && it.metadata.role() == Role::Voter
        };
        members.filter(move |(_, it)| votes(&it.info)).map(|(_, it)| it.peer)
    }

    /// Returns the peers that host voters, if the cluster also has non-voters and fewer than `limit` such peers.
    pub(super) fn chosen_voters(&self, limit: usize) -> Option<BTreeSet<PeerId>> {
        let votes = |it: &&Announced| it.info.metadata.role() == Role::Voter;
        self.members.values().find(|it| !votes(it))?;
        let peers: BTreeSet<_> = self.members.values().filter(votes).map(|it| it.peer).collect();
        (peers.len() < limit).then_some(peers)
    }

    /// Returns the names of the members on `peer`, in all scopes.
    pub(super) fn names_at(&self, peer: PeerId) -> BTreeSet<&str> {
        let members = self.members.values().filter(|it| it.peer == peer);
        members.map(|it| it.info.id.name.as_str()).collect()
    }

    pub(super) fn incarnation(&self, scope: &Scope, name: &MemberName) -> Incarnation {
        self.incarnations.get(&(scope.clone(), name.clone())).copied().unwrap_or_default()
    }

    fn insert(&mut self, scope: &Scope, announced: Announced) {
        let MemberId { name, incarnation, boot } = announced.info.id.clone();
        let key = (scope.clone(), name);
        let highest = self.incarnations.entry(key.clone()).or_default();
        *highest = incarnation.max(*highest);
        self.names.insert(key, boot);
        self.members.insert((scope.clone(), boot), announced);
    }

    fn remove(&mut self, scope: &Scope, boot: BootId) -> Option<Announced> {
        let gone = self.members.remove(&(scope.clone(), boot))?;
        let key = (scope.clone(), gone.info.id.name.clone());
        if self.names.get(&key) == Some(&boot) {
            self.names.remove(&key);
        }
        Some(gone)
    }
}

impl<A: Address> Engine<A> {
    /// Records the owned-record version needed before a peer enters the view. An update with a
    /// higher SWIM incarnation number overrides earlier ones.
    pub(super) fn require(&mut self, update: &Update<A>) {
        let required = self.required.entry(update.peer).or_default();
        *required = (update.refutation, update.owned).max(*required);
    }

    /// Adds `peer` to the view if it is alive and its records are up to date.
    pub(super) fn add_to_view_if_synced(&mut self, peer: PeerId) {
        let (_, required) = self.required.get(&peer).copied().unwrap_or_default();
        let is_known = self.owned.at(peer) >= required;
        if is_known && self.is_alive(peer) && self.view.peers.insert(peer) {
            self.view.hosted.remove(&peer);
            let state: Vec<_> =
                self.owned.state(peer).map(|(key, value)| (key, Some(value))).collect();
            self.announce(peer, state);
            self.on_added_to_view(peer);
        }
    }

    /// Returns whether unknown members may be running: a peer failed before entering the view, or
    /// no seed or former peer has responded.
    pub(super) fn may_have_unknown_members(&self) -> bool {
        let misses_a_seed = (0..self.config.seeds).any(|seed| !self.seeds.has_seen(seed));
        ((misses_a_seed || self.has_silent_former_peer()) && self.alive().next().is_none())
            || self
                .swim
                .peers()
                .any(|it| it.life == Life::Dead && !self.view.hosted.contains_key(&it.peer))
    }

    /// Returns the number of peers in the view.
    #[cfg(feature = "runtime")]
    pub(crate) fn view_size(&self) -> usize {
        self.view.peers.len()
    }

    /// Removes a failed or departed peer and its members from the view.
    pub(super) fn remove_from_view(&mut self, peer: PeerId) {
        if !self.view.peers.remove(&peer) {
            return;
        }
        let has_left = self.swim.peer(peer).is_some_and(|it| it.life == Life::Left);
        let reason = if has_left { DownReason::Left } else { DownReason::Failed };
        let gone = self.view.members.iter().filter(|(_, it)| it.peer == peer);
        let gone: Vec<(Scope, BootId)> = gone.map(|(key, _)| key.clone()).collect();
        for (scope, boot) in gone {
            self.retract(&scope, boot, reason);
        }
    }

    /// Notifies sessions of changes to the owned records of a visible peer, which may be this one.
    pub(super) fn announce(&mut self, peer: PeerId, mut updates: Vec<(OwnedKey, Option<Bytes>)>) {
        updates.sort_by(|(a, _), (b, _)| a.cmp(b));
        // Fast path: all updates belong to one member, so the allocation can be reused.
        if let Some(((first, _), (last, _))) = updates.first().zip(updates.last())
            && first.key.is_some()
            && (&first.scope, first.boot) == (&last.scope, last.boot)
        {
            let (scope, boot) = (first.scope.clone(), first.boot);
            let batch = updates.into_iter();
            let batch = batch.filter_map(|(it, value)| Some(OwnedUpdate { key: it.key?, value }));
            return self.announce_records(peer, &scope, boot, batch.collect());
        }
        // Deliver status changes after the reports in the same batch. A member that sees another
        // one draining starts every child that it has not reported (R23).
        let is_status = |(key, value): &mut (OwnedKey, Option<Bytes>)| {
            let known = self.view.member(&key.scope, key.boot).filter(|_| key.key.is_none());
            known.is_some_and(|known| match value.as_deref().and_then(MemberRecord::decode) {
                Some(MemberRecord::Here(info)) => known.peer == peer && known.info.id == info.id,
                Some(MemberRecord::Failed) | None => false,
            })
        };
        let statuses: Vec<_> = updates.extract_if(.., is_status).collect();
        let mut updates = updates.into_iter().chain(statuses).peekable();
        while let Some((OwnedKey { scope, boot, key }, value)) = updates.next() {
            let Some(key) = key else {
                let was_announced = self.is_announced(peer, &scope, boot);
                self.announce_member_record(peer, &scope, boot, value.as_deref());
                if !was_announced {
                    // A name conflict may have hidden this member, so announce its unchanged
                    // records too.
                    while updates.next_if(|(it, _)| it.scope == scope && it.boot == boot).is_some()
                    {
                    }
                    let all =
                        self.view.member(&scope, boot).map(|it| self.published_by(&scope, it));
                    self.announce_records(peer, &scope, boot, all.unwrap_or_default());
                }
                continue;
            };
            let mut batch = vec![OwnedUpdate { key, value }];
            while let Some((OwnedKey { key, .. }, value)) =
                updates.next_if(|(it, _)| it.scope == scope && it.boot == boot && it.key.is_some())
            {
                batch.extend(key.map(|key| OwnedUpdate { key, value }));
            }
            self.announce_records(peer, &scope, boot, batch);
        }
    }

    fn announce_records(
        &mut self,
        peer: PeerId,
        scope: &Scope,
        boot: BootId,
        batch: Vec<OwnedUpdate>,
    ) {
        let member = self.view.member(scope, boot).filter(|it| it.peer == peer);
        if let Some(member) = member.filter(|_| !batch.is_empty()) {
            let event = Event::Owned(member.info.id.clone(), batch);
            self.notify_sessions(scope, Some(boot), event);
        }
    }

    fn announce_member_record(
        &mut self,
        peer: PeerId,
        scope: &Scope,
        boot: BootId,
        value: Option<&[u8]>,
    ) {
        let member_record = match value.map(MemberRecord::decode) {
            Some(None) => {
                return tracing::debug!(
                    target: LOG,
                    ?peer,
                    "ignored a malformed membership record"
                );
            }
            Some(Some(member_record)) => Some(member_record),
            None => None,
        };
        let key = (scope.clone(), boot);
        match member_record {
            Some(MemberRecord::Here(info)) if !self.may_use_name(peer, &info.id.name) => {
                tracing::warn!(
                    target: LOG,
                    ?peer,
                    name = %info.id.name,
                    "ignored a member whose name is reserved for another peer"
                );
            }
            Some(MemberRecord::Here(info)) if info.id.boot == boot => {
                self.view.hosted.entry(peer).or_default().insert(key, info.clone());
                self.announce_member(scope, Announced { peer, info });
            }
            Some(MemberRecord::Here(_)) => tracing::debug!(
                target: LOG,
                ?peer,
                "ignored a membership record whose boot id does not match its key"
            ),
            gone @ (Some(MemberRecord::Failed) | None) => {
                if let Some(hosted) = self.view.hosted.get_mut(&peer) {
                    hosted.remove(&key);
                }
                if self.is_announced(peer, scope, boot) {
                    let reason = if gone.is_some() { DownReason::Failed } else { DownReason::Left };
                    self.retract(scope, boot, reason);
                }
            }
        }
    }

    fn is_announced(&self, peer: PeerId, scope: &Scope, boot: BootId) -> bool {
        self.view.member(scope, boot).is_some_and(|it| it.peer == peer)
    }

    /// Announces a member unless a newer process holds its name.
    fn announce_member(&mut self, scope: &Scope, announced: Announced) {
        let rank = |info: &MemberInfo| (info.id.incarnation, info.id.boot);
        let info = announced.info.clone();
        if let Some(known) = self.view.member(scope, info.id.boot)
            && known.info.id.name != info.id.name
        {
            self.retract(scope, info.id.boot, DownReason::Replaced);
        }
        let other = self.view.holder(scope, &info.id.name).cloned();
        if let Some(other) = other.filter(|it| it.info.id.boot != info.id.boot) {
            if rank(&other.info) > rank(&info) {
                if announced.peer == self.config.me {
                    self.lose_name(scope, info.id.boot);
                }
                return;
            }
            self.retract(scope, other.info.id.boot, DownReason::Replaced);
            if other.peer == self.config.me {
                self.lose_name(scope, other.info.id.boot);
            }
        }
        self.writes.recheck_acked_by(announced.peer);
        self.view.insert(scope, announced);
        self.notify_sessions(scope, None, Event::MemberUp(info.clone()));
        self.forget_predecessors(scope, &info.id.name);
    }

    fn retract(&mut self, scope: &Scope, boot: BootId, reason: DownReason) {
        if let Some(gone) = self.view.remove(scope, boot) {
            if reason != DownReason::Left && gone.info.metadata.role() != Role::Client {
                self.keep_for_newcomers(scope, &gone);
            }
            self.notify_sessions(
                scope,
                Some(boot),
                Event::MemberDown(gone.info.id.clone(), reason),
            );
            if reason != DownReason::Replaced {
                self.announce_next_name_holder(scope, &gone.info.id.name);
            }
        }
    }

    /// Announces a member that was hidden by a name conflict, once the winner is gone.
    fn announce_next_name_holder(&mut self, scope: &Scope, name: &MemberName) {
        let view = self.view.hosted.iter().filter(|(peer, _)| self.view.peers.contains(peer));
        let hosted = view.flat_map(|(peer, hosted)| hosted.iter().map(move |it| (*peer, it)));
        let successor =
            hosted.filter(|(_, ((its, _), info))| its == scope && info.id.name == *name);
        let successor = successor.max_by_key(|(_, (_, info))| (info.id.incarnation, info.id.boot));
        let successor = successor.map(|(peer, ((_, boot), _))| (peer, *boot));
        if let Some((peer, boot)) = successor {
            let mine = |key: &OwnedKey| key.scope == *scope && key.boot == boot;
            let state = self.owned.state(peer).filter(|(key, _)| mine(key));
            let state = state.map(|(key, value)| (key, Some(value))).collect();
            self.announce(peer, state);
        }
    }

    /// Forgets failed peers whose member names have all been taken over, since they will not
    /// return.
    fn forget_predecessors(&mut self, scope: &Scope, name: &MemberName) {
        let dead: Vec<PeerId> =
            self.swim.peers().filter(|it| it.life == Life::Dead).map(|it| it.peer).collect();
        for peer in dead {
            let Some(hosted) = self.view.hosted.get(&peer) else { continue };
            let is_named = hosted.iter().any(|((its, _), it)| its == scope && it.id.name == *name);
            let mut names = hosted.iter().map(|((its, _), it)| (its, &it.id.name));
            if is_named && names.all(|(its, it)| self.view.holder(its, it).is_some()) {
                self.forget_peer(peer);
            }
        }
    }

    /// Expires a departed peer in two steps: first drops its records, and later stops redialling
    /// it.
    pub(super) fn on_long_gone(&mut self, peer: PeerId) {
        if !self.expire_records(peer) {
            self.forget_peer(peer);
        }
    }

    /// Drops the records of a failed peer that hosted members. Returns whether there were any.
    pub(super) fn expire_records(&mut self, peer: PeerId) -> bool {
        let life = self.swim.peer(peer).map(|it| it.life);
        let had_members = self.view.hosted.get(&peer).is_some_and(|it| !it.is_empty())
            && !self.view.is_client(peer);
        let has_records = life == Some(Life::Dead) && had_members && self.owned.at(peer) > 0;
        if has_records {
            self.owned.drop_owner(peer);
            self.timers.arm(Timer::ExpirePeer(peer), self.now.mono + FAILED_PEER_RETENTION);
        }
        has_records
    }

    /// Forgets a peer that is dead or has left.
    fn forget_peer(&mut self, peer: PeerId) {
        if self.swim.peer(peer).is_none_or(|it| it.life < Life::Dead) {
            return;
        }
        self.disconnect(peer);
        self.timers.disarm(Timer::ExpirePeer(peer));
        self.owned.drop_owner(peer);
        self.shared.forget(peer);
        self.view.hosted.remove(&peer);
        self.view.merges.remove(&peer);
        self.required.remove(&peer);
        self.skew.forget(peer);
        self.swim.forget(peer);
    }
}
