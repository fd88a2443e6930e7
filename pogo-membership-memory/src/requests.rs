//! Request handling. Each request is applied atomically and immediately.

use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{
        Answer, ClaimOutcome, DownReason, DumpPage, Event, MemberStatus, MembershipError,
        MembershipRequest, OwnedUpdate, Put, Role,
    },
    node::claim_of_state,
    record::{Key, Record, Stamp},
    time::{Now, Timestamp},
};

use super::{
    NAME,
    config::{EVERY_MEMBER, PRIMARY_SIDE},
    feed::Channel,
    hub::{Hub, ToAuthor},
    joining::unavailable,
    session::{Session, SessionId},
};

impl Hub {
    /// Executes a session's request. The caller simulates any request or response latency.
    pub fn request(&mut self, now: Now, session: SessionId, request: &MembershipRequest) -> Answer {
        self.advance(now.mono);
        let at = now.mono;
        let answer = self.check_open(session).and_then(|()| match request {
            MembershipRequest::SetStatus(status) => self.set_status(at, session, *status),
            MembershipRequest::Publish(batch) => self.publish(at, session, batch),
            MembershipRequest::Put(puts) => self.put(at, session, puts),
            MembershipRequest::Get(keys) => self.read(session, keys),
            MembershipRequest::Stamps(keys) => {
                let table = self.sides.table(self.open_session(session)?.side);
                Ok(Answer::Stamps(keys.iter().map(|key| Some(table.get(key)?.stamp)).collect()))
            }
            MembershipRequest::PutToQuorum(puts, size) => {
                self.check_quorum(session, *size)?;
                self.put(at, session, puts)
            }
            MembershipRequest::GetFromQuorum(keys, size) => {
                self.check_quorum(session, *size)?;
                if *size == EVERY_MEMBER {
                    self.check_delivered(at, session, keys)?;
                }
                self.read(session, keys)
            }
            MembershipRequest::Dump(_, quorum) => {
                quorum.map_or(Ok(()), |size| self.check_quorum(session, size))?;
                let records = self.sides.snapshot(self.open_session(session)?.side);
                Ok(Answer::Dump(self.rows.complete_dump(DumpPage::whole(records))))
            }
            MembershipRequest::Acquire(keys) => self.acquire(session, keys),
            MembershipRequest::Release(keys) => self.release(at, session, keys),
            MembershipRequest::Collect(batch) => self.collect(at, session, batch),
            MembershipRequest::Epoch(at_least) => {
                self.check_claims(session)?;
                Ok(Answer::Epoch(Some(self.claims.raise_epoch(*at_least))))
            }
            MembershipRequest::Generations => {
                Ok(Answer::Generations(self.generations(self.open_session(session)?.id.boot)))
            }
            MembershipRequest::Leave => self.leave(at, session),
            MembershipRequest::Rows(it) => self.row_request(now, session, it).map(Answer::Rows),
        });
        answer.unwrap_or_else(Answer::Failed)
    }

    /// Reads owned records of a live member.
    ///
    /// # Errors
    /// Returns `Unavailable` if the store or member is unreachable, or `SessionEnded` if the
    /// caller's session has ended.
    pub fn owned(
        &mut self,
        now: Timestamp,
        session: SessionId,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.advance(now);
        self.check_open(session)?;
        let reader = self.open_session(session)?;
        let owner = self.names.get(&member.name).and_then(|owner| self.sessions.get(owner));
        let owner = owner.filter(|owner| owner.id == *member);
        if owner.is_some_and(|owner| owner.side != reader.side) {
            return Err(unavailable("the member cannot be reached"));
        }
        let value = |key| owner.and_then(|owner| owner.owned.get(key).cloned());
        Ok(keys.iter().map(value).collect())
    }

    pub(super) fn check_open(&self, session: SessionId) -> Result<(), MembershipError> {
        let open = self.sessions.get(&session).filter(|state| !state.dead);
        let ended = self.ended.get(&session);
        let name = open.map(|state| &state.id.name).or_else(|| ended.map(|state| &state.id.name));
        match name {
            // A disconnected member cannot learn that its session has ended.
            Some(name) if self.is_disconnected(name) => {
                Err(unavailable("the store is not responding"))
            }
            Some(_) if open.is_some() => Ok(()),
            Some(_) | None => Err(MembershipError::SessionEnded),
        }
    }

