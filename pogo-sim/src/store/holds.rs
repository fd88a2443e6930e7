//! Hold counters, and the expulsion of a member whose hold has lapsed (R50).
//!
//! These requests do not queue behind a session's other requests, so they can also overtake each other. A counter is an
//! ordinary write: a client that finds it lost ends its session.

use std::collections::{BTreeSet, VecDeque};

use pogo_core::{
    id::{MemberId, RequestId},
    membership::{DownReason, ExpelOutcome, MembershipError},
    time::Timestamp,
};

use super::{
    SessionId, Step, StoreModel, Strength, ambiguous,
    data_loss::{CommitId, SeenCommits},
    denied,
    keys::{Entry, Path, Value},
    server::Server,
    unavailable,
};

/// A request of [`Holds`](pogo_core::membership::holds::Holds).
#[derive(Debug, Clone)]
pub enum HoldRequest {
    /// Raises the sender's counter.
    Raise(u64),
    /// Ends a session, unless its counter is above this one.
    Expel(MemberId, u64),
}

/// The response to a [`HoldRequest`]. Only an expulsion has an outcome.
pub type HoldResponse = Result<Option<ExpelOutcome>, MembershipError>;

/// The hold requests of all clients.
#[derive(Debug, Clone, Default)]
pub(super) struct HoldCalls {
    sent: u64,
    /// The requests that have no response yet.
    open: BTreeSet<RequestId>,
    responses: VecDeque<(SessionId, RequestId, HoldResponse)>,
}

/// A request and the connection on which it travels.
#[derive(Debug, Clone)]
pub(super) struct HoldCall {
    session: SessionId,
    id: RequestId,
    sender: MemberId,
    link: u64,
    generation: u64,
    request: HoldRequest,
}

/// A scheduled stage of a request.
#[derive(Debug, Clone)]
pub(super) enum HoldStep {
    Arrive(HoldCall),
    /// The response reaches the client, with the commit that the request has made, if any.
    Reply(HoldCall, HoldResponse, Option<CommitId>),
    Timeout(SessionId, RequestId),
}

impl StoreModel {
    /// Sends a session's hold request, and returns its id. These ids are independent of those of other requests.
    ///
    /// Exactly one response arrives through [`poll_hold_response`](Self::poll_hold_response).
    pub fn request_hold(
        &mut self,
        now: Timestamp,
        session: SessionId,
        request: HoldRequest,
    ) -> RequestId {
        self.holds.sent += 1;
        let id = RequestId::new(self.holds.sent);
        self.holds.open.insert(id);

        match self.clients.get_mut(&session) {
            None => self.respond(session, id, Err(MembershipError::SessionEnded)),
            Some(client) if !client.is_up || client.taken != client.link => {
                self.respond(session, id, Err(unavailable("the store does not answer")));
            }
            Some(client) => {
                let arrival = now + client.sampler.one_way(&self.timing);
                let sender = client.id.clone();
                let link = client.link;
                let generation = client.generation;
                let call = HoldCall { session, id, sender, link, generation, request };

                self.add_hold_step(arrival, HoldStep::Arrive(call));
                self.add_hold_step(now + self.request_timeout(), HoldStep::Timeout(session, id));
            }
        }
        id
    }

    /// Returns the next response to a hold request, with its session and id.
    pub fn poll_hold_response(&mut self) -> Option<(SessionId, RequestId, HoldResponse)> {
        self.holds.responses.pop_front()
    }

    pub(super) fn step_hold(&mut self, at: Timestamp, step: HoldStep) {
        match step {
            HoldStep::Arrive(call) => self.hold_arrives(at, call),
            HoldStep::Reply(call, response, wrote) => self.hold_replies(&call, response, wrote),
            HoldStep::Timeout(session, id) => {
                if self.holds.open.contains(&id) {
                    self.respond(session, id, Err(ambiguous("no answer came in time")));
                    self.handle_timeout(at, session, None);
                }
            }
        }
    }

