//! The membership view: the peers and members that are visible to sessions.
//!
//! A live peer enters the view once its owned records are replicated up to the version that it
//! advertised. Sessions therefore never see stale reports from a returning peer. The view has one
//! member per name; on a conflict, the newer process wins.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName, Scope},
    membership::{MemberInfo, MemberStatus, OwnedUpdate, Role},
};
use serde::{Deserialize, Serialize};

use super::voters::Standing;
use crate::{
    owned_records::OwnedStore,
    peer::{PeerId, Update},
    voter_list::{Applicant, VoterList},
};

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

    pub(super) fn decode_trailer(bytes: &[u8]) -> Option<Standing> {
        postcard::from_bytes::<(Self, Standing)>(bytes).ok().map(|(_, standing)| standing)
    }
}

/// A member that has been announced to the sessions in its scope.
#[derive(Debug, Clone)]
pub(super) struct Announced {
    pub(super) peer: PeerId,
    pub(super) info: MemberInfo,
    pub(super) standing: Standing,
}

impl Announced {
    /// Returns the member as the list of voters knows it, if it wants to vote.
    pub(super) fn applicant(&self) -> Option<Applicant> {
        let candidacy = self.standing.candidacy;
        (candidacy.is_some() || self.info.metadata.role() == Role::Voter)
            .then(|| Applicant { name: self.info.id.name.clone(), candidacy })
    }

    /// Returns the local copy of the records that the member has published.
    pub(super) fn published(&self, scope: &Scope, owned: &OwnedStore) -> Vec<OwnedUpdate> {
        let boot = self.info.id.boot;
        let records = owned.state(self.peer);
        let of_member = records.filter(|(key, _)| key.scope == *scope && key.boot == boot);
        let updates = of_member
            .filter_map(|(key, value)| Some(OwnedUpdate { key: key.key?, value: Some(value) }));
        updates.collect()
    }
}

/// The peers and members that are visible to sessions.
#[derive(Debug)]
pub(super) struct View {
    me: PeerId,
    peers: BTreeSet<PeerId>,
    members: BTreeMap<(Scope, BootId), Announced>,
    names: BTreeMap<(Scope, MemberName), BootId>,
    /// Members of each currently or formerly visible peer, including those hidden by a name
    /// conflict.
    hosted: BTreeMap<PeerId, BTreeMap<(Scope, BootId), MemberInfo>>,
    /// The highest incarnation seen under each name (R13).
    incarnations: BTreeMap<(Scope, MemberName), Incarnation>,
    /// For each peer seen alive: its SWIM incarnation number, and the owned-record version that
    /// must be replicated before it enters the view.
    required: BTreeMap<PeerId, (u64, u64)>,
    /// The lists of all scopes (R42).
    voter_lists: BTreeMap<Scope, VoterList>,
}

impl View {
    /// Creates a view that contains only the local peer.
    pub(super) fn new(me: PeerId) -> Self {
        Self {
            me,
            peers: BTreeSet::from([me]),
            members: BTreeMap::new(),
            names: BTreeMap::new(),
            hosted: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            required: BTreeMap::new(),
            voter_lists: BTreeMap::new(),
        }
    }

    /// Returns the local peer.
    pub(super) const fn me(&self) -> PeerId {
        self.me
    }

    /// Returns the number of visible peers, including the local one.
    #[cfg(feature = "runtime")]
    pub(super) fn peer_count(&self) -> usize {
        self.peers.len()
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
        let in_scope = self.members.range(first..).take_while(move |((of, _), _)| of == scope);
        in_scope.map(|(_, member)| member)
    }

    /// Iterates over the members on `peer` in any scope, except for clients.
    fn servers_on(&self, peer: PeerId) -> impl Iterator<Item = &MemberInfo> {
        let members = self.members.values().filter(move |member| member.peer == peer);
        members.map(|member| &member.info).filter(|info| info.metadata.role() != Role::Client)
    }

    /// Returns whether `peer` hosts a member that is not a client, in any scope.
    pub(super) fn hosts_member(&self, peer: PeerId) -> bool {
        self.servers_on(peer).next().is_some()
    }

    /// Returns whether `peer` hosts such a member that has finished joining.
    pub(super) fn hosts_joined_member(&self, peer: PeerId) -> bool {
        self.servers_on(peer).any(|info| info.status != MemberStatus::Joining)
    }

