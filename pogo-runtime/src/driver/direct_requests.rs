//! Backend requests that a supervisor handle makes through the driver, bypassing the node.

use std::collections::BTreeMap;

use pogo_core::{
    id::RequestId,
    membership::{Answer, Event, MembershipRequest, Put, PutOutcome},
    node::Input,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use crate::{
    host::{HostInput, Lane},
    messages::notice::{HostNotice, Notice},
};

/// The direct requests in flight. Their ids count down from `u64::MAX`, while the node's count up.
pub(super) struct DirectRequests {
    open: BTreeMap<RequestId, (Vec<Put>, oneshot::Sender<Answer>)>,
    of_host: BTreeMap<RequestId, (Lane, UnboundedSender<Notice>)>,
    count: u64,
}

impl DirectRequests {
    pub(super) const NONE: Self =
        Self { open: BTreeMap::new(), of_host: BTreeMap::new(), count: 0 };

    const fn next_id(&mut self) -> RequestId {
        self.count += 1;
        RequestId::new(u64::MAX - self.count)
    }

    /// Registers a request of the host, and returns its id.
    pub(super) fn begin_for_host(
        &mut self,
        lane: Lane,
        host: UnboundedSender<Notice>,
    ) -> RequestId {
        let id = self.next_id();
        self.of_host.insert(id, (lane, host));
        id
    }

    /// Registers a request and returns its id.
    pub(super) fn begin(
        &mut self,
        request: &MembershipRequest,
        reply: oneshot::Sender<Answer>,
    ) -> RequestId {
        let id = self.next_id();
        let puts = if let MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _) =
            request
        {
            puts.clone()
        } else {
            Vec::new()
        };

        self.open.insert(id, (puts, reply));
        id
    }

    /// Returns the node's input for any backend response. The response to a direct request goes to
    /// its caller. The node then receives the stored records, which a feed need not echo.
    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    pub(super) fn route(&mut self, id: RequestId, answer: Answer) -> Input {
        if let Some((lane, host)) = self.of_host.remove(&id) {
            let response = HostInput::Response(lane, answer.into_rows());
            // Sending fails only while the driver is being dropped.
            drop(host.send(HostNotice::Input(response).into()));
            return Input::Membership(Event::Shared(Vec::new()));
        }

        let Some((puts, reply)) = self.open.remove(&id) else { return Input::Answer(id, answer) };
        let outcomes = if let Answer::Put(outcomes) = &answer { outcomes.as_slice() } else { &[] };
        let stored = puts.into_iter().zip(outcomes).filter_map(|(put, outcome)| match outcome {
            PutOutcome::Applied => Some((put.key, put.record)),
            // This may be an earlier attempt whose response was lost.
            PutOutcome::Stale { current } => Some((put.key, current.clone()?)),
            PutOutcome::Ambiguous => None,
            _ => None,
        });
        let stored = stored.collect();

        // The caller may have stopped waiting.
        drop(reply.send(answer));
        Input::Membership(Event::Shared(stored))
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::{
        id::BootId,
        membership::Expect,
        record::{Key, Record, Stage, Stamp, Version},
    };

    use super::*;

    #[test]
    fn node_receives_the_record_that_a_repeated_write_finds() {
        let version = Version::of(1, BootId::from_random(1), None);
        let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: None };
        let put = Put { key: Key::new("spec/a"), record: record.clone(), expect: Expect::Absent };
        let mut requests = DirectRequests::NONE;
        let id = requests.begin(&MembershipRequest::Put(vec![put.clone()]), oneshot::channel().0);

        let input =
            requests.route(id, Answer::Put(vec![PutOutcome::Stale { current: Some(record) }]));

        assert!(
            matches!(input, Input::Membership(Event::Shared(it)) if it == [(put.key, put.record)])
        );
    }
}
