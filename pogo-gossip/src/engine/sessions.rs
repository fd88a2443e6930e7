//! Membership sessions of the supervisors in this process.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberId, Scope},
    membership::{
        Event, MemberInfo, MemberMetadata, MemberStatus, MembershipError, NameChoice, OwnedUpdate,
        Role,
    },
    node::{Answer, MembershipRequest},
    record::{Key, Record},
};

use super::{
    CallId, Engine, Output, SessionId,
    naming::Attempt,
    timers::Timer,
    view::{Announced, MemberRecord},
    writes::Waiter,
};
use crate::{
    LOG,
    owned_records::OwnedKey,
    peer::{Address, PeerId},
    shared_records::{KEY_MAX, VALUE_MAX},
};

/// Number of records per snapshot event.
const CHUNK: usize = 512;
/// Maximum number of member failures buffered for a joining session. The newest are kept.
const MAX_MISSED_FAILURES: usize = 64;

/// One supervisor's membership session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) scope: Scope,
    pub(super) boot: BootId,
    pub(super) metadata: Arc<MemberMetadata>,
    pub(super) state: State,
    /// Members that failed during the join, with their last published records.
    missed: Vec<(MemberId, Vec<OwnedUpdate>)>,
}

/// Life cycle state of a session.
#[derive(Debug)]
pub(super) enum State {
    /// Waiting for cluster bootstrap, then for a name.
    Joining(Attempt),
    /// The member has joined.
    Live(MemberInfo),
    /// The member left or was evicted, but the session has not been dropped yet.
    Ended,
}

/// All sessions of this peer.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    all: BTreeMap<SessionId, Session>,
}

impl Sessions {
    pub(super) fn open(
        &mut self,
        id: SessionId,
        scope: Scope,
        name: NameChoice,
        boot: BootId,
        metadata: MemberMetadata,
    ) {
        let state = State::Joining(Attempt::new(name));
        let metadata = Arc::new(metadata);
        self.all.insert(id, Session { scope, boot, metadata, state, missed: Vec::new() });
    }

    pub(super) fn get(&self, id: SessionId) -> Option<&Session> {
        self.all.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.all.get_mut(&id)
    }

    pub(super) fn remove(&mut self, id: SessionId) -> Option<Session> {
        self.all.remove(&id)
    }

    /// Returns the sessions that are still joining.
    pub(super) fn joining(&self) -> Vec<SessionId> {
        let joining = self.all.iter().filter(|(_, it)| matches!(it.state, State::Joining(_)));
        joining.map(|(id, _)| *id).collect()
    }

    /// Returns whether this peer has sessions, and none of them may form a cluster.
    pub(super) fn are_all_clients(&self) -> bool {
        !self.all.is_empty() && self.all.values().all(|it| it.metadata.role() == Role::Client)
    }

    /// Returns the joining sessions in `scope`, except those with boot id `but`.
    fn joining_in(&self, scope: &Scope, but: BootId) -> Vec<SessionId> {
        let joining = self.all.iter().filter(|(_, it)| matches!(it.state, State::Joining(_)));
        joining.filter(|(_, it)| it.scope == *scope && it.boot != but).map(|(id, _)| *id).collect()
    }

    /// Returns the newest session of a local member.
    pub(super) fn of(&self, scope: &Scope, boot: BootId) -> Option<SessionId> {
        let of = self.all.iter().filter(|(_, it)| !matches!(it.state, State::Ended));
        of.filter(|(_, it)| it.scope == *scope && it.boot == boot).map(|(id, _)| *id).next_back()
    }

    /// Returns the other live sessions with the same scope and boot id as `id`.
    fn former(&self, id: SessionId, scope: &Scope, boot: BootId) -> Vec<SessionId> {
        let live = self.all.iter().filter(|(_, it)| matches!(it.state, State::Live(_)));
        let same =
            live.filter(|(other, it)| **other != id && it.scope == *scope && it.boot == boot);
        same.map(|(other, _)| *other).collect()
    }

    pub(super) fn live_in(&self, scope: &Scope) -> impl Iterator<Item = (SessionId, BootId)> {
        let live = self.all.iter().filter(|(_, it)| matches!(it.state, State::Live(_)));
        live.filter(move |(_, it)| it.scope == *scope).map(|(id, it)| (*id, it.boot))
    }
}