    /// Returns whether `peer` hosts members, and all their roles satisfy `matches`.
    fn hosts_only(&self, peer: PeerId, matches: impl Fn(Role) -> bool) -> bool {
        let hosted = self.hosted.get(&peer).filter(|members| !members.is_empty());
        hosted.is_some_and(|members| members.values().all(|member| matches(member.metadata.role())))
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
        let votes = |info: &MemberInfo| {
            info.status != MemberStatus::Joining && info.metadata.role() == Role::Voter
        };

        // A voter may not know yet that it has been replaced.
        let list = self.voter_list(scope);
        let is_listed = move |member: &Announced| {
            member.applicant().is_some_and(|applicant| applicant.votes(list))
        };

        let listed = members.filter(move |(_, member)| votes(&member.info) && is_listed(member));
        listed.map(|(_, member)| member.peer)
    }

    /// Returns the peers that host a voter of any scope.
    pub(super) fn all_voter_hosts(&self) -> BTreeSet<PeerId> {
        let voters =
            self.members.values().filter(|member| member.info.metadata.role() == Role::Voter);
        voters.map(|member| member.peer).collect()
    }

    /// Returns whether `peer` hosts a member that votes, or wants to.
    pub(super) fn hosts_applicant(&self, peer: PeerId) -> bool {
        self.members.values().any(|member| member.peer == peer && member.applicant().is_some())
    }

    pub(super) fn voter_list(&self, scope: &Scope) -> Option<&VoterList> {
        self.voter_lists.get(scope)
    }

    /// Replaces the list of `scope`, and returns whether it has changed.
    pub(super) fn set_voter_list(&mut self, scope: &Scope, list: VoterList) -> bool {
        self.voter_lists.insert(scope.clone(), list).as_ref() != self.voter_list(scope)
    }

    /// Returns the peers that host voters, if the cluster also has non-voters and fewer than `limit` such peers.
    pub(super) fn chosen_voters(&self, limit: usize) -> Option<BTreeSet<PeerId>> {
        let votes = |member: &&Announced| member.info.metadata.role() == Role::Voter;
        self.members.values().find(|member| !votes(member))?;
        let peers: BTreeSet<_> =
            self.members.values().filter(votes).map(|member| member.peer).collect();
        (peers.len() < limit).then_some(peers)
    }

    /// Returns the names of the members on `peer`, in all scopes.
    pub(super) fn names_at(&self, peer: PeerId) -> BTreeSet<&str> {
        let members = self.members.values().filter(|member| member.peer == peer);
        members.map(|member| member.info.id.name.as_str()).collect()
    }

    pub(super) fn incarnation(&self, scope: &Scope, name: &MemberName) -> Incarnation {
        self.incarnations.get(&(scope.clone(), name.clone())).copied().unwrap_or_default()
    }

    pub(super) fn is_announced(&self, peer: PeerId, scope: &Scope, boot: BootId) -> bool {
        self.member(scope, boot).is_some_and(|member| member.peer == peer)
    }

    pub(super) fn was_seen_alive(&self, peer: PeerId) -> bool {
        self.required.contains_key(&peer)
    }

    /// Returns whether a member of `peer` has been seen since the peer last entered the view.
    pub(super) fn knows_members_of(&self, peer: PeerId) -> bool {
        self.hosted.contains_key(&peer)
    }

    /// Returns whether `peer` hosted a member that is not a client when it was last visible.
    pub(super) fn had_servers(&self, peer: PeerId) -> bool {
        self.hosted.get(&peer).is_some_and(|members| !members.is_empty()) && !self.is_client(peer)
    }

    /// Iterates over the members that `peer` hosted when it was last visible.
    pub(super) fn hosted_by(&self, peer: PeerId) -> impl Iterator<Item = (&Scope, &MemberInfo)> {
        self.hosted.get(&peer).into_iter().flatten().map(|((scope, _), member)| (scope, member))
    }