    pub(super) fn open_session(&self, session: SessionId) -> Result<&Session, MembershipError> {
        self.sessions.get(&session).ok_or(MembershipError::SessionEnded)
    }

    /// Fails during a partition if the session's side lacks the quorum.
    fn check_quorum(
        &self,
        session: SessionId,
        quorum: std::num::NonZeroU32,
    ) -> Result<(), MembershipError> {
        let side = self.open_session(session)?.side;
        let members = self.sessions.values().filter(|it| it.side == side && !it.dead);
        let has_quorum = if quorum == PRIMARY_SIDE {
            side == self.sides.authority
        } else if quorum == EVERY_MEMBER {
            self.open_session(session)?.has_detected_partition()
        } else {
            members.filter(|it| it.metadata.role() == Role::Voter).count() >= quorum.get() as usize
        };
        if self.sides.is_divided() && !has_quorum {
            return Err(unavailable("the quorum is on the other side of a partition"));
        }
        Ok(())
    }

    /// Fails while a spec, fork or report is in transit for the child whose state is among `keys`.
    ///
    /// On gossip, a member responds to a read after it has received the reader's earlier writes, and has sent its own.
    /// A replacement relies on that (R41). Other events do not count, because some may always be in transit.
    fn check_delivered(
        &self,
        at: Timestamp,
        session: SessionId,
        keys: &[Key],
    ) -> Result<(), MembershipError> {
        let Some(child) = keys.iter().find_map(claim_of_state) else { return Ok(()) };
        let is_awaited = |key: &Key| match key.as_str().split_once('/') {
            Some(("spec" | "r", id)) => id == child.as_str(),
            Some(("fork", rest)) => {
                rest.split_once('/').is_some_and(|(_, id)| id == child.as_str())
            }
            Some(_) | None => false,
        };
        let has_awaited = |event: &Event| {
            matches!(event, Event::Shared(all) if all.iter().any(|(key, _)| is_awaited(key)))
                || matches!(event, Event::Owned(_, all) if all.iter().any(|it| is_awaited(&it.key)))
        };
        let side = self.open_session(session)?.side;
        let members = self.sessions.values().filter(|it| it.side == side && !it.dead);
        if members.flat_map(|it| it.feed.in_transit(at)).any(has_awaited) {
            return Err(unavailable("a member has not received the child's latest records"));
        }
        Ok(())
    }

    fn check_size(&self, value: Option<&Bytes>) -> Result<(), MembershipError> {
        let len = value.map_or(0, Bytes::len);
        let max = self.config.max_value_bytes;
        if len > max { Err(MembershipError::TooLarge { len, max }) } else { Ok(()) }
    }

    fn set_status(
        &mut self,
        at: Timestamp,
        session: SessionId,
        status: MemberStatus,
    ) -> Result<Answer, MembershipError> {
        let state = self.sessions.get_mut(&session).ok_or(MembershipError::SessionEnded)?;
        if state.status != status {
            state.status = status;
            let id = state.id.clone();
            let up = Event::MemberUp(state.info());
            self.announce(at, (session, &id), &up, ToAuthor::Yes);
        }
        Ok(Answer::Done)
    }

    fn publish(
        &mut self,
        at: Timestamp,
        session: SessionId,
        batch: &[OwnedUpdate],
    ) -> Result<Answer, MembershipError> {
        batch.iter().try_for_each(|update| self.check_size(update.value.as_ref()))?;
        let state = self.sessions.get_mut(&session).ok_or(MembershipError::SessionEnded)?;
        for OwnedUpdate { key, value } in batch {
            match value {
                Some(value) => drop(state.owned.insert(key.clone(), value.clone())),
                None => drop(state.owned.remove(key)),
            }
        }
        let id = state.id.clone();
        if !batch.is_empty() {
            let event = Event::Owned(id.clone(), batch.to_vec());
            self.announce(at, (session, &id), &event, ToAuthor::No);
        }
        Ok(Answer::Done)
    }

