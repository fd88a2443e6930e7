//! The simulated server: a linearizable key space with consecutive revisions, leases and a log.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{FencingToken, MemberId, MemberName},
    membership::{DownReason, MemberInfo},
    record::{Key, Record},
    time::Timestamp,
};

use super::{
    SessionId, Strength,
    data_loss::CommitId,
    keys::{Change, Commit, Entry, Path, Value},
};

/// The maximum number of commits retained in the log.
const LOG: usize = 4_096;
/// The interval between checks for expired leases.
const SWEEP: Duration = Duration::from_millis(500);
/// The server's wall clock at the start of a run.
const EPOCH_MILLIS: u64 = 1_700_000_000_000;

/// A session's lease.
#[derive(Debug, Clone)]
pub(super) struct Lease {
    pub(super) until: Timestamp,
    /// The number of times that the lease was renewed.
    pub(super) renewals: u64,
    /// The store generation in which the lease was granted.
    generation: u64,
    paths: BTreeSet<Path>,
}

/// The state of the simulated store server.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) strength: Strength,
    ttl: Duration,
    /// The store generation. Like a cluster ID or replication ID, it changes after each data loss.
    pub(super) generation: u64,
    /// The last retained commit of each earlier generation with the same cluster ID.
    pub(super) past: Vec<CommitId>,
    pub(super) revision: u64,
    /// The last change of a shared record.
    pub(super) shared: Option<CommitId>,
    /// The latest fencing counter issued by a best-effort store.
    pub(super) fence: u64,
    keys: BTreeMap<Path, Entry>,
    pub(super) leases: BTreeMap<SessionId, Lease>,
    /// Whether any lease was renewed in the last tenth of its TTL.
    pub(super) renewed_late: bool,
    /// The most recent commits, ending at the current revision.
    log: VecDeque<Commit>,
}

/// A point-in-time copy of the server's data.
#[derive(Debug, Clone)]
pub(super) struct Backup {
    /// The latest commit included in the backup.
    pub(super) at: CommitId,
    pub(super) past: Vec<CommitId>,
    pub(super) shared: Option<CommitId>,
    keys: BTreeMap<Path, Entry>,
}

/// The result of reading the log at a revision.
#[derive(Debug)]
pub(super) enum Watch<'a> {
    /// The revision has not been committed yet.
    Nothing,
    /// The commit at the requested revision.
    Commit(&'a Commit),
    /// The revision was compacted, or is beyond the end of a rolled-back log.
    Compacted,
}

