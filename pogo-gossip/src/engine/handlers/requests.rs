//! Serves the requests and queries of sessions.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberId, Scope},
    membership::{MembershipError, OwnedUpdate, Put, PutOutcome},
    node::MembershipRequest,
    record::Key,
};

use crate::{
    engine::{
        CallId, Engine, SessionId,
        links::Purpose,
        quorum::Quorum,
        topology::Topology,
        writes::{Payload, Waiter},
    },
    message::Message,
    owned_records::OwnedKey,
    peer::{Address, PeerId},
    shared_records::{KEY_MAX, Merged, ScopedKey, VALUE_MAX},
};

impl<A: Address> Engine<A> {
    /// Returns the addresses of the members visible to `session`.
    pub fn addresses(&self, session: SessionId) -> Vec<(BootId, A)> {
        let Some(session) = self.sessions.get(session) else { return Vec::new() };
        let addrs = self.swim.all().into_iter().map(|state| (state.peer, state.addr));
        let addrs: BTreeMap<PeerId, A> = addrs.collect();
        let members = self.view.members(session.scope());
        members
            .filter_map(|member| Some((member.info.id.boot, addrs.get(&member.peer)?.clone())))
            .collect()
    }

    /// Returns the local copies of a member's owned records, with `None` for each missing key.
    ///
    /// # Errors
    /// Returns `SessionEnded` if the session is not live, or `Unavailable` if the member is not in
    /// the view.
    pub fn owned(
        &self,
        session: SessionId,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let scope = self.sessions.live(session).ok_or(MembershipError::SessionEnded)?.scope();
        let seen = self.view.member(scope, member.boot).filter(|seen| seen.info.id == *member);
        let peer = seen.map(|seen| seen.peer).ok_or_else(|| MembershipError::Unavailable {
            backend: self.config.backend,
            reason: format!("{member} is not a known live member"),
        })?;

        let owned_key = |key: &Key| OwnedKey {
            scope: scope.clone(),
            boot: member.boot,
            key: Some(key.clone()),
        };
        Ok(keys.iter().map(|key| self.owned.get(peer, &owned_key(key))).collect())
    }

    pub(in crate::engine) fn on_request(
        &mut self,
        id: SessionId,
        call: CallId,
        request: MembershipRequest,
    ) {
        let Some(session) = self.sessions.live(id) else {
            return self.env.refuse(call, MembershipError::SessionEnded);
        };
        let scope = session.scope().clone();
        let boot = session.boot();
        let backend = self.config.backend;
        let unsupported = |what| MembershipError::Unsupported { backend, what };

        match request {
            MembershipRequest::SetStatus(status) => {
                if let Some(info) = self.sessions.set_status(id, status) {
                    self.publish_member(id, &scope, info, Vec::new(), Waiter::Call(call));
                }
            }
            MembershipRequest::Publish(batch) => {
                match too_large(batch.iter().map(|update| (&update.key, &update.value))) {
                    Some(error) => self.env.refuse(call, error),
                    None => self.publish(owned_updates(&scope, boot, batch), Waiter::Call(call)),
                }
            }
            MembershipRequest::Put(_) | MembershipRequest::PutToQuorum(..)
                if self.skew.needs_sample(self.env.now) =>
            {
                self.defer_for_clock_sample(id, call, request);
            }
            MembershipRequest::Put(puts) => self.put(&scope, boot, puts, None, call),
            MembershipRequest::PutToQuorum(puts, size) => {
                let quorum = Quorum::new(&scope, size, &self.topology());
                self.put(&scope, boot, puts, Some(quorum), call);
            }
            MembershipRequest::Get(keys) => self.read(&scope, keys, None, call),
            MembershipRequest::GetFromQuorum(keys, size) => {
                let quorum = Quorum::new(&scope, size, &self.topology());
                self.read(&scope, keys, Some(quorum), call);
            }
            MembershipRequest::Collect(batch) => self.on_collect(&scope, batch, call),
            MembershipRequest::Dump(_, quorum) => self.begin_dump(scope, quorum, call),
            MembershipRequest::Leave => {
                let ready = self.writes.delay_leave(id, call, &mut self.env);
                self.complete_leaves(ready);
            }
            MembershipRequest::Acquire(_)
            | MembershipRequest::Release(_)
            | MembershipRequest::Epoch(_) => self.env.refuse(call, unsupported("claims")),
            MembershipRequest::Stamps(_) => self.env.refuse(call, unsupported("stamp reads")),
            _ => self.env.refuse(call, unsupported("this request")),
        }
    }