impl<A: Address> Engine<A> {
    /// Returns whether `scope` has a live session other than `author`'s. Usually it does not, and
    /// the caller can skip building an event.
    pub(super) fn has_listener(&self, scope: &Scope, author: Option<BootId>) -> bool {
        self.sessions.live_in(scope).any(|(_, boot)| author != Some(boot))
    }

    /// Sends an event to all live sessions in `scope` except `author`'s.
    pub(super) fn notify_sessions(&mut self, scope: &Scope, author: Option<BootId>, event: Event) {
        let told = self.sessions.live_in(scope).filter(|(_, boot)| author != Some(*boot));
        let told: Vec<_> = told.collect();
        for (event, (session, _)) in std::iter::repeat_n(event, told.len()).zip(told) {
            self.emit(Output::Event { session, event });
        }
    }

    /// Returns the addresses of the members visible to `session`.
    pub fn addresses(&self, session: SessionId) -> Vec<(BootId, A)> {
        let Some(session) = self.sessions.get(session) else { return Vec::new() };
        let addrs = self.swim.all().into_iter().map(|it| (it.peer, it.addr));
        let addrs: BTreeMap<PeerId, A> = addrs.collect();
        let members = self.view.members(&session.scope);
        members.filter_map(|it| Some((it.info.id.boot, addrs.get(&it.peer)?.clone()))).collect()
    }

    /// Sends the full cluster state to a session that has just joined.
    pub(super) fn send_snapshot(&mut self, session: SessionId) {
        let Some(Session { scope, boot, .. }) = self.sessions.get(session) else { return };
        let (scope, boot) = (scope.clone(), *boot);
        let mut events = vec![Event::Reset { rolled_back: false }];
        let members: Vec<_> = self.view.members(&scope).cloned().collect();
        events.extend(members.iter().map(|it| Event::MemberUp(it.info.clone())));
        let records: Vec<(Key, Record)> =
            self.shared.in_scope(&scope).map(|(k, r)| (k.clone(), r.clone())).collect();
        events.extend(records.chunks(CHUNK).map(|part| Event::Shared(part.to_vec())));
        for member in members.iter().filter(|it| it.info.id.boot != boot) {
            let updates = self.published_by(&scope, member);
            if !updates.is_empty() {
                events.push(Event::Owned(member.info.id.clone(), updates));
            }
        }
        let missed = self.sessions.get_mut(session).map(|it| std::mem::take(&mut it.missed));
        let is_gone = |(id, _): &(MemberId, _)| self.view.member(&scope, id.boot).is_none();
        let missed = missed.unwrap_or_default().into_iter().filter(is_gone);
        events.extend(missed.map(|(id, updates)| Event::Lost(id, updates)));
        events.extend(self.may_have_unknown_members().then_some(Event::StrangerLost));
        events.push(Event::Synced);
        for event in events {
            self.emit(Output::Event { session, event });
        }
    }

    /// Returns the local copy of the records that `member` has published.
    pub(super) fn published_by(&self, scope: &Scope, member: &Announced) -> Vec<OwnedUpdate> {
        let boot = member.info.id.boot;
        let records = self.owned.state(member.peer);
        let of_member = records.filter(|(key, _)| key.scope == *scope && key.boot == boot);
        let updates = of_member
            .filter_map(|(key, value)| Some(OwnedUpdate { key: key.key?, value: Some(value) }));
        updates.collect()
    }

    /// Buffers a member failure for joining sessions, which would otherwise never learn of it.
    pub(super) fn keep_for_newcomers(&mut self, scope: &Scope, gone: &Announced) {
        let newcomers = self.sessions.joining_in(scope, gone.info.id.boot);
        if newcomers.is_empty() {
            return;
        }
        let updates = self.published_by(scope, gone);
        for id in newcomers {
            let Some(session) = self.sessions.get_mut(id) else { continue };
            if session.missed.len() >= MAX_MISSED_FAILURES {
                session.missed.remove(0);
            }
            session.missed.push((gone.info.id.clone(), updates.clone()));
        }
    }