impl Server {
    pub(super) const fn new(strength: Strength, ttl: Duration) -> Self {
        Self {
            strength,
            ttl,
            generation: 0,
            past: Vec::new(),
            revision: 0,
            shared: None,
            fence: 0,
            keys: BTreeMap::new(),
            leases: BTreeMap::new(),
            renewed_late: false,
            log: VecDeque::new(),
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<&Entry> {
        self.keys.get(path)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&Path, &Entry)> {
        self.keys.iter()
    }

    pub(super) fn record(&self, key: &Key) -> Option<&Record> {
        match self.keys.get(&Path::Shared(key.clone())).map(|entry| &entry.value) {
            Some(Value::Shared(record)) => Some(record),
            _ => None,
        }
    }

    /// Returns a copy of all shared records.
    pub(super) fn records(&self) -> impl Iterator<Item = (Key, Record)> {
        self.keys.iter().filter_map(|(path, entry)| match (path, &entry.value) {
            (Path::Shared(key), Value::Shared(record)) => Some((key.clone(), record.clone())),
            _ => None,
        })
    }

    /// Returns the member registered under `name`, and its lease.
    pub(super) fn member(&self, name: &MemberName) -> Option<(&MemberInfo, Option<SessionId>)> {
        let entry = self.keys.get(&Path::Member(name.clone()))?;
        match &entry.value {
            Value::Member(info) => Some((info, entry.lease)),
            _ => None,
        }
    }

    pub(super) fn owned(&self, member: &MemberId, key: &Key) -> Option<Bytes> {
        let is_there = self.member(&member.name).is_some_and(|(info, _)| info.id == *member);
        let path = Path::Owned(member.name.clone(), key.clone());
        match self.keys.get(&path).filter(|_| is_there).map(|entry| &entry.value) {
            Some(Value::Owned(value)) => Some(value.clone()),
            _ => None,
        }
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        match self.keys.get(&Path::Epoch).map(|entry| &entry.value) {
            Some(Value::Epoch(epoch, _)) => Some(*epoch),
            _ => None,
        }
    }

    /// Returns whether the epoch began after the last data loss. Otherwise new fencing tokens could
    /// be lower than ones that were issued and then lost (R18).
    pub(super) fn is_epoch_current(&self) -> bool {
        let entry = self.keys.get(&Path::Epoch).map(|entry| &entry.value);
        matches!(entry, Some(Value::Epoch(_, generation)) if self.is_same(*generation))
    }

    pub(super) fn members(&self) -> BTreeSet<MemberName> {
        let named = self.keys.keys().filter_map(|path| match path {
            Path::Member(name) => Some(name.clone()),
            _ => None,
        });
        named.collect()
    }

    pub(super) fn claims(&self) -> BTreeMap<Key, MemberId> {
        let claim = |(path, entry): (&Path, &Entry)| match (path, &entry.value) {
            (Path::Claim(key), Value::Claim(owner, _)) => Some((key.clone(), owner.clone())),
            _ => None,
        };
        self.keys.iter().filter_map(claim).collect()
    }

    /// Applies `writes` atomically. A key without a value is deleted.
    pub(super) fn commit(
        &mut self,
        at: Timestamp,
        author: Option<MemberId>,
        why: DownReason,
        writes: Vec<(Path, Option<Entry>)>,
    ) {
        if writes.is_empty() {
            return;
        }
        let mut changes = Vec::with_capacity(writes.len());
        for (path, after) in writes {
            let before = self.set(&path, after.clone());
            changes.push(Change { path, before, after });
        }
        self.revision += 1;
        let commit = Commit { at, author, why, changes };
        if commit.is_shared() {
            self.shared = Some(self.last());
        }
        self.log.push_back(commit);
        if self.log.len() > LOG {
            self.log.pop_front();
        }
    }

    /// Returns the position of the latest commit.
    pub(super) const fn last(&self) -> CommitId {
        CommitId { generation: self.generation, revision: self.revision }
    }

    /// Sets or deletes a key and returns its previous entry.
    fn set(&mut self, path: &Path, after: Option<Entry>) -> Option<Entry> {
        let lease = after.as_ref().and_then(|entry| entry.lease);
        let before = match after {
            Some(entry) => self.keys.insert(path.clone(), entry),
            None => self.keys.remove(path),
        };
        let former = before.as_ref().and_then(|entry| entry.lease);
        if former != lease {
            if let Some(former) = former.and_then(|former| self.leases.get_mut(&former)) {
                former.paths.remove(path);
            }
            if let Some(lease) = lease.and_then(|lease| self.leases.get_mut(&lease)) {
                lease.paths.insert(path.clone());
            }
        }
        before
    }

    /// Reads the log at revision `next`.
    pub(super) fn watch(&self, next: u64) -> Watch<'_> {
        if next > self.revision {
            // A watcher more than one revision ahead means that the store was rolled back.
            return if next == self.revision + 1 { Watch::Nothing } else { Watch::Compacted };
        }
        let back = usize::try_from(self.revision - next).unwrap_or(usize::MAX);
        let index = self.log.len().checked_sub(back.saturating_add(1));
        index.and_then(|index| self.log.get(index)).map_or(Watch::Compacted, Watch::Commit)
    }

    /// Discards the whole log.
    pub(super) fn compact(&mut self) {
        self.log.clear();
    }

    pub(super) fn lease(&self, session: SessionId) -> Option<&Lease> {
        self.leases.get(&session)
    }

    pub(super) fn grant(&mut self, at: Timestamp, session: SessionId) {
        let until = at + self.ttl;
        let generation = self.generation;
        self.leases
            .insert(session, Lease { until, renewals: 0, generation, paths: BTreeSet::new() });
    }

    /// Resets the session's lease to its full TTL. Returns `false` if the session has ended.
    pub(super) fn renew(&mut self, at: Timestamp, id: &MemberId, session: SessionId) -> bool {
        if !self.is_open(id, session) {
            return false;
        }
        let Some(lease) = self.leases.get_mut(&session) else { return false };
        self.renewed_late |= lease.until.since(at) <= self.ttl / 10;
        lease.until = lease.until.max(at + self.ttl);
        lease.renewals += 1;
        true
    }

    /// Returns whether `session` is the member's current session.
    pub(super) fn is_open(&self, id: &MemberId, session: SessionId) -> bool {
        self.member(&id.name).is_some_and(|(info, lease)| info.id == *id && lease == Some(session))
    }

    /// Revokes a lease and deletes all keys attached to it.
    pub(super) fn revoke(&mut self, at: Timestamp, session: SessionId, why: DownReason) {
        let Some(lease) = self.leases.get(&session) else { return };
        let writes = lease.paths.iter().map(|path| (path.clone(), None)).collect();
        self.commit(at, None, why, writes);
        self.leases.remove(&session);
    }

    /// Revokes all leases from earlier store generations, because data loss ends their sessions.
    pub(super) fn revoke_former(&mut self, at: Timestamp) {
        let former = self.leases.iter().filter(|(_, lease)| lease.generation != self.generation);
        for session in former.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.revoke(at, session, DownReason::Failed);
        }
    }

