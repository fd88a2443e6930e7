//! Applies changes of peers and of their owned records to the view, and notifies sessions.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberName, Scope},
    invisible::Escaped,
    membership::{DownReason, Event, MemberInfo, MemberStatus, OwnedUpdate, Role},
};

use crate::{
    LOG,
    engine::{
        Engine,
        view::{Announced, MemberRecord},
    },
    owned_records::OwnedKey,
    peer::{Address, Life, PeerId},
};

impl<A: Address> Engine<A> {
    /// Adds `peer` to the view if it is alive and its records are up to date.
    pub(super) fn add_to_view_if_synced(&mut self, peer: PeerId) {
        if self.swim.is_live(peer) && self.view.add_peer(peer, self.owned.at(peer)) {
            let state: Vec<_> =
                self.owned.state(peer).map(|(key, value)| (key, Some(value))).collect();
            self.announce(peer, state);
            self.merge_warning.on_added_to_view(peer, &self.view);
        }
    }

    /// Removes a failed or departed peer and its members from the view.
    pub(super) fn remove_from_view(&mut self, peer: PeerId) {
        let has_left = self.swim.peer(peer).is_some_and(|state| state.life == Life::Left);
        let reason = if has_left { DownReason::Left } else { DownReason::Failed };
        for (scope, boot) in self.view.remove_peer(peer) {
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
            let scope = first.scope.clone();
            let boot = first.boot;
            let batch = updates.into_iter();
            let batch =
                batch.filter_map(|(owned, value)| Some(OwnedUpdate { key: owned.key?, value }));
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
                let was_announced = self.view.is_announced(peer, &scope, boot);
                self.announce_member_record(peer, &scope, boot, value.as_deref());
                if !was_announced {
                    // A name conflict may have hidden this member, so announce its unchanged
                    // records too.
                    let is_of_member =
                        |(next, _): &(OwnedKey, _)| next.scope == scope && next.boot == boot;
                    while updates.next_if(is_of_member).is_some() {}

                    let member = self.view.member(&scope, boot);
                    let all = member.map(|member| member.published(&scope, &self.owned));
                    self.announce_records(peer, &scope, boot, all.unwrap_or_default());
                }
                continue;
            };

            let mut batch = vec![OwnedUpdate { key, value }];
            let continues_batch = |(next, _): &(OwnedKey, _)| {
                next.scope == scope && next.boot == boot && next.key.is_some()
            };
            while let Some((OwnedKey { key, .. }, value)) = updates.next_if(continues_batch) {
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
        let member = self.view.member(scope, boot).filter(|member| member.peer == peer);
        if let Some(member) = member.filter(|_| !batch.is_empty()) {
            let event = Event::Owned(member.info.id.clone(), batch);
            self.sessions.notify(scope, Some(boot), event, &mut self.env);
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

        match member_record {
            Some(MemberRecord::Here(info))
                if !self.config.trust.may_use_name(peer, &info.id.name, &self.swim) =>
            {
                tracing::warn!(
                    target: LOG,
                    ?peer,
                    name = %Escaped(&info.id.name),
                    "ignored a member whose name is reserved for another peer"
                );
            }
            Some(MemberRecord::Here(info)) if info.id.boot == boot => {
                self.view.add_hosted(peer, scope, info.clone());
                let standing = value.and_then(MemberRecord::decode_trailer).unwrap_or_default();
                self.announce_member(scope, Announced { peer, info, standing });
            }
            Some(MemberRecord::Here(_)) => tracing::debug!(
                target: LOG,
                ?peer,
                "ignored a membership record whose boot id does not match its key"
            ),
            gone @ (Some(MemberRecord::Failed) | None) => {
                self.view.remove_hosted(peer, scope, boot);
                if self.view.is_announced(peer, scope, boot) {
                    let reason = if gone.is_some() { DownReason::Failed } else { DownReason::Left };
                    self.retract(scope, boot, reason);
                }
            }
        }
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
        if let Some(other) = other.filter(|other| other.info.id.boot != info.id.boot) {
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
        let known = self.view.member(scope, info.id.boot);
        let is_only_standing =
            known.is_some_and(|known| known.info == info && known.standing != announced.standing);
        self.voters.needs_review = true;
        self.voters.needs_probes |= announced.standing.candidacy.is_some();

        self.view.insert(scope, announced);
        if !is_only_standing {
            self.sessions.notify(scope, None, Event::MemberUp(info.clone()), &mut self.env);
        }

        self.forget_predecessors(scope, &info.id.name);
    }

    fn retract(&mut self, scope: &Scope, boot: BootId, reason: DownReason) {
        if let Some(gone) = self.view.remove(scope, boot) {
            self.voters.needs_review = true;
            if reason == DownReason::Left && gone.info.status != MemberStatus::Joining {
                self.vacate_seat(scope, &gone);
            }
            if reason != DownReason::Left && gone.info.metadata.role() != Role::Client {
                self.sessions.buffer_failure(scope, &gone, &self.owned);
            }

            let event = Event::MemberDown(gone.info.id.clone(), reason);
            self.sessions.notify(scope, Some(boot), event, &mut self.env);
            if reason != DownReason::Replaced {
                self.announce_next_name_holder(scope, &gone.info.id.name);
            }
        }
    }

    /// Announces a member that was hidden by a name conflict, once the winner is gone.
    fn announce_next_name_holder(&mut self, scope: &Scope, name: &MemberName) {
        if let Some((peer, boot)) = self.view.next_holder(scope, name) {
            let is_of_member = |key: &OwnedKey| key.scope == *scope && key.boot == boot;
            let state = self.owned.state(peer).filter(|(key, _)| is_of_member(key));
            let state = state.map(|(key, value)| (key, Some(value))).collect();
            self.announce(peer, state);
        }
    }
}
