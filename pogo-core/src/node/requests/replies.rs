//! Completes and times out client requests. Each gets exactly one reply, even if the backend fails
//! (L6).

use std::{collections::VecDeque, time::Duration};

use super::{
    in_flight::{Change, ChangeResult, OpenChange, OpenRequest, ReplyKind},
    outcome::{timed_out, unknown},
};
use crate::{
    capacity::list_for,
    id::{ChildId, RequestId},
    membership::MembershipError,
    mutant::is_mutated,
    node::{
        Event, Node, Output, Reply, RequestError, StartChildError, Started, send_queue::ChangeId,
        timers::Timer,
    },
};

impl Node {
    pub(super) fn open_request(
        &mut self,
        request: RequestId,
        children: Vec<ChildId>,
        reply_kind: ReplyKind,
    ) {
        let missing = children.len();
        let replies = vec![None; missing];
        let since = self.now.mono;
        let open = OpenRequest {
            replies,
            missing,
            children,
            is_timed_by_progress: reply_kind == ReplyKind::Silent,
            reply_kind,
            since,
            failure: None,
            unchecked: 0,
            waiting: VecDeque::new(),
            refusal: None,
        };
        self.requests.open.insert(request, open);
        let until = since + self.config.request_timeout;
        self.timers.arm(Timer::Request(request), until);
    }

    /// Returns whether an operation should be retried. A change that was reported as failed must
    /// not be applied later. Operations without a client request are always retried.
    pub(in crate::node) fn is_awaited(&self, request: Option<RequestId>) -> bool {
        request.is_none_or(|request| {
            self.requests.open.contains_key(&request)
                || self.requests.members.contains_key(&request)
        })
    }

    /// Handles a request's timer. Extends the timeout if the request has made progress.
    pub(in crate::node) fn on_request_due(&mut self, request: RequestId) {
        let until = self.stalled_since(request).map(|since| since + self.config.request_timeout);
        match until.filter(|until| *until > self.now.mono) {
            Some(until) => self.timers.arm(Timer::Request(request), until),
            None => self.on_request_overdue(request),
        }
    }

    /// Fails all unfinished changes of a request.
    pub(super) fn on_request_overdue(&mut self, request: RequestId) {
        if self.requests.members.contains_key(&request) {
            return self.on_member_change_overdue(request);
        }
        if is_mutated("overdue request is forgotten") {
            return;
        }
        let Some(open) = self.requests.open.get(&request) else { return };
        let waited = self.now.mono.since(open.since);
        let failure = self.name_taken().or_else(|| open.failure.clone());
        let ids = open.children.clone();
        self.abandon_writes(request);
        self.refuse_waiting(request, &timed_out(false, failure.clone(), waited));
        for id in ids {
            let Some(queue) = self.requests.changes.get_mut(&id) else { continue };
            let (overdue, rest): (VecDeque<OpenChange>, _) =
                queue.drain(..).partition(|open| open.id.request == request);
            *queue = rest;
            if queue.is_empty() {
                self.requests.changes.swap_remove(&id);
            }
            for open in overdue {
                self.requests.window.free(&open.change);
                let error = timed_out(open.may_have_applied, failure.clone(), waited);
                self.finish(request, open.id.slot, open.change.failed(error));
            }
            self.advance(&id);
        }
    }

    /// Returns the error for client requests if another process has taken this member's name.
    pub(super) fn name_taken(&self) -> Option<MembershipError> {
        let me = self.session.me.as_ref().filter(|_| self.session.is_name_taken())?;
        Some(MembershipError::NameTaken { name: me.name.clone() })
    }

    /// Fails all client requests because the member cannot rejoin for now. Internal requests resume
    /// later.
    pub(in crate::node) fn give_up_requests(&mut self) {
        let open =
            self.requests.open.iter().filter(|(_, open)| open.reply_kind != ReplyKind::Silent);
        let open = open.map(|(request, _)| *request).chain(self.requests.members.keys().copied());
        for request in open.collect::<Vec<_>>() {
            self.on_request_overdue(request);
        }
    }

