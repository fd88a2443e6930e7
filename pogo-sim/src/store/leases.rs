//! Leases: renewals, what happens where they fail, and connections that break and come back.

use std::time::Duration;

use pogo_core::{
    id::MemberName,
    membership::{DownReason, Event, Health},
    mutant::planted,
    time::Timestamp,
};

use super::{SessionId, Step, StoreModel, ambiguous, client::Client};

/// Clients that lost their connection try again within this.
const RECONNECT: Duration = Duration::from_millis(500);
/// A renewal counts once a read after its acknowledgement has shown the lease (R16): so many ways more.
const CONFIRMED: usize = 2;

impl StoreModel {
    /// Begins a new chain of renewals, the first of them sent at `sent`.
    pub(super) fn begin_renewals(&mut self, now: Timestamp, session: SessionId, sent: Timestamp) {
        let pace = self.pace;
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.chain += 1;
        let arrival = (sent + client.line.way(&pace)).max(now);
        let chain = client.chain;
        self.add(arrival, Step::Renew(session, chain, sent));
    }

    /// Every client that is connected sends a renewal now.
    pub(super) fn renew_all(&mut self, now: Timestamp) {
        let sends = |client: &Client| client.is_up && !client.is_paused && !client.has_left;
        let clients = self.clients.iter().filter(|(_, client)| sends(client));
        for session in clients.map(|(session, _)| *session).collect::<Vec<_>>() {
            self.begin_renewals(now, session, now);
        }
    }

    /// A renewal reaches the server, or nobody.
    pub(super) fn renew(&mut self, at: Timestamp, session: SessionId, chain: u64, sent: Timestamp) {
        let (pace, patience, every) = (self.pace, self.patience(), self.config.lease_ttl / 4);
        let Some(client) = self.clients.get_mut(&session) else { return };
        // One that pauses sends nothing; resuming begins a new chain.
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
            // The server acknowledges it though the lease runs on, and the read after that hangs.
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

    /// A renewal that is late is asked of another server beside the one that the client is connected to.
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

    /// A client has waited for something in vain; where that was a renewal, its chain has ended with it.
    pub(super) fn notice(&mut self, at: Timestamp, session: SessionId, chain: Option<u64>) {
        let Some(client) = self.clients.get(&session) else { return };
        let is_last = chain == Some(client.chain);
        let name = client.id.name.clone();
        if self.faults.is_denied(&name) {
            self.break_link(at, session, "access is denied");
        } else if !self.faults.is_reachable(&name) {
            self.break_link(at, session, "the store does not answer");
        } else if self.faults.is_hanging(session) {
            // Other servers are well: the next connection goes to one of them.
            self.break_link(at, session, "the server does not answer");
            self.reconnect_soon(at, |other| *other == name);
        } else if is_last {
            // What was in the way is gone, and so is the answer.
            self.break_link(at, session, "the store did not answer");
            self.reconnect_soon(at, |other| *other == name);
        }
    }

    /// A client knows that its connection is broken.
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

    /// A client's connection is reset: what was under way on it may have run.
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

    /// Clients try to connect again, each in its own time.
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

    /// A client is connected again: its lease comes first, then its feed goes on where it was. Where
    /// nothing can be written its connection takes the place of the former one later.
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
                // Others may be lost with the same blow: who is gone is not known yet (R22).
                self.degrade(session, "the store has lost data");
                self.end(session);
                return;
            }
            // It has all that this client knows of, so nothing shows that it was restored.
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

    /// The session has ended, and its member is told so.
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

    /// A process stops running for a while, or goes on.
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

    /// The server looks for expired leases.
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
