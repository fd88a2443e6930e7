//! The join protocol: name conflicts (R13), epoch recovery (R18) and the first snapshot.

use std::{collections::BTreeSet, sync::Arc};

use pogo_backend::store::Seal;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName},
    membership::{
        DownReason, MemberInfo, MemberMetadata, MemberStatus, MembershipError, NameChoice,
    },
    time::{Now, Timestamp, WallTime},
};

use super::{
    SessionId, Step, StoreModel, Told, ambiguous,
    client::{Client, DelaySampler},
    data_loss::{CommitId, SeenCommits},
    denied,
    keys::{Entry, Path, Value},
    unavailable,
    watch::Snapshot,
};

/// The base ID of leases that block locks after data loss. They count down to avoid session IDs.
const SETTLING: u64 = u64::MAX;

/// A process whose join is in progress.
#[derive(Debug, Clone)]
pub(super) struct Joiner {
    sampler: DelaySampler,
    choice: NameChoice,
    metadata: MemberMetadata,
    wall: WallTime,
    sent: Timestamp,
    /// The lease that holds the requested name, and its renewal count at the first check.
    watched: Option<(SessionId, u64)>,
    /// Whether the process is waiting for the watched lease to expire.
    awaits_name: bool,
    /// Whether the process is paused, in which case it does not renew its new lease.
    is_paused: bool,
}

impl StoreModel {
    /// Starts a join. The result arrives through [`poll_told`](Self::poll_told).
    pub fn join(
        &mut self,
        now: Now,
        session: SessionId,
        choice: NameChoice,
        boot: BootId,
        metadata: MemberMetadata,
    ) {
        let timing = self.timing;
        let name = choice.wished();
        let process = self.processes.entry(boot).or_default();
        process.joins += 1;
        let mut sampler = DelaySampler::new(name.clone(), boot, process.joins);
        let there = sampler.one_way(&timing);
        let wall = now.wall;
        let sent = now.mono;
        let watched = None;
        let awaits_name = false;
        let is_paused = false;
        let joiner =
            Joiner { sampler, choice, metadata, wall, sent, watched, awaits_name, is_paused };
        self.joiners.insert(session, joiner);
        self.add(sent + there, Step::Join(session));
    }

    pub(super) fn pause_joiner(&mut self, session: SessionId, paused: bool) {
        if let Some(joiner) = self.joiners.get_mut(&session) {
            joiner.is_paused = paused;
        }
    }

    /// Handles a join request at the server.
    pub(super) fn join_arrives(&mut self, at: Timestamp, session: SessionId) {
        let Some(joiner) = self.joiners.get(&session) else { return };
        let boot = joiner.sampler.boot;
        let name = match self.choose_name(&joiner.choice, boot) {
            Ok(name) => name,
            Err(error) => return self.refuse_later(at, session, error),
        };
        if !self.check_access(at, session, &name) {
            return;
        }
        match self.server.member(&name) {
            Some((info, Some(lease))) if info.id.boot != boot => {
                let renewals = self.server.lease(lease).map_or(0, |lease| lease.renewals);
                if let Some(joiner) = self.joiners.get_mut(&session) {
                    joiner.watched = Some((lease, renewals));
                }
                let interval = self.config.lease_ttl / 4;
                self.add(at + interval * 3 / 2, Step::RecheckName(session));
            }
            _ => self.grant(at, session, name),
        }
    }

    /// Rechecks the lease on the requested name, after enough time for a live holder to renew it.
    pub(super) fn recheck_name(&mut self, at: Timestamp, session: SessionId) {
        let Some(joiner) = self.joiners.get_mut(&session) else { return };
        let name = joiner.choice.wished();
        let name = name.clone();
        let boot = joiner.sampler.boot;
        let Some((lease, renewals)) = joiner.watched else { return };
        let held = self.server.member(&name).filter(|(info, _)| info.id.boot != boot);
        let holder = held.and_then(|(_, lease)| lease);
        if !self.check_access(at, session, &name) {
            return;
        }
        match holder {
            None => self.grant(at, session, name),
            Some(holder) => {
                let now = self.server.lease(holder).map_or(0, |lease| lease.renewals);
                if holder != lease || now != renewals {
                    self.refuse_later(at, session, MembershipError::NameTaken { name });
                } else if let Some(joiner) = self.joiners.get_mut(&session) {
                    joiner.awaits_name = true;
                }
            }
        }
    }

    /// Returns the names for which a joining process awaits the old lease's expiry.
    pub(super) fn name_waiters(&self) -> BTreeSet<MemberName> {
        let name_waiters = self.joiners.values().filter(|joiner| joiner.awaits_name);
        name_waiters.map(|joiner| joiner.sampler.name.clone()).collect()
    }

