//! Server-side request handling. Each request is one transaction.

use std::collections::BTreeMap;

use pogo_core::{
    id::MemberId,
    membership::{
        Answer, ClaimOutcome, DownReason, DumpCursor, DumpPage, MemberInfo, MemberStatus,
        MembershipError, MembershipRequest, OwnedUpdate, Put, PutOutcome,
    },
    mutant::is_mutated,
    record::{Key, Record, Stamp},
    time::Timestamp,
};

use super::{
    NAME, SessionId,
    keys::{Entry, Path, Value},
    server::Server,
    unavailable,
};

impl Server {
    /// Applies a session's request atomically.
    pub(super) fn apply(
        &mut self,
        at: Timestamp,
        session: SessionId,
        id: &MemberId,
        request: &MembershipRequest,
    ) -> Answer {
        if !self.is_open(id, session) {
            return Answer::Failed(MembershipError::SessionEnded);
        }
        match request {
            MembershipRequest::SetStatus(status) => self.set_status(at, session, id, *status),
            MembershipRequest::Publish(batch) => self.publish(at, session, id, batch),
            MembershipRequest::Put(puts) => self.put(at, puts),
            MembershipRequest::Get(keys) => {
                Answer::Got(keys.iter().map(|key| self.record(key).cloned()).collect())
            }
            MembershipRequest::Stamps(keys) => {
                Answer::Stamps(keys.iter().map(|key| Some(self.record(key)?.stamp)).collect())
            }
            MembershipRequest::Dump(cursor, _)
                if is_mutated("save reads one entity after another") =>
            {
                Answer::Dump(self.next_record(cursor.as_ref()))
            }
            MembershipRequest::Dump(..) => Answer::Dump(DumpPage::whole(self.records())),
            MembershipRequest::Collect(batch) => self.collect(at, batch),
            MembershipRequest::Acquire(keys) => self.acquire(at, session, id, keys),
            MembershipRequest::Release(keys) => self.release(at, session, keys),
            // Only data loss raises the epoch of this model, so a snapshot has none.
            MembershipRequest::Epoch(0) => Answer::Epoch(None),
            MembershipRequest::Leave => {
                self.revoke(at, session, DownReason::Left);
                Answer::Done
            }
            _ => {
                let what = "this request";
                Answer::Failed(MembershipError::Unsupported { backend: NAME, what })
            }
        }
    }

    /// Returns a page with the current record after `cursor`, so that the pages are of different instants.
    fn next_record(&self, cursor: Option<&DumpCursor>) -> DumpPage {
        let after = cursor.and_then(DumpCursor::position::<Key>);
        let next = self.records().find(|(key, _)| Some(key) > after);
        let cursor = next.as_ref().map(|(key, _)| DumpCursor::new(key.clone()));
        DumpPage::new(next.into_iter().map(|(key, record)| (key, Some(record))).collect(), cursor)
    }

    fn set_status(
        &mut self,
        at: Timestamp,
        session: SessionId,
        id: &MemberId,
        status: MemberStatus,
    ) -> Answer {
        let Some((info, _)) = self.member(&id.name) else {
            return Answer::Failed(MembershipError::SessionEnded);
        };
        if info.status != status {
            let info = MemberInfo { status, ..info.clone() };
            let entry = Entry { value: Value::Member(info), lease: Some(session) };
            let writes = vec![(Path::Member(id.name.clone()), Some(entry))];
            self.commit(at, None, DownReason::Failed, writes);
        }
        Answer::Done
    }

    fn publish(
        &mut self,
        at: Timestamp,
        session: SessionId,
        id: &MemberId,
        batch: &[OwnedUpdate],
    ) -> Answer {
        let write = |OwnedUpdate { key, value }: &OwnedUpdate| {
            let value = value.clone().map(Value::Owned);
            let entry = value.map(|value| Entry { value, lease: Some(session) });
            (Path::Owned(id.name.clone(), key.clone()), entry)
        };
        let writes = batch.iter().map(write).collect();
        self.commit(at, Some(id.clone()), DownReason::Failed, writes);
        Answer::Done
    }

    fn put(&mut self, at: Timestamp, puts: &[Put]) -> Answer {
        let mut written: BTreeMap<&Key, &Record> = BTreeMap::new();
        let mut outcomes = Vec::with_capacity(puts.len());
        for put in puts {
            let current = written.get(&put.key).copied().or_else(|| self.record(&put.key));
            let outcome = judge(put, current);
            let is_new = current.is_none_or(|current| current.stamp != put.record.stamp);
            if outcome == PutOutcome::Applied && is_new {
                written.insert(&put.key, &put.record);
            }
            outcomes.push(outcome);
        }
        let write = |(key, record): (&Key, &Record)| {
            let entry = Entry { value: Value::Shared(record.clone()), lease: None };
            (Path::Shared(key.clone()), Some(entry))
        };
        let writes = written.into_iter().map(write).collect();
        self.commit(at, None, DownReason::Failed, writes);
        Answer::Put(outcomes)
    }

    /// Deletes the records that still have the given stamps.
    fn collect(&mut self, at: Timestamp, batch: &[(Key, Stamp)]) -> Answer {
        let unchanged = batch
            .iter()
            .filter(|(key, stamp)| self.record(key).is_some_and(|it| it.stamp == *stamp));
        let writes = unchanged.map(|(key, _)| (Path::Shared(key.clone()), None)).collect();
        self.commit(at, None, DownReason::Failed, writes);
        Answer::Got(batch.iter().map(|(key, _)| self.record(key).cloned()).collect())
    }

    fn acquire(
        &mut self,
        at: Timestamp,
        session: SessionId,
        id: &MemberId,
        keys: &[Key],
    ) -> Answer {
        if !self.is_epoch_current() {
            return Answer::Failed(unavailable("the store's epoch is unknown"));
        }
        if self.get(&Path::Settling).is_some() {
            return Answer::Failed(unavailable("claims wait for one TTL, as data was lost"));
        }
        let token = self.next_token(at);
        let mut writes = BTreeMap::new();
        let mut outcomes = Vec::with_capacity(keys.len());
        for key in keys {
            let path = Path::Claim(key.clone());
            outcomes.push(match self.get(&path).map(|entry| (&entry.value, entry.lease)) {
                Some((Value::Claim(_, token), Some(holder))) if holder == session => {
                    ClaimOutcome::Held { token: *token }
                }
                Some((Value::Claim(owner, token), _)) => {
                    ClaimOutcome::HeldBy { owner: owner.clone(), token: *token }
                }
                _ => {
                    let value = Value::Claim(id.clone(), token);
                    writes.insert(path, Some(Entry { value, lease: Some(session) }));
                    ClaimOutcome::Held { token }
                }
            });
        }
        self.commit(at, None, DownReason::Failed, writes.into_iter().collect());
        Answer::Acquired(outcomes)
    }

    fn release(&mut self, at: Timestamp, session: SessionId, keys: &[Key]) -> Answer {
        let paths = keys.iter().map(|key| Path::Claim(key.clone()));
        let mine =
            paths.filter(|path| self.get(path).is_some_and(|entry| entry.lease == Some(session)));
        let writes = mine.map(|path| (path, None)).collect::<BTreeMap<_, _>>();
        self.commit(at, None, DownReason::Failed, writes.into_iter().collect());
        Answer::Done
    }
}

/// Evaluates a conditional write against the stored record `current`.
fn judge(put: &Put, current: Option<&Record>) -> PutOutcome {
    put.judge(current).unwrap_or(PutOutcome::Applied)
}
