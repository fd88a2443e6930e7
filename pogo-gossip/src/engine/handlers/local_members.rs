//! Publishes and withdraws the owned records of the members in this process.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberName, Scope},
    membership::{MemberInfo, MembershipError},
};

use crate::{
    LOG,
    engine::{
        Engine, SessionId,
        view::MemberRecord,
        writes::{Leave, Payload, Waiter},
    },
    message::Message,
    owned_records::OwnedKey,
    peer::Address,
};

impl<A: Address> Engine<A> {
    /// Updates this peer's owned records and replicates the change.
    pub(super) fn publish(&mut self, updates: Vec<(OwnedKey, Option<Bytes>)>, waiter: Waiter) {
        let before = self.owned.at(self.config.me);
        let is_news = |key: &OwnedKey| {
            key.key.is_none() || self.sessions.has_listener(&key.scope, Some(key.boot))
        };
        let news = updates.iter().filter(|(key, _)| is_news(key)).cloned().collect();

        let at = self.owned.publish(updates);
        if at != before {
            self.swim.set_owned(at);
            self.announce(self.config.me, news);
            for delta in self.owned.delta_since(self.config.me, before) {
                let links = self.links.for_broadcast(|_, _| true);
                self.links.send_to_all(links, Message::Owned(delta), &mut self.env);
            }
        }

        self.await_acks(waiter, Payload::Owned(at), None);
    }

    /// Publishes a joining member under `name`. On a rejoin, evicts its previous session and removes
    /// that session's records.
    pub(super) fn publish_joining(&mut self, id: SessionId, name: MemberName, waiter: Waiter) {
        let Some(session) = self.sessions.get(id) else { return };
        let scope = session.scope().clone();
        let info = session.member_named(name, &self.view, self.env.now.wall);

        self.sessions.evict_former(&scope, info.id.boot, &mut self.env);
        let reports = self.keys_of(&scope, info.id.boot).filter(|owned| owned.key.is_some());
        let removals = reports.map(|key| (key, None)).collect();
        self.publish_member(id, &scope, info, removals, waiter);
    }

    /// Publishes the membership record of a local member, together with `updates`.
    pub(super) fn publish_member(
        &mut self,
        id: SessionId,
        scope: &Scope,
        mut info: MemberInfo,
        mut updates: Vec<(OwnedKey, Option<Bytes>)>,
        waiter: Waiter,
    ) {
        let key = OwnedKey { scope: scope.clone(), boot: info.id.boot, key: None };
        let standing = self.apply_standing(id, &mut info).unwrap_or_default();
        // 0.8.0 enforces no seal while a member lacks this flag.
        let enforces_seals = true;

        match postcard::to_vec(&(MemberRecord::Here(info), standing, enforces_seals)) {
            Ok(value) => {
                updates.push((key, Some(Bytes::from(value))));
                self.publish(updates, waiter);
            }
            Err(error) => tracing::error!(
                target: LOG,
                %error,
                "failed to encode a membership record"
            ),
        }
    }

    /// Withdraws the membership record of a failed join. Keeps the record if another session with
    /// the same boot id wrote it. That includes a `Failed` record, because lagging peers would
    /// mistake its removal for a graceful leave (R13).
    pub(super) fn withdraw_join(&mut self, scope: &Scope, boot: BootId) {
        let key = OwnedKey { scope: scope.clone(), boot, key: None };
        let member_record =
            self.owned.get(self.config.me, &key).and_then(|bytes| MemberRecord::decode(&bytes));
        if self.sessions.of(scope, boot).is_none()
            && !matches!(member_record, Some(MemberRecord::Failed))
        {
            self.publish_gone(scope, boot, None, Waiter::Nobody);
        }
    }

    /// Removes all records that a local member has published.
    fn publish_gone(
        &mut self,
        scope: &Scope,
        boot: BootId,
        member_record: Option<&MemberRecord>,
        waiter: Waiter,
    ) {
        let mut updates: Vec<_> = self.keys_of(scope, boot).map(|key| (key, None)).collect();
        // The membership record comes first, because its `key` is `None`.
        if let (Some((_, value)), Some(member_record)) = (updates.first_mut(), member_record) {
            *value = postcard::to_vec(member_record).ok().map(Bytes::from);
        }
        self.publish(updates, waiter);
    }

    /// Returns the keys of the records that a local member has published.
    fn keys_of(&self, scope: &Scope, boot: BootId) -> impl Iterator<Item = OwnedKey> {
        let own = self.owned.state(self.config.me).map(|(key, _)| key);
        own.filter(move |key| key.scope == *scope && key.boot == boot)
    }

    /// Completes leaves that no longer wait for earlier writes.
    pub(in crate::engine) fn complete_leaves(&mut self, leaves: Vec<Leave>) {
        for Leave { session, call, .. } in leaves {
            match self.sessions.leave(session, &mut self.env) {
                Some((scope, boot)) => self.publish_gone(&scope, boot, None, Waiter::Call(call)),
                None => self.env.refuse(call, MembershipError::SessionEnded),
            }
        }
    }

    /// Handles a local member that has lost its name to a newer process.
    pub(super) fn lose_name(&mut self, scope: &Scope, boot: BootId) {
        if self.sessions.lose_name(scope, boot, &mut self.env) {
            // Report a failure rather than a leave, because the member's children are still running
            // (R17).
            self.publish_gone(scope, boot, Some(&MemberRecord::Failed), Waiter::Nobody);
        }
    }

    /// Handles a dropped session. Its member counts as crashed unless it has already left.
    pub(in crate::engine) fn on_drop(&mut self, id: SessionId) {
        self.quorum_probes.disable(id);
        match self.sessions.remove(id, &mut self.env) {
            Some(session) if session.is_live() => {
                let failed = Some(&MemberRecord::Failed);
                return self.publish_gone(session.scope(), session.boot(), failed, Waiter::Nobody);
            }
            Some(session) if session.is_joining() => {
                self.withdraw_join(session.scope(), session.boot());
            }
            Some(_) | None => {}
        }

        // Announce the leave even if the join never finished, so that peers do not keep redialling.
        if self.sessions.is_empty() && !self.has_left() {
            self.swim.leave(self.env.now.mono);
            self.settle();
            self.close_all();
        }
    }
}