    /// Deletes a member's registration and owned records, but keeps its lease and locks.
    pub(super) fn evict(&mut self, at: Timestamp, name: &MemberName) {
        let Some((_, Some(session))) = self.member(name) else { return };
        let Some(lease) = self.leases.get(&session) else { return };
        let is_presence = |path: &&Path| !matches!(path, Path::Claim(_));
        let writes = lease.paths.iter().filter(is_presence).map(|path| (path.clone(), None));
        let writes = writes.collect();
        self.commit(at, None, DownReason::Failed, writes);
    }

    /// Returns the time of the first check that could find an expired lease.
    pub(super) fn next_sweep(&self) -> Option<Timestamp> {
        let first = self.leases.values().map(|lease| lease.until).min()?;
        let sweep = u64::try_from(SWEEP.as_nanos()).unwrap_or(u64::MAX);
        Some(Timestamp::from_nanos(first.as_nanos().div_ceil(sweep).saturating_mul(sweep)))
    }

    /// Revokes expired leases. `why` supplies the reason to report for each member.
    pub(super) fn sweep(&mut self, at: Timestamp, why: impl Fn(&MemberName) -> DownReason) {
        let expired = self.leases.iter().filter(|(_, lease)| lease.until <= at);
        for session in expired.map(|(session, _)| *session).collect::<Vec<_>>() {
            let name = self.leases.get(&session).and_then(|lease| {
                lease.paths.iter().find_map(|path| match path {
                    Path::Member(name) => Some(name.clone()),
                    _ => None,
                })
            });
            self.revoke(at, session, name.as_ref().map_or(DownReason::Failed, &why));
        }
    }

    /// Resets every lease to its full TTL, because clients could not renew during the outage.
    pub(super) fn rearm(&mut self, at: Timestamp) {
        let until = at + self.ttl;
        self.leases.values_mut().for_each(|lease| lease.until = until);
    }

    /// Returns the fencing token for a lock granted by the next commit (R18).
    pub(super) fn next_token(&mut self, at: Timestamp) -> FencingToken {
        let fence = match self.strength {
            Strength::Linearizable => self.revision + 1,
            Strength::BestEffort => {
                let millis = EPOCH_MILLIS + at.as_nanos() / 1_000_000;
                self.fence = millis.max(self.fence + 1);
                self.fence
            }
        };
        FencingToken::of(self.epoch().unwrap_or(0), fence)
    }

    /// Deletes all data.
    pub(super) fn wipe(&mut self, at: Timestamp) {
        let at_first = CommitId { generation: self.generation, revision: 0 };
        let nothing =
            Backup { at: at_first, past: Vec::new(), shared: None, keys: BTreeMap::new() };
        self.restore(at, &nothing);
    }

    pub(super) fn backup(&self) -> Backup {
        let past = self.past.clone();
        let keys = self.keys.clone();
        Backup { at: self.last(), past, shared: self.shared, keys }
    }

    /// Replaces all data with a backup. Restored leases get their full TTL.
    pub(super) fn restore(&mut self, at: Timestamp, backup: &Backup) {
        self.revision = backup.at.revision;
        self.shared = backup.shared;
        self.keys.clone_from(&backup.keys);
        self.log.clear();
        self.begin_generation(at);
    }

    /// Rolls back the latest commits, as happens when a lagging replica is promoted.
    pub(super) fn lose(&mut self, at: Timestamp, commits: u64) {
        for _ in 0..commits {
            let Some(commit) = self.log.pop_back() else { break };
            self.revision -= 1;
            for Change { path, before, .. } in commit.changes.into_iter().rev() {
                self.set(&path, before);
            }
        }
        self.begin_generation(at);
    }

    /// Starts a new store generation and recreates the leases that still have keys.
    fn begin_generation(&mut self, at: Timestamp) {
        self.fence = 0;
        let former = self.generation;
        self.generation += 1;
        self.past.clear();
        // Under a new cluster ID, existing records count as commits of the new generation.
        self.shared = self.shared.map(|_| self.last());
        let until = at + self.ttl;
        self.leases.clear();
        for (path, entry) in &self.keys {
            let Some(session) = entry.lease else { continue };
            let lease = self.leases.entry(session).or_insert_with(|| Lease {
                until,
                renewals: 0,
                generation: former,
                paths: BTreeSet::new(),
            });
            lease.paths.insert(path.clone());
        }
    }
}