    /// Records the result of one change, and replies if it was the request's last.
    pub(super) fn finish(&mut self, request: RequestId, slot: usize, reply: Reply) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        if open.reply_kind == (ReplyKind::Start { all_or_nothing: true })
            && let Reply::Started(results) = &reply
            && let [Err(refusal)] = results.as_slice()
        {
            open.refusal.get_or_insert_with(|| refusal.to_string());
        }
        if let Some(missing @ None) = open.replies.get_mut(slot) {
            *missing = Some(ChangeResult::new(reply));
            open.missing -= 1;
        }
        self.reply_when_done(request);
    }

    pub(super) fn reply_when_done(&mut self, request: RequestId) {
        if self.requests.open.get(&request).is_none_or(|open| open.missing > 0) {
            return;
        }
        let Some(open) = self.requests.open.remove(&request) else { return };
        self.timers.disarm(Timer::Request(request));
        let mut replies = open.replies.into_iter().flatten().map(ChangeResult::into_reply);
        let reply = match open.reply_kind {
            ReplyKind::Silent => return,
            ReplyKind::Start { all_or_nothing } => {
                let mut results = list_for(open.children.len());
                results.extend(replies.flat_map(started));
                Reply::Started(if all_or_nothing {
                    self.roll_back_if_failed(
                        &open.children,
                        results,
                        self.now.mono.since(open.since),
                    )
                } else {
                    results
                })
            }
            ReplyKind::TerminateMany => {
                let result = |it| if let Reply::Terminated(it) = it { Some(it) } else { None };
                Reply::TerminatedMany(replies.filter_map(result).collect())
            }
            ReplyKind::One => match replies.next() {
                Some(reply) => reply,
                None => return self.emit_event(Event::bug("a request without a reply")),
            },
        };
        if is_mutated("answers twice") {
            self.emit(Output::Reply(request, Reply::Started(Vec::new())));
        }
        if matches!(reply, Reply::Terminated(Ok(_)) | Reply::TerminatedMany(_)) {
            let deadline = open.since + self.config.request_timeout;
            self.reply_when_stopped(request, reply, open.children, deadline);
        } else {
            self.emit(Output::Reply(request, reply));
        }
    }

    /// Rolls back a partly failed all-or-nothing request by terminating the children that it wrote.
    /// Later changes of these children queue behind the terminations.
    fn roll_back_if_failed(
        &mut self,
        ids: &[ChildId],
        results: Vec<Result<Started, StartChildError>>,
        waited: Duration,
    ) -> Vec<Result<Started, StartChildError>> {
        let refusal = results.iter().find_map(|it| it.as_ref().err()).map(ToString::to_string);
        let Some(reason) = refusal else { return results };
        let accepted =
            ids.iter().zip(&results).filter(|(_, it)| matches!(it, Ok(Started::Accepted)));
        let accepted: Vec<_> = accepted.map(|(id, _)| id.clone()).collect();
        self.requests.rollbacks += 1;
        let request = RequestId::new(u64::MAX - self.requests.rollbacks);
        self.open_request(request, accepted.clone(), ReplyKind::Silent);
        // Bypass the window, because queued changes can time out without being sent.
        for (slot, child) in accepted.into_iter().enumerate() {
            self.begin_change(ChangeId { child, request, slot }, Change::Terminate);
        }
        self.reply_when_done(request);
        // A child that was written may already run, and its rollback may fail, so it is not reported as refused.
        let refused = |started| {
            Err(if started == Started::Accepted {
                let reason = format!(
                    "the start is being rolled back because another child of the batch failed ({reason})"
                );
                unknown(waited, reason).into()
            } else {
                StartChildError::RefusedTogether { reason: reason.clone() }
            })
        };
        results.into_iter().map(|result| result.and_then(refused)).collect()
    }

    /// Fails all pending changes after the member has left.
    pub(super) fn refuse_open_requests(&mut self) {
        let requests = self.requests.open.keys().chain(self.requests.members.keys());
        for request in requests.copied().collect::<Vec<_>>() {
            self.abandon_writes(request);
        }
        let mut changes = std::mem::take(&mut self.requests.changes);
        changes.sort_keys();
        for open in changes.into_values().flatten() {
            let reply = self.unknown_if_written(&open, open.change.failed(RequestError::Stopping));
            self.finish(open.id.request, open.id.slot, reply);
        }
        self.confirm_all_stops();
    }
}

fn started(reply: Reply) -> Vec<Result<Started, StartChildError>> {
    match reply {
        Reply::Started(results) => results,
        Reply::Terminated(_)
        | Reply::TerminatedMany(_)
        | Reply::Exists(_)
        | Reply::Member(_)
        | Reply::Drained(_)
        | Reply::DrainReport(_) => Vec::new(),
    }
}