    pub(super) fn on_request(&mut self, id: SessionId, call: CallId, request: MembershipRequest) {
        let live = self.sessions.get(id).and_then(|session| match &session.state {
            State::Live(info) => Some((session.scope.clone(), info.clone())),
            State::Joining(_) | State::Ended => None,
        });
        let Some((scope, info)) = live else {
            return self.refuse(call, MembershipError::SessionEnded);
        };
        let boot = info.id.boot;
        let (backend, waiter) = (self.config.backend, Waiter::Call(call));
        match request {
            MembershipRequest::SetStatus(status) => self.set_status(id, info, status, call),
            MembershipRequest::Publish(batch) => {
                match too_large(batch.iter().map(|it| (&it.key, &it.value))) {
                    Some(error) => self.refuse(call, error),
                    None => self.publish(owned_updates(&scope, boot, batch), waiter),
                }
            }
            MembershipRequest::Put(_) | MembershipRequest::PutToQuorum(..)
                if self.needs_clock_sample() =>
            {
                self.defer_for_clock_sample(id, call, request);
            }
            MembershipRequest::Put(puts) => self.on_put(&scope, boot, puts, None, call),
            MembershipRequest::PutToQuorum(puts, size) => {
                self.on_put(&scope, boot, puts, Some(self.quorum(&scope, size)), call);
            }
            MembershipRequest::Get(keys) => self.ask(&scope, keys, None, call),
            MembershipRequest::GetFromQuorum(keys, size) => {
                self.ask(&scope, keys, Some(self.quorum(&scope, size)), call);
            }
            MembershipRequest::Collect(batch) => self.on_collect(&scope, batch, call),
            MembershipRequest::Leave => self.on_leave(id, call),
            MembershipRequest::Acquire(_)
            | MembershipRequest::Release(_)
            | MembershipRequest::Epoch(_) => {
                self.refuse(call, MembershipError::Unsupported { backend, what: "claims" });
            }
            MembershipRequest::Stamps(_) => {
                self.refuse(call, MembershipError::Unsupported { backend, what: "stamp reads" });
            }
            _ => {
                let what = "this request";
                self.refuse(call, MembershipError::Unsupported { backend, what });
            }
        }
    }

    pub(super) fn leave(&mut self, id: SessionId, call: CallId) {
        match self.sessions.get(id) {
            Some(Session { scope, boot, state: State::Live(_), .. }) => {
                let (scope, boot) = (scope.clone(), *boot);
                self.end(id);
                self.publish_gone(&scope, boot, None, Waiter::Call(call));
            }
            _ => self.refuse(call, MembershipError::SessionEnded),
        }
    }