    /// Merges records locally and replicates them. Their preconditions are ignored, because gossip
    /// has no compare-and-set.
    fn put(
        &mut self,
        scope: &Scope,
        author: BootId,
        puts: Vec<Put>,
        quorum: Option<Quorum>,
        call: CallId,
    ) {
        let size_error = too_large(puts.iter().map(|put| (&put.key, &put.record.value)));
        if let Some(error) = size_error.or_else(|| self.skew.check_jump(self.env.now).err()) {
            return self.env.refuse(call, error);
        }

        self.shared.reserve(puts.len());
        let mut written = Vec::with_capacity(puts.len());
        let mut outcomes = Vec::with_capacity(puts.len());
        for Put { key, record, .. } in puts {
            let scoped = ScopedKey { scope: scope.clone(), key };
            outcomes.push(match self.shared.merge_copy(&scoped, &record) {
                // A duplicate counts as applied, since peers may still lack it.
                Merged::Applied | Merged::Known => {
                    written.push((scoped, record));
                    PutOutcome::Applied
                }
                Merged::Stale => PutOutcome::Stale { current: self.shared.get(&scoped).cloned() },
            });
        }

        if self.sessions.has_listener(scope, Some(author)) {
            self.sessions.notify_shared(written.clone(), Some(author), &mut self.env);
        }

        let quorum = quorum.filter(|_| !written.is_empty());
        let payload = Payload::Shared { records: written.clone(), outcomes };
        if let Some(write) = self.await_acks(Waiter::Call(call), payload, quorum) {
            let links = self.links.for_broadcast(|_, _| true);
            self.send_paced(links, Purpose::Write(write), written);
        }
    }

    fn read(&mut self, scope: &Scope, keys: Vec<Key>, quorum: Option<Quorum>, call: CallId) {
        let keys = keys.into_iter().map(|key| ScopedKey { scope: scope.clone(), key }).collect();
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let requests = self.reads.begin(call, keys, quorum, &topology, &self.shared, &mut self.env);
        for (link, request) in requests {
            self.links.send(link, request, &mut self.env);
        }
    }

    /// Probes every peer, if a session needs quorum probes (R17).
    pub(in crate::engine) fn send_quorum_probes(&mut self) {
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let window = self.config.timing.detection;
        let round = self.quorum_probes.begin_round(window, &topology, &mut self.env);
        let Some((round, links)) = round else { return };

        for link in links {
            self.links.send(link, Message::Ask(round), &mut self.env);
        }

        // Other members in this process need no probe, so this peer answers for them.
        self.quorum_probes.on_reply(
            self.config.me,
            round,
            &self.sessions,
            &self.view,
            &mut self.env,
        );
    }
}

fn owned_updates(
    scope: &Scope,
    boot: BootId,
    batch: Vec<OwnedUpdate>,
) -> Vec<(OwnedKey, Option<Bytes>)> {
    let key = |key: Key| OwnedKey { scope: scope.clone(), boot, key: Some(key) };
    batch.into_iter().map(|update| (key(update.key), update.value)).collect()
}

/// Returns an error if a key or value exceeds the size limits that peers enforce.
fn too_large<'a>(
    mut records: impl Iterator<Item = (&'a Key, &'a Option<Bytes>)>,
) -> Option<MembershipError> {
    records.find_map(|(key, value)| {
        let key = key.as_str().len();
        let value = value.as_ref().map_or(0, Bytes::len);
        let (len, max) = if key > KEY_MAX { (key, KEY_MAX) } else { (value, VALUE_MAX) };
        (len > max).then_some(MembershipError::TooLarge { len, max })
    })
}
