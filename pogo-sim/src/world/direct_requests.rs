//! Backend requests that a supervisor makes without its node.

use std::collections::BTreeMap;

use pogo_core::{
    id::{MemberName, RequestId},
    membership::{Event, MembershipError, PutOutcome},
    node::{Answer, Input, MembershipRequest},
};

use super::{World, lists::Apply, snapshots};

/// What happens after the response to a direct request.
#[derive(Debug)]
pub(super) enum Continuation {
    None,
    List(Apply),
    Snapshot(snapshots::Step),
}

/// The requests in flight. Their ids count down from `u64::MAX`, while a node's count up.
#[derive(Debug, Default)]
pub(super) struct DirectRequests {
    sent: u64,
    open: BTreeMap<RequestId, (MembershipRequest, Continuation)>,
}

/// Returns whether a request may have been applied although it has not succeeded.
pub(super) fn is_ambiguous(answer: &Answer) -> bool {
    matches!(answer, Answer::Failed(MembershipError::Ambiguous { .. }))
        || matches!(answer, Answer::Put(outcomes) if outcomes.contains(&PutOutcome::Ambiguous))
}

impl World {
    pub(super) fn send_direct(
        &mut self,
        host: &MemberName,
        request: MembershipRequest,
        then: Continuation,
    ) {
        let id = RequestId::new(u64::MAX - self.direct.sent);
        self.direct.sent += 1;
        self.direct.open.insert(id, (request.clone(), then));
        self.send(host, id, request);
    }

    /// Delivers any backend response. As in a supervisor, the node receives the records that a direct write found or stored.
    pub(super) fn route_answer(&mut self, host: &MemberName, id: RequestId, answer: Answer) {
        let Some((request, then)) = self.direct.open.remove(&id) else {
            return self.handle(host, "answer", Input::Answer(id, answer));
        };
        let input = match (&request, &answer) {
            (MembershipRequest::Put(puts), Answer::Put(outcomes)) => {
                let stored = puts.iter().zip(outcomes).filter_map(|(put, outcome)| match outcome {
                    PutOutcome::Applied => Some((put.key.clone(), put.record.clone())),
                    PutOutcome::Stale { current } => Some((put.key.clone(), current.clone()?)),
                    _ => None,
                });
                Input::Membership(Event::Shared(stored.collect()))
            }
            _ => Input::Answer(id, answer.clone()),
        };
        self.handle(host, "answer", input);
        match then {
            Continuation::None => {}
            Continuation::List(apply) => self.on_list_response(host, apply, request, answer),
            Continuation::Snapshot(step) => self.on_snapshot_response(host, step, request, answer),
        }
    }
}
