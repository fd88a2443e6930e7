//! Models the round trip of a store request, including timeouts and lost replies.

use bytes::Bytes;
use pogo_core::{
    id::{MemberId, RequestId},
    membership::{Answer, ClaimOutcome, MembershipError, MembershipRequest},
    time::Timestamp,
};

use super::{
    SessionId, Step, StoreModel, Told, ambiguous, client::PendingRequest, data_loss::SeenCommits,
    denied, rows::needs_space, unavailable,
};

/// The probability, per 1,000, that a full store applies a write but still returns an error.
const APPLIED_WHEN_FULL: u32 = 200;

/// A request in flight to the server.
#[derive(Debug, Clone)]
pub(super) struct Call {
    session: SessionId,
    link: u64,
    generation: u64,
    member: MemberId,
    id: RequestId,
    request: MembershipRequest,
}

impl StoreModel {
    /// Sends a session's request. The response arrives through [`poll_told`](Self::poll_told).
    pub fn request(
        &mut self,
        now: Timestamp,
        session: SessionId,
        id: RequestId,
        request: MembershipRequest,
    ) {
        let timing = self.timing;
        let request_timeout = self.request_timeout();
        let refused = self.check_size(&request);
        let Some(client) = self.clients.get_mut(&session) else {
            self.answer(session, id, MembershipError::SessionEnded);
            return;
        };
        if let Some(error) = refused {
            self.answer(session, id, error);
            return;
        }
        if !client.is_up {
            let error = if self.faults.is_denied(&client.id.name) {
                denied()
            } else {
                unavailable("the store does not answer")
            };
            self.answer(session, id, error);
            return;
        }
        if is_write(&request) && client.taken != client.link {
            self.answer(session, id, unavailable("the connection may not write yet"));
            return;
        }
        let is_leave = matches!(request, MembershipRequest::Leave);
        client
            .open
            .insert(id, PendingRequest { sent: now, is_leave, shows: SeenCommits::default() });
        let arrival = (now + client.sampler.one_way(&timing)).max(client.last_arrival);
        client.last_arrival = arrival;
        let link = client.link;
        let generation = client.generation;
        let member = client.id.clone();
        let call = Call { session, link, generation, member, id, request };
        self.add(arrival, Step::Arrive(Box::new(call)));
        if arrival >= now + request_timeout {
            self.add(now + request_timeout, Step::NoReply(session, id));
        }
    }

    fn check_size(&self, request: &MembershipRequest) -> Option<MembershipError> {
        let largest = match request {
            MembershipRequest::Publish(batch) => {
                batch.iter().filter_map(|it| it.value.as_ref()).map(Bytes::len).max()
            }
            MembershipRequest::Put(puts) => {
                puts.iter().filter_map(|it| it.record.value.as_ref()).map(Bytes::len).max()
            }
            _ => None,
        };
        let len = largest.unwrap_or_default();
        let max = self.config.max_value_bytes;
        (len > max).then_some(MembershipError::TooLarge { len, max })
    }

    /// Handles a request's arrival at the server, even if its sender has since crashed.
    pub(super) fn arrive(&mut self, at: Timestamp, call: &Call) {
        let Call { session, link, generation, member, id, request } = call;
        let session = *session;
        let id = *id;
        let timing = self.timing;
        let request_timeout = self.request_timeout();
        let is_connected = self.clients.get(&session).is_none_or(|client| client.link == *link);
        // A server that restarted with different data has dropped all earlier connections.
        let arrives = is_connected && self.server.generation == *generation;
        if !arrives || !self.faults.is_answered(&member.name, session) {
            self.lose_reply(at, session, id);
            return;
        }
        let before = self.server.revision;
        let answer = self.run(at, session, member, request);
        let revision = self.server.revision;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let Some(open) = client.open.get_mut(&id) else { return };
        let sent = open.sent;
        open.shows.wrote = (revision != before).then_some(self.server.last());
        if matches!(answer, Answer::Put(_) | Answer::Got(_)) {
            open.shows.saw = self.server.shared;
        }
        let back = (at + client.sampler.one_way(&timing)).max(client.last_reply);
        client.last_reply = back;
        let lost_replies = self.config.lost_replies;
        let is_lost = client.sampler.chance("store reply", &timing, lost_replies);
        let answer = if is_lost { Answer::Failed(ambiguous("the reply was lost")) } else { answer };
        self.add(back, Step::Reply(session, id, answer, revision));
        if back >= sent + request_timeout {
            self.add((sent + request_timeout).max(at), Step::NoReply(session, id));
        }
    }

