//! Lease renewal, lease expiry and reconnection.

use std::time::Duration;

use pogo_core::{
    id::MemberName,
    membership::{DownReason, Event, Health},
    mutant::planted,
    time::Timestamp,
};

use super::{SessionId, Step, StoreModel, ambiguous, client::Client};

/// The maximum delay before a disconnected client reconnects.
const RECONNECT: Duration = Duration::from_millis(500);
/// The number of one-way trips for the read that confirms a lease renewal (R16).
const CONFIRMED: usize = 2;

impl StoreModel {
    /// Restarts a session's lease renewal loop, with the first renewal sent at `sent`.
    pub(super) fn begin_renewals(&mut self, now: Timestamp, session: SessionId, sent: Timestamp) {
        let pace = self.pace;
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.chain += 1;
        let arrival = (sent + client.line.way(&pace)).max(now);
        let chain = client.chain;
        self.add(arrival, Step::Renew(session, chain, sent));
    }

    /// Makes every connected client renew its lease now.
    pub(super) fn renew_all(&mut self, now: Timestamp) {
        let sends = |client: &Client| client.is_up && !client.is_paused && !client.has_left;
        let clients = self.clients.iter().filter(|(_, client)| sends(client));
        for session in clients.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.begin_renewals(now, session, now);
        }
    }

    /// Handles a lease renewal at the server, or schedules a timeout if it cannot arrive.
    pub(super) fn renew(&mut self, at: Timestamp, session: SessionId, chain: u64, sent: Timestamp) {
        let (pace, patience, every) = (self.pace, self.patience(), self.config.lease_ttl / 4);
        let Some(client) = self.clients.get_mut(&session) else { return };
        // A paused client sends nothing. Resuming restarts its renewal loop.
        if client.chain != chain || client.has_left || client.is_paused {
            return;
        }
        let name = &client.id.name;
        if !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            self.add((sent + patience).max(at), Step::Notice(session, chain));
            return;
        }
        let back = at + client.line.way(&pace);
        let is_hanging = self.faults.is_hanging(session);
        self.reached.unconfirmed |= is_hanging;
        if is_hanging && !planted("renewal counts without its confirmation") {
            // A hung server acknowledges without extending the lease, and the confirming read
            // hangs.
            let there = client.line.way(&pace);
            self.add((sent + patience).max(at), Step::Notice(session, chain));
            let late = sent + self.config.lease_ttl / 8;
            self.add(late.max(at) + there, Step::StandIn(session, late));
            return;
        }
        if client.life != self.server.life {
            let link = client.link;
            self.add(back, Step::Reconnect(session, link));
            return;
        }
        if !is_hanging && !self.server.renew(at, &client.id, session) {
            self.add(back, Step::LeaseGone(session));
            return;
        }
        let read = client.line.ways(&pace, CONFIRMED);
        client.await_ack(at, back + read, sent);
        let next = sent + every;
        let arrival = (next + client.line.way(&pace)).max(at);
        self.add(arrival, Step::Renew(session, chain, next));
        self.refuse_heirs(session);
    }

    /// Handles a fallback renewal, which a client sends to a second server if the first is late.
    pub(super) fn stand_in(&mut self, at: Timestamp, session: SessionId, sent: Timestamp) {
        let pace = self.pace;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let is_asked = !client.has_left && !client.is_paused && client.life == self.server.life;
        let name = &client.id.name;
        if !is_asked || !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            return;
        }
        if self.server.renew(at, &client.id, session) {
            let confirmed = at + client.line.ways(&pace, CONFIRMED + 1);
            client.await_ack(at, confirmed, sent);
        }
    }

    /// Handles a client timeout. `chain` identifies the renewal loop if a renewal timed out.
    pub(super) fn notice(&mut self, at: Timestamp, session: SessionId, chain: Option<u64>) {
        let Some(client) = self.clients.get(&session) else { return };
        let is_last = chain == Some(client.chain);
        let name = client.id.name.clone();
        if self.faults.is_denied(&name) {
            self.break_link(at, session, "access is denied");
        } else if !self.faults.is_reachable(&name) {
            self.break_link(at, session, "the store does not answer");
        } else if self.faults.is_hanging(session) {
            // The other servers are healthy, so reconnect to one of them.
            self.break_link(at, session, "the server does not answer");
            self.reconnect_soon(at, |other| *other == name);
        } else if is_last {
            // The fault has ended, but the renewal was lost. Reconnecting restarts the loop.
            self.break_link(at, session, "the store did not answer");
            self.reconnect_soon(at, |other| *other == name);
        }
    }

    /// Marks a client's connection as broken and reports the backend as degraded.
    pub(super) fn break_link(&mut self, at: Timestamp, session: SessionId, reason: &str) {
        let Some(client) = self.clients.get_mut(&session).filter(|client| client.is_up) else {
            return;
        };
        self.faults.leave_server(session);
        client.lose_acks(at);
        client.is_up = false;
        client.link += 1;
        client.chain += 1;
        self.degrade(session, reason);
    }

    /// Resets a client's connection and fails its pending requests as ambiguous.
    pub(super) fn reset_link(&mut self, at: Timestamp, session: SessionId) {
        self.break_link(at, session, "the store does not answer");
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.link += 1;
        for id in std::mem::take(&mut client.open).into_keys() {
            self.answer(session, id, ambiguous("the connection was reset"));
        }
    }

    fn degrade(&mut self, session: SessionId, reason: &str) {
        let Some(client) = self.clients.get(&session) else { return };
        let memory = self.memories.entry(client.id.boot).or_default();
        if !std::mem::replace(&mut memory.is_degraded, true) {
            let health = Health::Degraded { reason: reason.to_owned() };
            self.tell_event(session, Event::Health(health));
        }
    }

    pub(super) fn recover(&mut self, session: SessionId) {
        let Some(client) = self.clients.get(&session) else { return };
        let memory = self.memories.entry(client.id.boot).or_default();
        if std::mem::take(&mut memory.is_degraded) {
            self.tell_event(session, Event::Health(Health::Healthy));
        }
    }

    /// Schedules a reconnect for each selected client after a random delay.
    pub(super) fn reconnect_soon(&mut self, now: Timestamp, who: impl Fn(&MemberName) -> bool) {
        let pace = self.pace;
        let mut steps = Vec::new();
        for (session, client) in &mut self.clients {
            if who(&client.id.name) && !client.has_left {
                let wait = client.line.below("store reconnect", &pace, RECONNECT);
                let after = wait + client.line.way(&pace);
                steps.push((now + after, Step::Reconnect(*session, client.link)));
            }
        }
        for (at, step) in steps {
            self.add(at, step);
        }
    }

    /// Reconnects a client: renews its lease, then resumes its watch. If the store is full, fencing
    /// off the old connection is postponed, because that needs a write.
    pub(super) fn reconnect(&mut self, at: Timestamp, session: SessionId, link: u64) {
        let pace = self.pace;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let name = &client.id.name;
        let is_due = client.link == link && !client.has_left && !client.is_paused;
        if !is_due || !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            return;
        }
        if client.life != self.server.life {
            let memory = self.memories.get(&client.id.boot);
            if memory.is_none_or(|memory| memory.known.is_lost(&self.server)) {
                // The same loss may end other sessions, so missing members may still be running
                // (R22).
                self.degrade(session, "the store has lost data");
                self.end(session);
                return;
            }
            // The store has every change that this client knows, so the restore goes unnoticed.
            client.life = self.server.life;
        }
        self.faults.leave_server(session);
        let (there, back) = (client.line.way(&pace), client.line.way(&pace));
        if !self.server.renew(at, &client.id, session) {
            self.add(at + back, Step::LeaseGone(session));
            return;
        }
        client.is_up = true;
        if !self.faults.is_full() {
            client.taken = client.link;
        }
        self.reached.kept_in_full |= client.taken != client.link;
        let sent = at.earlier_by(there);
        let read = client.line.ways(&pace, CONFIRMED);
        client.await_ack(at, at + back + read, sent);
        self.begin_renewals(at, session, sent + self.config.lease_ttl / 4);
        self.recover(session);
        self.refuse_heirs(session);
        self.resume_feed(at, session);
    }

    /// Ends a session, fails its pending requests and notifies the member.
    pub(super) fn end(&mut self, session: SessionId) {
        let Some(client) = self.clients.remove(&session) else { return };
        self.ended.insert(session, client.renewed(Timestamp::MAX));
        for id in client.open.into_keys() {
            self.answer(session, id, ambiguous("the session has ended"));
        }
        if !client.has_left {
            self.tell_event(session, Event::Evicted);
        }
    }

    /// Pauses or resumes a session's process.
    pub fn set_paused(&mut self, now: Timestamp, session: SessionId, paused: bool) {
        self.pause_joiner(session, paused);
        let Some(client) = self.clients.get_mut(&session) else { return };
        if client.is_paused == paused {
            return;
        }
        client.is_paused = paused;
        client.chain += 1;
        if !paused {
            let link = client.link;
            self.add(now, Step::Reconnect(session, link));
        }
    }

    /// Revokes expired leases.
    pub(super) fn sweep(&mut self, at: Timestamp) {
        self.sweeps_at = None;
        if self.faults.is_down() {
            return;
        }
        let heirs = self.heirs();
        let why = |name: &MemberName| {
            if heirs.contains(name) { DownReason::Replaced } else { DownReason::Failed }
        };
        self.server.sweep(at, why);
        self.wake_feeds(at);
        self.arm_sweep();
        self.let_heirs_in(at);
    }

    pub(super) fn arm_sweep(&mut self) {
        let next = self.server.next_sweep();
        if let Some(at) = next.filter(|at| self.sweeps_at.is_none_or(|armed| *at < armed)) {
            self.sweeps_at = Some(at);
            self.add(at, Step::Sweep);
        }
    }
}