    /// Rejects the processes waiting for `holder`'s name, because it has renewed its lease.
    pub(super) fn reject_name_waiters(&mut self, holder: SessionId) {
        let watches = |joiner: &Joiner| {
            joiner.awaits_name && joiner.watched.is_some_and(|(lease, _)| lease == holder)
        };
        let name_waiters = self.joiners.iter().filter(|(_, joiner)| watches(joiner));
        for (session, name) in
            name_waiters.map(|(id, joiner)| (*id, joiner.sampler.name.clone())).collect::<Vec<_>>()
        {
            self.refuse(session, MembershipError::NameTaken { name });
        }
    }

    /// Admits the waiting processes whose name has become free.
    pub(super) fn admit_name_waiters(&mut self, at: Timestamp) {
        let is_free = |joiner: &Joiner| self.server.member(&joiner.sampler.name).is_none();
        let name_waiters =
            self.joiners.iter().filter(|(_, joiner)| joiner.awaits_name && is_free(joiner));
        for session in name_waiters.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.join_arrives(at, session);
        }
    }

    fn check_access(&mut self, at: Timestamp, session: SessionId, name: &MemberName) -> bool {
        let error = if !self.faults.is_reachable(name) {
            unavailable("the store does not answer")
        } else if self.faults.is_denied(name) {
            denied()
        } else if self.faults.is_full() {
            unavailable("the store has no space for a lease")
        } else {
            return true;
        };
        self.refuse_later(at, session, error);
        false
    }

    fn refuse_later(&mut self, at: Timestamp, session: SessionId, error: MembershipError) {
        let timing = self.timing;
        let request_timeout = self.request_timeout();
        let Some(joiner) = self.joiners.get_mut(&session) else { return };
        let wait = match error {
            MembershipError::Unavailable { .. } => request_timeout,
            _ => joiner.sampler.one_way(&timing),
        };
        self.add(at + wait, Step::JoinLost(session, error));
    }

    pub(super) fn refuse(&mut self, session: SessionId, error: MembershipError) {
        if self.joiners.remove(&session).is_some() {
            self.emit(session, Told::Refused(error));
        }
    }

    fn choose_name(
        &self,
        choice: &NameChoice,
        boot: BootId,
    ) -> Result<MemberName, MembershipError> {
        let is_taken = |name: &MemberName| {
            self.server.member(name).is_some_and(|(info, _)| info.id.boot != boot)
        };
        match choice {
            // The current holder may have crashed. The caller checks its lease next.
            NameChoice::Exactly(name) | NameChoice::Preferred(name) => Ok(name.clone()),
            NameChoice::Suffixed(_) => choice.choose(is_taken),
        }
    }

    /// Checks the store's seal, and records the join.
    fn admit(&mut self, session: SessionId) -> Result<(), MembershipError> {
        let Some(joiner) = self.joiners.get_mut(&session) else { return Ok(()) };
        joiner.awaits_name = false;

        let seal = self.server.record(&Seal::key()).and_then(Seal::read);
        let process = self.processes.entry(joiner.sampler.boot).or_default();
        if process.known.is_lost(&self.server) {
            process.history.check_rejoin(seal.as_ref())?;
        }

        process.history.record_join(self.server.generation, seal.as_ref(), joiner.wall);
        Ok(())
    }

    /// Grants a lease, registers the member and reads its first snapshot.
    fn grant(&mut self, at: Timestamp, session: SessionId, name: MemberName) {
        if let Err(error) = self.admit(session) {
            return self.refuse_later(at, session, error);
        }

        let timing = self.timing;
        let Some(joiner) = self.joiners.get_mut(&session) else { return };
        let boot = joiner.sampler.boot;
        let sent = joiner.sent;
        let back = joiner.sampler.one_way(&timing);
        let is_lost = joiner.sampler.chance("store reply", &timing, self.config.lost_replies);
        // After waiting for a name, the lease counts from the grant, not from the first request.
        let sent = if joiner.watched.is_some() { at } else { sent };
        let sampler = joiner.sampler.clone();
        let wall = joiner.wall;
        let metadata = joiner.metadata.clone();

        self.detect_lost_rows(boot);
        self.raise_epoch(at, boot);
        if let Some((_, Some(former))) = self.server.member(&name) {
            self.server.revoke(at, former, DownReason::Replaced);
        }
        let process = self.processes.entry(boot).or_default();
        if let Some(former) = process.lease.replace(session) {
            self.server.revoke(at, former, DownReason::Replaced);
        }
        let seen = match self.server.get(&Path::Seen(name.clone())).map(|entry| &entry.value) {
            Some(Value::Seen(incarnation)) => *incarnation,
            _ => Incarnation::default(),
        };
        let incarnation = seen.max(process.incarnation).at_start(wall);
        process.incarnation = incarnation;
        let rolled_back = process.known.is_lost(&self.server);
        process.epoch = process.epoch.max(self.server.epoch());

        let id = MemberId { name: name.clone(), incarnation, boot };
        let info = MemberInfo {
            id: id.clone(),
            status: MemberStatus::Joining,
            metadata: Arc::new(metadata),
        };
        self.server.grant(at, session);
        let presence = Entry { value: Value::Member(info), lease: Some(session) };
        let seen = Entry { value: Value::Seen(incarnation), lease: None };
        let writes =
            vec![(Path::Seen(name.clone()), Some(seen)), (Path::Member(name), Some(presence))];
        self.server.commit(at, None, DownReason::Failed, writes);
        self.wake_feeds(at);
        self.arm_sweep();

        let mut client = Client::new(session, id, sampler, sent);
        client.generation = self.server.generation;
        client.known = self.server.revision;
        client.next = self.server.revision + 1;
        client.syncs_at = Some(self.server.revision);
        let snapshot = Snapshot::of(&self.server, &client.id, rolled_back);
        if is_lost {
            self.add(at + back, Step::JoinLost(session, ambiguous("the reply was lost")));
        } else {
            self.add(at + back, Step::Joined(Box::new(client), snapshot));
        }
    }

    /// Begins a new epoch if the store is new or has lost data since this process last saw it. This
    /// keeps fencing tokens increasing and gives former lock holders time to notice (R18).
    fn raise_epoch(&mut self, at: Timestamp, boot: BootId) {
        let process = self.processes.get(&boot);
        let known = process.and_then(|process| process.epoch);
        let has_lost = process.is_some_and(|process| process.known.is_lost(&self.server));
        let is_sure = self.server.is_epoch_current();
        let next = match (self.server.epoch(), known) {
            (None, None) if self.server.generation == 0 => 1,
            (None, Some(known)) => known + 1,
            (Some(there), Some(known)) if known > there || (known == there && has_lost) => {
                known + 1
            }
            (Some(there), _) if has_lost && !is_sure => there + 1,
            _ => {
                // If another member has already begun a new epoch, it revoked the old leases then.
                if has_lost && !is_sure {
                    self.server.revoke_former(at);
                }
                return;
            }
        };
        // Members that know the newest epoch may be gone. Model the operator who supplies it (R18).
        let next = next.max(self.last_epoch + 1);
        // A new store has no former lock holders to wait for.
        self.begin_epoch(at, next, known.is_some() || has_lost);
    }

    /// Writes a new epoch. If `settles` is set, no lock is granted for one TTL, so that former
    /// holders can notice the data loss.
    pub(super) fn begin_epoch(&mut self, at: Timestamp, epoch: u64, settles: bool) {
        self.last_epoch = self.last_epoch.max(epoch);
        let entry = Entry { value: Value::Epoch(epoch, self.server.generation), lease: None };
        let mut writes = vec![(Path::Epoch, Some(entry))];
        if settles {
            self.server.revoke_former(at);
            let lease = SessionId(SETTLING - epoch);
            self.server.grant(at, lease);
            let entry = Entry { value: Value::Settling, lease: Some(lease) };
            writes.push((Path::Settling, Some(entry)));
        }
        self.server.commit(at, None, DownReason::Failed, writes);
        self.wake_feeds(at);
        self.arm_sweep();
    }

    /// Raises the epoch if it is unknown after data loss, as an operator would (R18).
    pub fn bump_epoch(&mut self, now: Timestamp) {
        if !self.server.is_epoch_current() && self.server.generation > 0 {
            self.begin_epoch(now, self.last_epoch + 1, true);
        }
    }

    /// Handles a successful join response at the client.
    pub(super) fn joined(&mut self, at: Timestamp, mut client: Client, snapshot: Snapshot) {
        let session = client.session;
        let Some(joiner) = self.joiners.get(&session) else { return };
        client.is_paused = joiner.is_paused;
        if !self.faults.is_reachable(&client.id.name) || client.generation != self.server.generation
        {
            self.refuse_later(at, session, ambiguous("no answer came in time"));
            return;
        }
        self.joiners.remove(&session);
        let wrote = Some(CommitId { generation: client.generation, revision: client.known });
        let process = self.processes.entry(client.id.boot).or_default();
        process.known = SeenCommits { wrote, saw: snapshot.saw };
        let sent = client.renewed(at) + self.config.lease_ttl / 4;
        self.emit(session, Told::Joined(client.id.clone()));
        self.clients.insert(session, client);
        for event in snapshot.events {
            self.emit_event(session, event);
        }
        self.sync(session);
        self.begin_renewals(at, session, sent.max(at));
        self.wake_feed(at, session);
    }
}