    /// Applies or rejects a request and returns the server's response.
    fn run(
        &mut self,
        at: Timestamp,
        session: SessionId,
        member: &MemberId,
        request: &MembershipRequest,
    ) -> Answer {
        if self.faults.is_denied(&member.name) {
            return Answer::Failed(denied());
        }
        let is_refused = self.faults.is_full() && is_write(request);
        if is_refused && !self.applies_when_full(session) {
            return Answer::Failed(unavailable("the store has no space left"));
        }
        let answer = match request {
            MembershipRequest::Rows(rows) => self.apply_to_rows(at, session, member, rows),
            MembershipRequest::Generations => Answer::Generations(
                self.processes.entry(member.boot).or_default().history.generations(),
            ),
            _ => self.server.apply(at, session, member, request),
        };
        let answer = self.with_rows(answer);
        self.note_applied(session, request, &answer);
        self.wake_feeds(at);
        if is_refused { Answer::Failed(ambiguous("the store has no space left")) } else { answer }
    }

    /// Decides at random whether a full store applies a write before returning an error.
    fn applies_when_full(&mut self, session: SessionId) -> bool {
        let timing = self.timing;
        let client = self.clients.get_mut(&session);
        client.is_some_and(|client| client.sampler.chance("store full", &timing, APPLIED_WHEN_FULL))
    }

    /// Drops a request's reply and schedules the client's timeout.
    fn lose_reply(&mut self, at: Timestamp, session: SessionId, id: RequestId) {
        let sent = self.clients.get(&session).and_then(|client| client.open.get(&id));
        if let Some(sent) = sent.map(|open| open.sent) {
            self.add((sent + self.request_timeout()).max(at), Step::NoReply(session, id));
        }
    }

    pub(super) fn reply(
        &mut self,
        at: Timestamp,
        session: SessionId,
        id: RequestId,
        answer: Answer,
        revision: u64,
    ) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        if !client.open.contains_key(&id) {
            return;
        }
        let name = client.id.name.clone();
        if !self.faults.is_answered(&name, session) {
            self.lose_reply(at, session, id);
            return;
        }
        client.known = client.known.max(revision);
        let open = client.open.remove(&id);
        let has_left = open.as_ref().is_some_and(|open| open.is_leave);
        if let Some(open) = open.filter(|_| !matches!(answer, Answer::Failed(_))) {
            self.processes.entry(client.id.boot).or_default().known.learn(open.shows);
        }
        if let Answer::Failed(MembershipError::Denied { .. }) = &answer {
            self.break_link(at, session, "access is denied");
            // Access may have been restored while the error was in flight.
            if !self.faults.is_denied(&name) {
                self.reconnect_soon(at, |other| *other == name);
            }
        }
        self.emit(session, Told::Answer(id, answer));
        if has_left {
            self.clients.remove(&session);
        }
    }

    /// Records what an applied request means for the session's watch: a contended lock needs a
    /// notification when it is released, and a leave ends all notifications.
    fn note_applied(&mut self, session: SessionId, request: &MembershipRequest, answer: &Answer) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        match (request, answer) {
            (MembershipRequest::Leave, Answer::Done) => client.has_left = true,
            (MembershipRequest::Acquire(keys), Answer::Acquired(outcomes)) => {
                for (key, outcome) in keys.iter().zip(outcomes) {
                    if matches!(outcome, ClaimOutcome::HeldBy { .. }) {
                        client.waiting.insert(key.clone());
                    } else {
                        client.waiting.remove(key);
                    }
                }
            }
            _ => {}
        }
    }

    /// Fails a timed-out request as ambiguous and checks whether the connection is broken.
    pub(super) fn no_reply(&mut self, at: Timestamp, session: SessionId, id: RequestId) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        let Some(open) = client.open.remove(&id) else { return };
        self.answer(session, id, ambiguous("no answer came in time"));
        if open.is_leave {
            self.clients.remove(&session);
        } else {
            self.handle_timeout(at, session, None);
        }
    }

    pub(super) fn answer(&mut self, session: SessionId, id: RequestId, error: MembershipError) {
        self.emit(session, Told::Answer(id, Answer::Failed(error)));
    }
}

/// Returns whether a request needs free space in the store. A leave only deletes data.
fn is_write(request: &MembershipRequest) -> bool {
    if let MembershipRequest::Rows(request) = request {
        return needs_space(request);
    }

    !matches!(
        request,
        MembershipRequest::Get(_)
            | MembershipRequest::Stamps(_)
            | MembershipRequest::Dump(..)
            | MembershipRequest::Generations
            | MembershipRequest::Leave
    )
}
