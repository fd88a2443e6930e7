//! Failure detection and lease expiry.

use std::collections::BTreeSet;

use pogo_core::{
    membership::{DownReason, Event},
    record::Key,
    time::{Now, Timestamp},
};

use super::{
    feed::{Channel, Feed},
    hub::{Hub, ToAuthor},
    session::{Crash, Ended, SessionId},
};

impl Hub {
    /// Simulates a process crash. If the member is disconnected, the crash is silent regardless of
    /// `how`.
    pub fn crash(&mut self, now: Now, session: SessionId, how: Crash) {
        let at = now.mono;
        self.advance(at);
        if let Some(ended) = self.ended.remove(&session) {
            self.boots.remove(&ended.id.boot);
            return;
        }
        let failure_deadline = self.failure_deadline(at);
        let Some(state) = self.sessions.get_mut(&session).filter(|state| !state.dead) else {
            return;
        };
        self.boots.remove(&state.id.boot);
        state.dead = true;
        state.feed = Feed::new(&self.network, &state.id.name);
        let disconnected = self.outage || self.cut_off.contains(&state.id.name);
        if how == Crash::Silent || disconnected {
            let deadline = *state.fails_at.get_or_insert(failure_deadline);
            self.alarms.insert(deadline);
            self.refresh_leases(at);
            return;
        }
        let has_contact = state.side == self.sides.authority;
        self.end_session(at, session, DownReason::Failed);
        if has_contact {
            self.free_claims(at, session);
        }
    }

    /// Processes all deadlines that have expired by `at`.
    pub(super) fn sweep(&mut self, at: Timestamp) {
        if self.outage {
            return;
        }
        let overdue = |deadline: Option<Timestamp>| deadline.is_some_and(|d| d <= at);
        let silent = self.sessions.iter().filter(|(_, state)| overdue(state.fails_at));
        for session in silent.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end_session(at, session, DownReason::Failed);
        }
        let network = self.network;
        for reader in self.sessions.values_mut().filter(|reader| !reader.dead) {
            let cut = reader.partitioned.iter().filter(|(_, cut)| overdue(cut.fails_at));
            for author in cut.map(|(id, _)| *id).collect::<Vec<_>>() {
                reader.declare_failed(at, &network, author);
            }
        }
        let expired = self.leases.iter().filter(|(_, until)| **until <= at);
        for session in expired.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.free_claims(at, session);
        }
        let sessions = &self.sessions;
        let ended = &self.ended;
        self.leases.retain(|session, until| {
            *until > at || sessions.contains_key(session) || ended.contains_key(session)
        });
    }

    /// Ends a session. If its process is still running, it receives `Evicted`. Its claims remain
    /// until the lease expires.
    pub(super) fn end_session(&mut self, at: Timestamp, session: SessionId, reason: DownReason) {
        let Some(state) = self.sessions.remove(&session) else { return };
        self.names.remove(&state.id.name);
        let down = Event::MemberDown(state.id.clone(), reason);
        self.announce(at, (session, &state.id), &down, ToAuthor::No);
        let until = at + self.config.lease_ttl;
        let until = *self.leases.entry(session).or_insert(until);
        self.alarms.insert(until.max(at));
        if !state.dead {
            let mut feed = state.feed;
            feed.lose_pending();
            feed.push(at, &self.network, Channel::Store, Event::Evicted);
            self.ended.insert(session, Ended { id: state.id, feed });
        }
    }

    /// Starts the lease countdown for disconnected sessions and cancels it for connected ones.
    pub(super) fn refresh_leases(&mut self, at: Timestamp) {
        for (session, state) in &self.sessions {
            let reachable = !self.outage && !self.cut_off.contains(&state.id.name);
            if reachable && !state.dead && state.side == self.sides.authority {
                self.leases.remove(session);
            } else if !self.leases.contains_key(session) {
                let until = at + self.config.lease_ttl;
                self.leases.insert(*session, until);
                self.alarms.insert(until);
            }
        }
    }

    /// Releases all of a session's claims and notifies the sessions waiting for them.
    pub(super) fn free_claims(&mut self, at: Timestamp, session: SessionId) {
        let freed = self.claims.release_all(session);
        self.notify_all_free(at, &freed);

        if let Some(state) = self.sessions.get_mut(&session) {
            state.expired.extend(freed);
        }
    }

    pub(super) fn notify_all_free(&mut self, at: Timestamp, freed: &BTreeSet<Key>) {
        if freed.is_empty() {
            return;
        }
        let authority = self.sides.authority;
        let near = self.sessions.iter().filter(|(_, s)| s.side == authority);
        for session in near.map(|(id, _)| *id).collect::<Vec<_>>() {
            let mine = self.sessions.get(&session).map(|state| freed & &state.waiting);
            self.notify_free(at, session, mine.into_iter().flatten().collect());
        }
    }

    pub(super) fn notify_free(&mut self, at: Timestamp, session: SessionId, keys: Vec<Key>) {
        let Some(state) = self.sessions.get_mut(&session).filter(|s| !s.dead) else { return };
        if !keys.is_empty() {
            for key in &keys {
                state.waiting.remove(key);
            }
            state.feed.push(at, &self.network, Channel::Store, Event::ClaimFree(keys));
        }
    }
}
