//! Drives the holders and guardians of `failover=F` on the store model, as `pogo-net` does on the call port (R50).
//!
//! Members reach each other unless a partition separates them. A dial takes no time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_backend::guardian::{Guardian, Holder, Ping, Write, trusts_counters};
use pogo_core::{
    id::{MemberId, RequestId},
    membership::{Event, Health, MemberStatus},
    time::Timestamp,
};

use super::{
    World,
    backend::Session,
    events::{Process, SimEvent},
};
use crate::{
    invariant::{AGREEMENT, Violation},
    plan::BackendKind,
    store::{HoldRequest, SessionId},
};

/// The state of the protocol in all processes. It is empty unless the plan has `failover`.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The latest session of each process.
    parties: BTreeMap<Process, Party>,
    /// The streams whose guardian has not finished yet, by a unique number.
    streams: BTreeMap<u64, HoldStream>,
    /// The processes that have seen a quorum child.
    with_quorum: BTreeSet<Process>,
    writes: BTreeMap<RequestId, (Process, Session, Write)>,
    /// The number of streams and messages so far.
    sent: u64,
}

#[derive(Debug)]
struct Party {
    session: Session,
    me: MemberId,
    /// `None` without `failover`.
    holder: Option<Holder>,
    stream: Option<u64>,
    ticks_at: Option<Timestamp>,
    /// The members in the feed, and whether each is active.
    members: BTreeMap<MemberId, bool>,
    is_synced: bool,
    is_degraded: bool,
    has_ended: bool,
    store_error_at: Option<Timestamp>,
}

#[derive(Debug)]
struct HoldStream {
    member: (Process, MemberId),
    peer: (Process, Session),
    guardian: Guardian,
}

/// An event for one process. All but the first two name a stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum HoldEvent {
    /// The timer of the holder, which was set for this simulation time.
    Tick(Timestamp),
    Confirmed(Session, Write),
    Ping {
        stream: u64,
        sent: Timestamp,
        ping: Ping,
    },
    Answer {
        stream: u64,
        sent: Timestamp,
        can_expel: bool,
    },
    Closed(u64),
    /// The timer of the guardian.
    Expiry(u64),
}

impl World {
    /// Begins the protocol for a new session. Returns the value for `Capabilities::failover`.
    pub(super) fn begin_holds(
        &mut self,
        process: &Process,
        session: Session,
        me: &MemberId,
    ) -> Option<Duration> {
        // The fences of the test kit's real children know only the lease.
        let options = &self.options;
        if options.backend != BackendKind::Store
            || options.failover.is_empty()
            || self.application.is_some()
        {
            return None;
        }

        let failover = options.hold_of(&process.host, process.start);
        let now = self.clock(&process.host).mono;
        let party = Party {
            session,
            me: me.clone(),
            holder: failover.map(|failover| Holder::new(now, failover, options.lease_ttl)),
            stream: None,
            ticks_at: None,
            members: BTreeMap::new(),
            is_synced: false,
            is_degraded: false,
            has_ended: false,
            store_error_at: None,
        };

        self.holds.parties.retain(|other, _| other.host != process.host);
        self.holds.parties.insert(process.clone(), party);
        self.poll_holder(process);
        failover
    }

    /// Returns the deadline of a process's hold, on its own clock.
    pub(super) fn hold_deadline(&self, process: &Process) -> Option<Timestamp> {
        Some(self.holds.parties.get(process)?.holder.as_ref()?.deadline())
    }

    pub(super) fn note_quorum_child(&mut self, process: Process) {
        self.holds.with_quorum.insert(process);
    }

    /// Passes an event of the process's feed to the protocol.
    pub(super) fn observe_for_holds(&mut self, process: &Process, event: &Event) {
        if !self.holds.parties.contains_key(process) {
            return;
        }
        let now = self.clock(&process.host).mono;
        let Some(party) = self.holds.parties.get_mut(process) else { return };

        match event {
            Event::MemberUp(info) => {
                party.members.insert(info.id.clone(), info.status == MemberStatus::Active);
            }
            Event::MemberDown(id, _) => _ = party.members.remove(id),
            Event::Reset { .. } => {
                party.is_synced = false;
                party.members.clear();
            }
            Event::Synced => party.is_synced = true,
            Event::Evicted => party.has_ended = true,
            Event::Health(health) => {
                party.is_degraded = *health != Health::Healthy;
                party.store_error_at = Some(now);
            }
            _ => return,
        }
        self.poll_holder(process);
    }