    /// Returns the newest member that asks for `name` on a visible peer.
    pub(super) fn next_holder(&self, scope: &Scope, name: &MemberName) -> Option<(PeerId, BootId)> {
        let visible = self.hosted.iter().filter(|(peer, _)| self.peers.contains(peer));
        let hosted =
            visible.flat_map(|(peer, hosted)| hosted.iter().map(move |entry| (*peer, entry)));
        let named = hosted.filter(|(_, ((of, _), info))| of == scope && info.id.name == *name);
        let successor = named.max_by_key(|(_, (_, info))| (info.id.incarnation, info.id.boot));
        successor.map(|(peer, ((_, boot), _))| (peer, *boot))
    }

    /// Returns whether the failed `peer` hosted `name`, and all its names have been taken over.
    pub(super) fn is_replaced(&self, peer: PeerId, scope: &Scope, name: &MemberName) -> bool {
        let Some(hosted) = self.hosted.get(&peer) else { return false };
        let is_named = hosted.iter().any(|((of, _), info)| of == scope && info.id.name == *name);
        let mut names = hosted.iter().map(|((of, _), info)| (of, &info.id.name));
        is_named && names.all(|(of, hosted_name)| self.holder(of, hosted_name).is_some())
    }

    /// Records the owned-record version needed before a peer enters the view. An update with a
    /// higher SWIM incarnation number overrides earlier ones.
    pub(super) fn require<A>(&mut self, update: &Update<A>) {
        let required = self.required.entry(update.peer).or_default();
        *required = (update.refutation, update.owned).max(*required);
    }

    /// Adds a live peer if its records, replicated up to `version`, are up to date. Returns whether
    /// it has entered the view.
    pub(super) fn add_peer(&mut self, peer: PeerId, version: u64) -> bool {
        let (_, required) = self.required.get(&peer).copied().unwrap_or_default();
        let is_added = version >= required && self.peers.insert(peer);
        if is_added {
            self.hosted.remove(&peer);
        }
        is_added
    }

    /// Removes `peer` if it is visible, and returns the members that the caller must retract.
    pub(super) fn remove_peer(&mut self, peer: PeerId) -> Vec<(Scope, BootId)> {
        if !self.peers.remove(&peer) {
            return Vec::new();
        }
        let gone = self.members.iter().filter(|(_, member)| member.peer == peer);
        gone.map(|(key, _)| key.clone()).collect()
    }

    /// Drops what is still known about a peer that has been removed.
    pub(super) fn forget_peer(&mut self, peer: PeerId) {
        self.hosted.remove(&peer);
        self.required.remove(&peer);
    }

    /// Records that `peer` hosts a member, which a name conflict may hide.
    pub(super) fn add_hosted(&mut self, peer: PeerId, scope: &Scope, info: MemberInfo) {
        self.hosted.entry(peer).or_default().insert((scope.clone(), info.id.boot), info);
    }

    pub(super) fn remove_hosted(&mut self, peer: PeerId, scope: &Scope, boot: BootId) {
        if let Some(hosted) = self.hosted.get_mut(&peer) {
            hosted.remove(&(scope.clone(), boot));
        }
    }

    /// Makes a member visible, as the holder of its name.
    pub(super) fn insert(&mut self, scope: &Scope, announced: Announced) {
        let MemberId { name, incarnation, boot } = announced.info.id.clone();
        let key = (scope.clone(), name);
        let highest = self.incarnations.entry(key.clone()).or_default();
        *highest = incarnation.max(*highest);
        self.names.insert(key, boot);
        self.members.insert((scope.clone(), boot), announced);
    }

    pub(super) fn remove(&mut self, scope: &Scope, boot: BootId) -> Option<Announced> {
        let gone = self.members.remove(&(scope.clone(), boot))?;
        let key = (scope.clone(), gone.info.id.name.clone());
        if self.names.get(&key) == Some(&boot) {
            self.names.remove(&key);
        }
        Some(gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{alive, peer};

    #[test]
    fn peer_enters_once_the_version_of_its_newest_incarnation_is_replicated() {
        let mut view = View::new(peer(1));
        view.require(&Update { refutation: 1, owned: 5, ..alive(2) });
        view.require(&Update { refutation: 0, owned: 9, ..alive(2) });
        assert!(!view.add_peer(peer(2), 4));
        assert!(view.add_peer(peer(2), 5));
        assert!(!view.add_peer(peer(2), 5), "a visible peer should not enter again");
    }
}
