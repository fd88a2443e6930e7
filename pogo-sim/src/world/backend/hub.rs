//! Connects the in-memory backend (`memory://`) to the simulation.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use pogo_core::{
    id::MemberName,
    membership::{Answer, Event, MemberMetadata, MembershipError, MembershipRequest, NameChoice},
    time::{Now, Timestamp},
};
use pogo_membership_memory::{Crash, Hub, HubConfig, SessionId};

use super::{BackendOutput, Delivery, Joiner, Session};
use crate::{
    plan::Plan,
    world::{events::Process, host::HostClock},
};

#[derive(Debug)]
pub(in crate::world) struct HubBackend {
    hub: Hub,
    lease_ttl: Duration,
    sessions: BTreeMap<Session, SessionId>,
    /// The latest session of each process, even if the join response is still in flight.
    last: BTreeMap<Process, Session>,
    deliveries: VecDeque<Delivery>,
    /// The time of the backend's next scheduled timer event.
    due: Option<Timestamp>,
    changed: bool,
}

impl HubBackend {
    pub(super) fn new(plan: &Plan) -> Self {
        let options = &plan.options;
        let config = HubConfig {
            detection: options.detection,
            view_settle: options.view_settle,
            lease_ttl: options.lease_ttl,
            delay: Duration::ZERO..=options.delay * 2,
            seed: plan.seed,
            ..HubConfig::default()
        };
        let mut hub = Hub::new(config);
        if options.lost_replies > 0 {
            hub.echo_writes();
        }

        Self {
            hub,
            lease_ttl: options.lease_ttl,
            sessions: BTreeMap::new(),
            last: BTreeMap::new(),
            deliveries: VecDeque::new(),
            due: None,
            changed: false,
        }
    }

    pub(super) fn join(&mut self, now: Now, joiner: Joiner, metadata: MemberMetadata) {
        self.changed = true;
        let Joiner { process, name, session, boot } = joiner;
        let name = NameChoice::Exactly(name);
        let what = match self.hub.join(now, &name, boot, metadata) {
            Ok((id, me)) => {
                self.sessions.insert(session, id);
                self.last.insert(process.clone(), session);
                BackendOutput::Joined(session, me, self.hub.capabilities())
            }
            Err(error) => BackendOutput::Refused(error),
        };
        self.deliveries.push_back(Delivery { process, what });
    }

    pub(super) fn request(
        &mut self,
        now: Now,
        session: Session,
        request: &MembershipRequest,
    ) -> Answer {
        self.changed = true;
        match self.sessions.get(&session) {
            Some(session) => self.hub.request(now, *session, request),
            None => Answer::Failed(MembershipError::SessionEnded),
        }
    }

    /// Ends the session of a process that has exited.
    pub(super) fn crash(&mut self, now: Now, process: &Process, silent: bool) {
        let session = self.last.remove(process);
        let Some(session) = session.and_then(|session| self.sessions.get(&session)) else { return };
        let how = if silent { Crash::Silent } else { Crash::Noticed };
        self.changed = true;
        self.hub.crash(now, *session, how);
    }

    pub(super) fn evict(&mut self, now: Now, member: &MemberName) {
        self.changed = true;
        self.hub.evict(now, member);
    }

    /// Blocks or unblocks all traffic between a member and the backend.
    pub(super) fn hold(&mut self, now: Now, member: &MemberName, held: bool) {
        self.changed = true;
        self.hub.set_member_outage(now, member, held);
    }

    pub(super) fn cut(&mut self, now: Now, groups: &[BTreeSet<MemberName>]) {
        self.changed = true;
        self.hub.partition(now, groups);
    }

    pub(super) fn delay(&mut self, delay: Duration) {
        self.changed = true;
        self.hub.set_delay(&(Duration::ZERO..=delay * 2));
    }

    /// Returns the lease deadline as a member computes it: the last renewal on its own clock, plus
    /// the ttl.
    pub(super) fn lease(
        &self,
        now: Timestamp,
        session: Session,
        clock: HostClock,
    ) -> Option<Timestamp> {
        let deadline = self.hub.lease_deadline(now, *self.sessions.get(&session)?)?;
        Some(clock.local_time(deadline.earlier_by(self.lease_ttl)) + self.lease_ttl)
    }

    pub(super) fn poll_delivery(&mut self) -> Option<Delivery> {
        self.deliveries.pop_front()
    }

    /// Advances the backend to `now` and returns the session's next due event.
    pub(in crate::world) fn poll_event(
        &mut self,
        now: Timestamp,
        session: Session,
    ) -> Option<Event> {
        let deadline = self.hub.next_deadline();
        let event = self.hub.poll_event(now, *self.sessions.get(&session)?);
        self.changed |= deadline != self.hub.next_deadline();
        event
    }

    /// Returns when a session's next event is due.
    pub(in crate::world) fn next_event_at(&self, session: Session) -> Option<Timestamp> {
        self.hub.next_event_at(*self.sessions.get(&session)?)
    }

    /// Returns whether the backend has changed since the previous call.
    pub(in crate::world) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Returns the backend's timer deadline if it is earlier than the one already scheduled.
    pub(in crate::world) fn new_deadline(&mut self, now: Timestamp) -> Option<Timestamp> {
        let due = self.hub.next_deadline()?.max(now);
        let is_new = self.due.is_none_or(|at| due < at);
        if is_new {
            self.due = Some(due);
        }
        is_new.then_some(due)
    }

    /// Fires the backend's timer and marks its event streams for rechecking.
    pub(in crate::world) fn wake(&mut self, now: Timestamp) {
        self.hub.advance(now);
        self.due = None;
        self.changed = true;
    }
}