    fn put(
        &mut self,
        at: Timestamp,
        session: SessionId,
        puts: &[Put],
    ) -> Result<Answer, MembershipError> {
        puts.iter().try_for_each(|put| self.check_size(put.record.value.as_ref()))?;
        let writer = self.open_session(session)?;
        let side = writer.side;
        let name = writer.id.name.clone();

        // As in a real store, a strict child cannot store state where it cannot renew its claim, even after that has expired.
        let is_claimed = |put: &Put| {
            claim_of_state(&put.key).is_some_and(|it| {
                self.claims.is_held_by(session, &it) || writer.expired.contains(&it)
            })
        };
        if side != self.sides.authority && puts.iter().any(is_claimed) {
            return Err(unavailable("the claims are on the other side of a partition"));
        }

        let cas = self.config.compare_and_set;
        let table = self.sides.table(side);
        let mut outcomes = Vec::with_capacity(puts.len());
        let mut written: Vec<(Key, Record)> = Vec::new();
        for put in puts {
            let (outcome, changed) = table.put(put, cas);
            outcomes.push(outcome);
            if changed {
                written.push((put.key.clone(), put.record.clone()));
            }
        }
        if !written.is_empty() {
            let network = self.network;
            for (id, reader) in &mut self.sessions {
                // Echo the write if a snapshot is in flight. That snapshot lacks it and would make
                // it look deleted.
                let should_notify = *id != session || reader.is_reading || self.echoes_writes;
                if should_notify && reader.side == side && !reader.dead {
                    let event = Event::Shared(written.clone());
                    reader.feed.push(at, &network, Channel::Shared(name.clone()), event);
                }
            }
        }
        Ok(Answer::Put(outcomes))
    }

    fn read(&mut self, session: SessionId, keys: &[Key]) -> Result<Answer, MembershipError> {
        let side = self.open_session(session)?.side;
        let table = self.sides.table(side);
        Ok(Answer::Got(keys.iter().map(|key| table.get(key).cloned()).collect()))
    }

    /// Removes records, but only while all members are connected. A disconnected member could
    /// otherwise resurrect an older record (R19).
    fn collect(
        &mut self,
        at: Timestamp,
        session: SessionId,
        batch: &[(Key, Stamp)],
    ) -> Result<Answer, MembershipError> {
        let anyone_away = self.sides.is_divided()
            || !self.cut_off.is_empty()
            || self.sessions.values().any(|state| state.fails_at.is_some());
        let side = self.open_session(session)?.side;
        let table = self.sides.table(side);
        let gone = batch.iter().filter(|(key, stamp)| !anyone_away && table.collect(key, *stamp));
        let gone: Vec<Key> = gone.map(|(key, _)| key.clone()).collect();
        if !gone.is_empty() {
            for reader in self.sessions.values_mut() {
                reader.feed.push_barrier(at, &self.network, [Event::SharedGone(gone.clone())]);
            }
        }
        Ok(Answer::Got(batch.iter().map(|(key, _)| table.get(key).cloned()).collect()))
    }

    fn acquire(&mut self, session: SessionId, keys: &[Key]) -> Result<Answer, MembershipError> {
        self.check_claims(session)?;
        let state = self.sessions.get_mut(&session).ok_or(MembershipError::SessionEnded)?;
        let mut outcomes = Vec::with_capacity(keys.len());
        for key in keys {
            let outcome = self.claims.acquire(session, &state.id, key);
            if matches!(outcome, ClaimOutcome::HeldBy { .. }) {
                state.waiting.insert(key.clone());
            } else {
                state.waiting.remove(key);
            }
            outcomes.push(outcome);
        }
        Ok(Answer::Acquired(outcomes))
    }

    fn release(
        &mut self,
        at: Timestamp,
        session: SessionId,
        keys: &[Key],
    ) -> Result<Answer, MembershipError> {
        self.check_claims(session)?;
        let freed = self.claims.release(session, keys);
        self.notify_all_free(at, &freed);
        Ok(Answer::Done)
    }

    pub(super) fn check_claims(&self, session: SessionId) -> Result<(), MembershipError> {
        if !self.config.claims {
            return Err(MembershipError::Unsupported { backend: NAME, what: "claims" });
        }
        if self.open_session(session)?.side != self.sides.authority {
            return Err(unavailable("the claims are on the other side of a partition"));
        }
        Ok(())
    }

    fn leave(&mut self, at: Timestamp, session: SessionId) -> Result<Answer, MembershipError> {
        let state = self.open_session(session)?;
        let boot = state.id.boot;
        let has_contact = state.side == self.sides.authority;
        self.boots.remove(&boot);
        self.end_session(at, session, DownReason::Left);
        self.ended.remove(&session);
        if has_contact {
            self.free_claims(at, session);
        }
        Ok(Answer::Done)
    }
}