    fn add_hold_step(&mut self, at: Timestamp, step: HoldStep) {
        self.add(at, Step::Hold(Box::new(step)));
    }

    /// Returns whether the connection of `call` still carries messages. That of a crashed process does.
    fn is_connected(&self, call: &HoldCall) -> bool {
        self.clients.get(&call.session).is_none_or(|client| client.link == call.link)
            && self.faults.is_answered(&call.sender.name, call.session)
    }

    fn hold_arrives(&mut self, at: Timestamp, call: HoldCall) {
        if !self.is_connected(&call) || self.server.generation != call.generation {
            return;
        }

        let before = self.server.revision;
        let response = self.run_hold(at, &call);
        let wrote = (self.server.revision != before).then_some(self.server.last());
        self.wake_feeds(at);
        if matches!(response, Ok(Some(ExpelOutcome::Expelled))) {
            self.admit_name_waiters(at);
        }

        let Some(client) = self.clients.get_mut(&call.session) else { return };
        let back = at + client.sampler.one_way(&self.timing);
        let is_lost = client.sampler.chance("store reply", &self.timing, self.config.lost_replies);
        let response = if is_lost { Err(ambiguous("the reply was lost")) } else { response };
        self.add_hold_step(back, HoldStep::Reply(call, response, wrote));
    }

    fn run_hold(&mut self, at: Timestamp, call: &HoldCall) -> HoldResponse {
        if self.faults.is_denied(&call.sender.name) {
            return Err(denied());
        }
        // A full etcd rejects every write, whereas a full Redis accepts those of leases.
        if self.faults.is_full() && self.server.strength == Strength::Linearizable {
            return Err(unavailable("the store has no space left"));
        }
        if !self.server.is_open(&call.sender, call.session) {
            return Err(MembershipError::SessionEnded);
        }

        Ok(match &call.request {
            HoldRequest::Raise(counter) => {
                self.server.raise_hold(at, call.session, *counter);
                None
            }
            HoldRequest::Expel(member, counter) => {
                Some(self.server.expel_unless_renewed(at, member, *counter))
            }
        })
    }

    fn hold_replies(&mut self, call: &HoldCall, response: HoldResponse, wrote: Option<CommitId>) {
        if !self.is_connected(call) || !self.clients.contains_key(&call.session) {
            return;
        }

        let process = self.processes.entry(call.sender.boot).or_default();
        process.known.learn(SeenCommits { wrote, saw: None });
        self.respond(call.session, call.id, response);
    }

    fn respond(&mut self, session: SessionId, id: RequestId, response: HoldResponse) {
        if self.holds.open.remove(&id) {
            self.holds.responses.push_back((session, id, response));
        }
    }
}

impl Server {
    fn hold_counter(&self, session: SessionId) -> u64 {
        match self.get(&Path::Hold(session)).map(|entry| &entry.value) {
            Some(Value::Hold(counter)) => *counter,
            _ => 0,
        }
    }

    /// Writes even an unchanged counter, so that the client can detect its loss.
    fn raise_hold(&mut self, at: Timestamp, session: SessionId, counter: u64) {
        let value = Value::Hold(counter.max(self.hold_counter(session)));
        let write = (Path::Hold(session), Some(Entry { value, lease: Some(session) }));
        self.commit(at, None, DownReason::Failed, vec![write]);
    }

    fn expel_unless_renewed(
        &mut self,
        at: Timestamp,
        member: &MemberId,
        counter: u64,
    ) -> ExpelOutcome {
        let registration = self.member(&member.name).filter(|(info, _)| info.id == *member);
        let Some((_, Some(session))) = registration else { return ExpelOutcome::Absent };
        if self.hold_counter(session) > counter {
            return ExpelOutcome::Renewed;
        }

        self.revoke(at, session, DownReason::Failed);
        ExpelOutcome::Expelled
    }
}
