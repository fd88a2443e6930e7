//! Joining: names, incarnations (R13), and the first snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pogo_backend::store::Seal;
use pogo_core::{
    id::{BootId, MemberId, MemberName},
    membership::{DownReason, Event, MemberMetadata, MemberStatus, MembershipError, NameChoice},
    record::Key,
    time::{Now, Timestamp, WallTime},
};

use super::{
    NAME,
    feed::Feed,
    hub::Hub,
    partition::{CHUNK, shared_events},
    session::{PartitionedPeer, Session, SessionId},
};

impl Hub {
    /// Starts a session, whose events begin with a snapshot. It replaces an earlier session with
    /// the same name and boot id.
    ///
    /// # Errors
    /// Returns `NameTaken` if a live member has the name, `Unavailable` during an outage, `Name`
    /// if a suffix makes the name too long, or `ClusterReplaced` if a restore has replaced the process's cluster. Nothing was changed.
    pub fn join(
        &mut self,
        now: Now,
        name: &NameChoice,
        boot: BootId,
        metadata: MemberMetadata,
    ) -> Result<(SessionId, MemberId), MembershipError> {
        self.advance(now.mono);
        let chosen = name.choose(|name| self.is_taken(name, boot));
        if chosen.as_ref().map_or(self.outage, |name| self.is_disconnected(name)) {
            return Err(unavailable("the store is not responding"));
        }
        let name = chosen?;
        self.admit(&name, boot, now.wall)?;

        if let Some(former) = self.names.get(&name).copied() {
            self.end_session(now.mono, former, DownReason::Replaced);
        }
        let seen = self.incarnations.get(&name).copied().unwrap_or_default();
        let incarnation = seen.at_start(now.wall);
        self.incarnations.insert(name.clone(), incarnation);
        let id = MemberId { name: name.clone(), incarnation, boot };

        let session = SessionId(self.next_session);
        self.next_session += 1;
        self.names.insert(name, session);
        self.open(now.mono, session, &id, metadata);
        // Only a process that saw the records before a data loss is asked to restore them.
        let knows = *self.boots.entry(boot).or_insert(self.losses);
        self.send_snapshot(now.mono, session, knows < self.losses);
        Ok((session, id))
    }

    /// Checks the store's seal, and records the join.
    fn admit(
        &mut self,
        name: &MemberName,
        boot: BootId,
        now: WallTime,
    ) -> Result<(), MembershipError> {
        let side = self.sides.of(name);
        let seal = self.sides.table(side).get(&Seal::key()).and_then(Seal::read);
        let history = self.histories.entry(boot).or_default();

        if self.boots.get(&boot).is_some_and(|known| *known < self.losses) {
            history.check_rejoin(seal.as_ref())?;
        }
        history.record_join(self.losses, seal.as_ref(), now);
        Ok(())
    }

    /// Returns the store generations that a process has used, followed by the current one.
    pub(super) fn generations(&self, boot: BootId) -> Vec<u64> {
        let mut history = self.histories.get(&boot).cloned().unwrap_or_default();
        history.record(self.losses);
        history.generations()
    }

    fn open(&mut self, at: Timestamp, session: SessionId, id: &MemberId, metadata: MemberMetadata) {
        let mut state = Session {
            id: id.clone(),
            side: self.sides.of(&id.name),
            status: MemberStatus::Joining,
            metadata: Arc::new(metadata),
            owned: BTreeMap::new(),
            feed: Feed::new(&self.network, &id.name),
            dead: false,
            fails_at: None,
            partitioned: BTreeMap::new(),
            is_reading: true,
            losses: self.losses,
            waiting: BTreeSet::new(),
            expired: BTreeSet::new(),
            hold_counter: 0,
        };
        let up = Event::MemberUp(state.info());
        let unknown =
            |id: &MemberId| PartitionedPeer { author: id.clone(), fails_at: None, missed: vec![] };
        for (other_session, other) in &mut self.sessions {
            if other.side == state.side {
                if !other.dead {
                    other.deliver(at, &self.network, (session, id), &up);
                }
            } else {
                other.partitioned.insert(session, unknown(id));
                state.partitioned.insert(*other_session, unknown(&other.id));
            }
        }
        self.sessions.insert(session, state);
        self.refresh_leases(at);
    }

    fn is_taken(&self, name: &MemberName, boot: BootId) -> bool {
        let holder = self.names.get(name).and_then(|session| self.sessions.get(session));
        holder.is_some_and(|holder| !holder.dead && holder.id.boot != boot)
    }

    /// Queues a full snapshot, after all earlier events and before all later ones.
    pub(super) fn send_snapshot(&mut self, at: Timestamp, session: SessionId, rolled_back: bool) {
        let Some(reader) = self.sessions.get(&session) else { return };
        let near = || self.sessions.iter().filter(|(_, other)| other.side == reader.side);
        let mut events = vec![Event::Reset { rolled_back }];
        events.extend(near().map(|(_, member)| Event::MemberUp(member.info())));
        events.extend(shared_events(&self.sides.snapshot(reader.side)));
        for (_, member) in near().filter(|(id, _)| **id != session) {
            let updates = member.owned_updates();
            let chunk = |part: &[_]| Event::Owned(member.id.clone(), part.to_vec());
            events.extend(updates.chunks(CHUNK).map(chunk));
        }
        events.push(Event::Synced);
        let network = self.network;
        if let Some(reader) = self.sessions.get_mut(&session) {
            reader.is_reading = true;
            reader.losses = self.losses;
            reader.feed.push_barrier(at, &network, events);
        }
    }

    /// Replaces a session's undelivered events with a snapshot.
    pub(super) fn resync(&mut self, at: Timestamp, session: SessionId, rolled_back: bool) {
        let Some(reader) = self.sessions.get_mut(&session).filter(|reader| !reader.dead) else {
            return;
        };
        let undelivered: Vec<Key> = reader.feed.lose_pending().into_iter().collect();
        // Unreachable members are missing from the snapshot, so no `MemberDown` is needed.
        for cut in reader.partitioned.values_mut() {
            cut.fails_at = None;
            cut.missed.clear();
        }
        self.send_snapshot(at, session, rolled_back);
        self.notify_free(at, session, undelivered);
    }
}

/// Creates the error for a request that was not applied.
pub(super) fn unavailable(reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend: NAME, reason: reason.to_owned() }
}