    fn set_status(
        &mut self,
        id: SessionId,
        mut info: MemberInfo,
        status: MemberStatus,
        call: CallId,
    ) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        info.status = status;
        session.state = State::Live(info.clone());
        let scope = session.scope.clone();
        self.publish_member(&scope, info, Waiter::Call(call));
    }

    /// Publishes the membership record of a local member.
    pub(super) fn publish_member(&mut self, scope: &Scope, info: MemberInfo, waiter: Waiter) {
        self.publish_member_record(scope, info, Vec::new(), waiter);
    }

    /// Publishes a newly joined member. On a rejoin, evicts its previous session and removes that
    /// session's records.
    pub(super) fn publish_joined(
        &mut self,
        id: SessionId,
        scope: &Scope,
        info: MemberInfo,
        waiter: Waiter,
    ) {
        let boot = info.id.boot;
        for former in self.sessions.former(id, scope, boot) {
            self.end(former);
            self.emit(Output::Event { session: former, event: Event::Evicted });
        }
        let own = self.owned.state(self.config.me).map(|(key, _)| key);
        let own = own.filter(|it| it.scope == *scope && it.boot == boot && it.key.is_some());
        let ended = own.map(|key| (key, None)).collect();
        self.publish_member_record(scope, info, ended, waiter);
    }

    fn publish_member_record(
        &mut self,
        scope: &Scope,
        info: MemberInfo,
        mut updates: Vec<(OwnedKey, Option<Bytes>)>,
        waiter: Waiter,
    ) {
        let key = OwnedKey { scope: scope.clone(), boot: info.id.boot, key: None };
        match postcard::to_allocvec(&MemberRecord::Here(info)) {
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
        let me = self.config.me;
        let own = self.owned.state(me).map(|(key, _)| key);
        let own = own.filter(|key| key.scope == *scope && key.boot == boot);
        let mut updates: Vec<_> = own.map(|key| (key, None)).collect();
        if let (Some((_, value)), Some(member_record)) = (updates.first_mut(), member_record) {
            *value = postcard::to_allocvec(member_record).ok().map(Bytes::from);
        }
        self.publish(updates, waiter);
    }

    pub(super) fn refuse(&mut self, call: CallId, error: MembershipError) {
        self.emit(Output::Answer { call, answer: Answer::Failed(error) });
    }

    /// Marks the session as ended.
    fn end(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.state = State::Ended;
        }
        self.timers.disarm(Timer::Naming(id));
    }

    /// Handles losing a name to a newer process. A live session is evicted and may rejoin under
    /// another name.
    pub(super) fn lose_name(&mut self, scope: &Scope, boot: BootId) {
        let Some(id) = self.sessions.of(scope, boot) else { return };
        let Some(session) = self.sessions.get_mut(id) else { return };
        match &mut session.state {
            State::Joining(attempt) => attempt.lose(),
            State::Live(_) => {
                tracing::info!(target: LOG, session = ?id, "evicted: a newer process has taken this member's name");
                self.end(id);
                self.emit(Output::Event { session: id, event: Event::Evicted });
                // Report a failure rather than a leave, because the member's children are still
                // running (R17).
                self.publish_gone(scope, boot, Some(&MemberRecord::Failed), Waiter::Nobody);
            }
            State::Ended => {}
        }
    }

    /// Handles a dropped session. Its member counts as crashed unless it has already left.
    pub(super) fn on_drop(&mut self, id: SessionId) {
        self.timers.disarm(Timer::Naming(id));
        self.stop_quorum_probes(id);
        if let Some(Session { scope, boot, state, .. }) = self.sessions.remove(id) {
            match state {
                State::Live(_) => {
                    let failed = Some(&MemberRecord::Failed);
                    return self.publish_gone(&scope, boot, failed, Waiter::Nobody);
                }
                State::Joining(_) => self.withdraw_join(&scope, boot),
                State::Ended => {}
            }
        }
        // Announce the leave even if the join never finished, so that peers do not keep redialling.
        if self.sessions.all.is_empty() && !self.has_left() {
            self.swim.leave(self.now.mono);
            self.settle();
            self.close_all();
        }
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
        let asker = self.sessions.get(session).filter(|it| matches!(it.state, State::Live(_)));
        let scope = &asker.ok_or(MembershipError::SessionEnded)?.scope;
        let seen = self.view.member(scope, member.boot).filter(|it| it.info.id == *member);
        let peer = seen.map(|it| it.peer).ok_or_else(|| MembershipError::Unavailable {
            backend: self.config.backend,
            reason: format!("{member} is not a known live member"),
        })?;
        let key = |key: &Key| OwnedKey {
            scope: scope.clone(),
            boot: member.boot,
            key: Some(key.clone()),
        };
        Ok(keys.iter().map(|it| self.owned.get(peer, &key(it))).collect())
    }

    /// Delivers the result of a write to its waiter.
    pub(super) fn answer(&mut self, waiter: Waiter, answer: Answer) {
        match waiter {
            Waiter::Call(call) => self.emit(Output::Answer { call, answer }),
            Waiter::Name(session, suffix) => self.name_is_known(session, suffix),
            Waiter::Nobody => {}
        }
    }
}

fn owned_updates(
    scope: &Scope,
    boot: BootId,
    batch: Vec<OwnedUpdate>,
) -> Vec<(OwnedKey, Option<Bytes>)> {
    let key = |key: Key| OwnedKey { scope: scope.clone(), boot, key: Some(key) };
    batch.into_iter().map(|it| (key(it.key), it.value)).collect()
}

/// Returns an error if a key or value exceeds the size limits that peers enforce.
pub(super) fn too_large<'a>(
    mut records: impl Iterator<Item = (&'a Key, &'a Option<Bytes>)>,
) -> Option<MembershipError> {
    records.find_map(|(key, value)| {
        let (key, value) = (key.as_str().len(), value.as_ref().map_or(0, Bytes::len));
        let (len, max) = if key > KEY_MAX { (key, KEY_MAX) } else { (value, VALUE_MAX) };
        (len > max).then_some(MembershipError::TooLarge { len, max })
    })
}
