//! Backend requests that a supervisor makes without its node.

use std::collections::BTreeMap;

use pogo_core::{
    id::{MemberName, RequestId},
    membership::{Event, PutOutcome},
    node::{Answer, Input, MembershipRequest},
};

use super::{World, lists::Apply};

/// The requests in flight. Their ids count down from `u64::MAX`, while a node's count up.
#[derive(Debug, Default)]
pub(super) struct DirectRequests {
    sent: u64,
    open: BTreeMap<RequestId, (MembershipRequest, Option<Apply>)>,
}

impl World {
    /// Sends a request. The response continues `apply`, if that is set.
    pub(super) fn send_direct(
        &mut self,
        host: &MemberName,
        request: MembershipRequest,
        apply: Option<Apply>,
    ) {
        let id = RequestId::new(u64::MAX - self.direct.sent);
        self.direct.sent += 1;
        self.direct.open.insert(id, (request.clone(), apply));
        self.send(host, id, request);
    }

    /// Delivers any backend response. As in a supervisor, the node receives the records that a direct request wrote.
    pub(super) fn route_answer(&mut self, host: &MemberName, id: RequestId, answer: Answer) {
        let Some((request, apply)) = self.direct.open.remove(&id) else {
            return self.handle(host, "answer", Input::Answer(id, answer));
        };
        let input = match (&request, &answer) {
            (MembershipRequest::Put(puts), Answer::Put(outcomes))
                if outcomes.iter().all(|it| *it == PutOutcome::Applied) =>
            {
                let written = puts.iter().map(|it| (it.key.clone(), it.record.clone()));
                Input::Membership(Event::Shared(written.collect()))
            }
            _ => Input::Answer(id, answer.clone()),
        };
        self.handle(host, "answer", input);
        if let Some(apply) = apply {
            self.on_list_response(host, apply, request, answer);
        }
    }
}