    pub(super) fn deliver_hold_responses(&mut self) {
        while let Some((_, id, response)) =
            self.backend.store().and_then(crate::store::StoreModel::poll_hold_response)
        {
            if let Some((process, session, write)) = self.holds.writes.remove(&id)
                && response.is_ok()
            {
                self.dispatch(SimEvent::Hold(process, HoldEvent::Confirmed(session, write)));
            }
        }
    }

    pub(super) fn on_hold_event(&mut self, process: &Process, event: HoldEvent) {
        let now = self.clock(&process.host).mono;
        match event {
            HoldEvent::Ping { stream, sent, ping } => return self.on_ping(stream, sent, ping),
            HoldEvent::Expiry(stream) => return self.on_expiry(stream),
            _ => {}
        }

        let Some(party) = self.holds.parties.get_mut(process) else { return };
        let Some(holder) = party.holder.as_mut().filter(|_| !party.has_ended) else { return };
        match event {
            HoldEvent::Tick(at) if party.ticks_at == Some(at) => party.ticks_at = None,
            HoldEvent::Confirmed(session, write) if session == party.session => {
                holder.on_confirmed(now, write);
            }
            HoldEvent::Answer { stream, sent, can_expel } if party.stream == Some(stream) => {
                holder.on_answer(now, sent, can_expel);
            }
            HoldEvent::Closed(stream) if party.stream == Some(stream) => holder.on_closed(now),
            _ => return,
        }
        self.poll_holder(process);
    }

    /// Looks for a guardian, sends the requests that are due, and sets the timer.
    fn poll_holder(&mut self, process: &Process) {
        let Some(clock) = self.current(process).map(|up| up.clock) else { return };
        let now = clock.local_time(self.now);
        self.find_guardian(process);

        let Some(party) = self.holds.parties.get_mut(process) else { return };
        let Some(holder) = party.holder.as_mut().filter(|_| !party.has_ended) else { return };
        let requests = holder.poll(now);
        party.stream = party.stream.filter(|_| holder.has_stream());

        // A holder that is idle still retries its peers.
        let next = holder.next_poll().unwrap_or_else(|| now + Duration::from_secs(1));
        let due = clock.world_time(next, self.now);
        if party.ticks_at.is_none_or(|at| due < at) {
            party.ticks_at = Some(due);
            self.queue.add(due, SimEvent::Hold(process.clone(), HoldEvent::Tick(due)));
        }

        let session = party.session;
        if let Some((stream, ping)) = party.stream.zip(requests.ping) {
            self.send_ping(process, stream, now, ping);
        }
        if let Some(write) = requests.write
            && let Some(id) = self.request_hold(session, HoldRequest::Raise(write.counter))
        {
            self.holds.writes.insert(id, (process.clone(), session, write));
        }
    }

    /// Opens a stream to the first active successor that answers, and that could expel this member.
    fn find_guardian(&mut self, process: &Process) -> Option<()> {
        let party = self.holds.parties.get(process).filter(|party| party.is_synced)?;
        if party.has_ended || !party.holder.as_ref()?.needs_guardian() {
            return None;
        }

        let willing = self.holds.parties.iter().filter(|(peer, other)| {
            let is_awake = self.process(&peer.host).is_some_and(|(_, up)| !up.stall.is_paused());
            *peer != process
                && party.members.get(&other.me) == Some(&true)
                && is_awake
                && self.backend.connects(&process.host, &peer.host)
                && self.can_expel(peer, other.session, &party.me)
        });
        let distance = |other: &Party| other.me.boot.bits().wrapping_sub(party.me.boot.bits());
        let (peer, other) = willing.min_by_key(|(_, other)| distance(other))?;

        let clock = self.process(&process.host)?.1.clock;
        let lease = self.backend.contact(self.now, party.session, clock).lease?;
        let stream = HoldStream {
            member: (process.clone(), party.me.clone()),
            peer: (peer.clone(), other.session),
            guardian: Guardian::default(),
        };

        self.holds.sent += 1;
        self.holds.streams.insert(self.holds.sent, stream);
        let party = self.holds.parties.get_mut(process)?;
        party.stream = Some(self.holds.sent);
        party.holder.as_mut()?.on_opened(clock.local_time(self.now), lease);
        Some(())
    }

