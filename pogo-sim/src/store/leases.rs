//! Lease renewal, lease expiry and reconnection.

use std::time::Duration;

use pogo_core::{
    id::MemberName,
    membership::{DownReason, Event, Health},
    mutant::is_mutated,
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
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.renewal_loop += 1;
        let arrival = (sent + client.sampler.one_way(&timing)).max(now);
        let renewal_loop = client.renewal_loop;
        self.add(arrival, Step::Renew(session, renewal_loop, sent));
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
    pub(super) fn renew(
        &mut self,
        at: Timestamp,
        session: SessionId,
        renewal_loop: u64,
        sent: Timestamp,
    ) {
        let timing = self.timing;
        let request_timeout = self.request_timeout();
        let every = self.config.lease_ttl / 4;
        let Some(client) = self.clients.get_mut(&session) else { return };
        // A paused client sends nothing. Resuming restarts its renewal loop.
        if client.renewal_loop != renewal_loop || client.has_left || client.is_paused {
            return;
        }
        let name = &client.id.name;
        if !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            self.add((sent + request_timeout).max(at), Step::RenewalTimeout(session, renewal_loop));
            return;
        }
        let back = at + client.sampler.one_way(&timing);
        let is_hanging = self.faults.is_hanging(session);
        self.reached.unconfirmed |= is_hanging;
        if is_hanging && !is_mutated("renewal counts without its confirmation") {
            // A hung server acknowledges without extending the lease, and the confirming read
            // hangs.
            let there = client.sampler.one_way(&timing);
            self.add((sent + request_timeout).max(at), Step::RenewalTimeout(session, renewal_loop));
            let late = sent + self.config.lease_ttl / 8;
            self.add(late.max(at) + there, Step::FallbackRenew(session, late));
            return;
        }
        if client.generation != self.server.generation {
            let link = client.link;
            self.add(back, Step::Reconnect(session, link));
            return;
        }
        if !is_hanging && !self.server.renew(at, &client.id, session) {
            self.add(back, Step::LeaseGone(session));
            return;
        }
        let read = client.sampler.trips(&timing, CONFIRMED);
        client.await_ack(at, back + read, sent);
        let next = sent + every;
        let arrival = (next + client.sampler.one_way(&timing)).max(at);
        self.add(arrival, Step::Renew(session, renewal_loop, next));
        self.reject_name_waiters(session);
    }

    /// Handles a fallback renewal, which a client sends to a second server if the first is late.
    pub(super) fn renew_on_fallback(&mut self, at: Timestamp, session: SessionId, sent: Timestamp) {
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let is_asked =
            !client.has_left && !client.is_paused && client.generation == self.server.generation;
        let name = &client.id.name;
        if !is_asked || !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            return;
        }
        if self.server.renew(at, &client.id, session) {
            let confirmed = at + client.sampler.trips(&timing, CONFIRMED + 1);
            client.await_ack(at, confirmed, sent);
        }
    }

    /// Handles a client timeout. `renewal_loop` identifies the renewal loop if a renewal timed out.
    pub(super) fn handle_timeout(
        &mut self,
        at: Timestamp,
        session: SessionId,
        renewal_loop: Option<u64>,
    ) {
        let Some(client) = self.clients.get(&session) else { return };
        let is_last = renewal_loop == Some(client.renewal_loop);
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
        client.renewal_loop += 1;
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
        let process = self.processes.entry(client.id.boot).or_default();
        if !std::mem::replace(&mut process.is_degraded, true) {
            let health = Health::Degraded { reason: reason.to_owned() };
            self.emit_event(session, Event::Health(health));
        }
    }

    pub(super) fn recover(&mut self, session: SessionId) {
        let Some(client) = self.clients.get(&session) else { return };
        let process = self.processes.entry(client.id.boot).or_default();
        if std::mem::take(&mut process.is_degraded) {
            self.emit_event(session, Event::Health(Health::Healthy));
        }
    }

    /// Schedules a reconnect for each selected client after a random delay.
    pub(super) fn reconnect_soon(&mut self, now: Timestamp, who: impl Fn(&MemberName) -> bool) {
        let timing = self.timing;
        let mut steps = Vec::new();
        for (session, client) in &mut self.clients {
            if who(&client.id.name) && !client.has_left {
                let wait = client.sampler.below("store reconnect", &timing, RECONNECT);
                let after = wait + client.sampler.one_way(&timing);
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
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let name = &client.id.name;
        let is_due = client.link == link && !client.has_left && !client.is_paused;
        if !is_due || !self.faults.is_reachable(name) || self.faults.is_denied(name) {
            return;
        }
        if client.generation != self.server.generation {
            let process = self.processes.get(&client.id.boot);
            if process.is_none_or(|process| process.known.is_lost(&self.server)) {
                // The same loss may end other sessions, so missing members may still be running
                // (R22).
                self.degrade(session, "the store has lost data");
                self.end(session);
                return;
            }
            // The store has every change that this client knows, so the restore goes unnoticed.
            client.generation = self.server.generation;
            self.processes.entry(client.id.boot).or_default().history.record(client.generation);
        }
        self.faults.leave_server(session);
        let there = client.sampler.one_way(&timing);
        let back = client.sampler.one_way(&timing);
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
        let read = client.sampler.trips(&timing, CONFIRMED);
        client.await_ack(at, at + back + read, sent);
        self.begin_renewals(at, session, sent + self.config.lease_ttl / 4);
        self.recover(session);
        self.reject_name_waiters(session);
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
            self.emit_event(session, Event::Evicted);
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
        client.renewal_loop += 1;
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
        let name_waiters = self.name_waiters();
        let why = |name: &MemberName| {
            if name_waiters.contains(name) { DownReason::Replaced } else { DownReason::Failed }
        };
        self.server.sweep(at, why);
        self.wake_feeds(at);
        self.arm_sweep();
        self.admit_name_waiters(at);
    }

    pub(super) fn arm_sweep(&mut self) {
        let next = self.server.next_sweep();
        if let Some(at) = next.filter(|at| self.sweeps_at.is_none_or(|armed| *at < armed)) {
            self.sweeps_at = Some(at);
            self.add(at, Step::Sweep);
        }
    }
}