    fn send_ping(&mut self, from: &Process, stream: u64, sent: Timestamp, ping: Ping) {
        match self.holds.streams.get(&stream).map(|open| open.peer.clone()) {
            Some((peer, session)) if self.party(&peer, session).is_some() => {
                self.send_hold_event(from, peer, HoldEvent::Ping { stream, sent, ping });
            }
            // The guardian has closed the stream. After a crash, the member may see only silence.
            Some((peer, _)) if self.draws.chance("hold reset", "", stream, 500) => {
                self.send_hold_event(&peer, from.clone(), HoldEvent::Closed(stream));
            }
            Some(_) => {}
            None => self.send_hold_event(from, from.clone(), HoldEvent::Closed(stream)),
        }
    }

    fn on_ping(&mut self, stream: u64, sent: Timestamp, ping: Ping) {
        let Some(open) = self.holds.streams.get(&stream) else { return };
        let ((peer, session), (member, id)) = (open.peer.clone(), open.member.clone());
        if self.party(&peer, session).is_none() {
            return;
        }

        let now = self.clock(&peer.host).mono;
        let can_expel = self.can_expel(&peer, session, &id);
        let Some(open) = self.holds.streams.get_mut(&stream) else { return };
        let is_first = open.guardian.due().is_none();

        if open.guardian.on_ping(now, ping) {
            self.send_hold_event(&peer, member, HoldEvent::Answer { stream, sent, can_expel });
        }
        if is_first {
            self.on_expiry(stream);
        }
    }

    /// Expels the member if it is overdue, and otherwise sets the guardian's timer.
    fn on_expiry(&mut self, stream: u64) {
        let Some(open) = self.holds.streams.get(&stream) else { return };
        let ((peer, session), member) = (open.peer.clone(), open.member.1.clone());
        let Some(clock) = self.current(&peer).map(|up| up.clock) else { return };
        let Some(open) = self.holds.streams.get_mut(&stream) else { return };

        if let Some(counter) = open.guardian.expire(clock.local_time(self.now)) {
            self.holds.streams.remove(&stream);
            if self.can_expel(&peer, session, &member) {
                self.request_hold(session, HoldRequest::Expel(member, counter));
            }
        } else if let Some(due) = open.guardian.due() {
            let event = SimEvent::Hold(peer, HoldEvent::Expiry(stream));
            self.queue.add(clock.world_time(due, self.now), event);
        }
    }

    /// Returns the session's state if its process still runs it.
    fn party(&self, process: &Process, session: Session) -> Option<&Party> {
        self.process(&process.host).filter(|(running, _)| running == process)?;
        self.holds.parties.get(process).filter(|party| party.session == session && !party.has_ended)
    }

    fn can_expel(&self, guardian: &Process, session: Session, member: &MemberId) -> bool {
        let Some(party) = self.party(guardian, session) else { return false };
        let since_error = party.store_error_at.map(|at| self.clock(&guardian.host).mono.since(at));

        party.is_synced
            && !party.is_degraded
            && trusts_counters(since_error, self.options.lease_ttl)
            && !self.holds.with_quorum.contains(guardian)
            && party.members.contains_key(member)
    }

    fn send_hold_event(&mut self, from: &Process, to: Process, event: HoldEvent) {
        if self.backend.connects(&from.host, &to.host) {
            self.holds.sent += 1;
            let mean = self.options.latency / 2;
            let latency = self.draws.exponential("hold message", "", self.holds.sent, mean);
            self.queue.add(self.now + latency, SimEvent::Hold(to, event));
        }
    }

    fn request_hold(&mut self, session: Session, request: HoldRequest) -> Option<RequestId> {
        Some(self.backend.store()?.request_hold(self.now, SessionId(session.0), request))
    }

    /// Checks that no hold is late, because it could still stop strict children after all faults have ended.
    pub(super) fn check_hold_deadlines(&self) -> Result<(), Violation> {
        let running = self.expected_hosts().filter_map(|host| self.process(host));

        for (process, up) in running {
            let failover = self.options.hold_of(&process.host, process.start).unwrap_or_default();
            let needed = up.clock.local_time(self.now) + failover / 2;

            if self.hold_deadline(&process).is_some_and(|deadline| deadline < needed) {
                let what = format!("{} is late in renewing its hold", process.host);
                return Err(Violation { law: AGREEMENT, child: None, what });
            }
        }
        Ok(())
    }
}
