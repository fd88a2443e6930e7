//! An operator who lets a child start empty if it waits for a checkpoint that no member has (R9).

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName, RequestId},
    membership::{Event, Put, PutOutcome},
    node::{Answer, Input, MembershipRequest},
};

use super::{
    World,
    events::{Process, SimEvent},
};
use crate::observation::Observation;

/// The time before the operator's first and each further attempt.
const REACTION: Duration = Duration::from_secs(1);

/// The operator's writes. Their ids count down from `u64::MAX`, while a node's count up.
#[derive(Debug, Default)]
pub(super) struct OperatorWrites(Vec<Put>);

impl World {
    /// Schedules a decision if the member's instance of `child` waits for one.
    pub(super) fn alert_operator(&mut self, host: &MemberName, child: &ChildId) {
        if let Some((process, up)) = self.process(host)
            && up.node.inspect().start_empty(child).is_some()
        {
            self.queue.add(self.now + REACTION, SimEvent::StartEmpty(process, child.clone()));
        }
    }

    pub(super) fn start_empty(&mut self, process: &Process, child: &ChildId) {
        let Some(put) = self.current(process).and_then(|up| up.node.inspect().start_empty(child))
        else {
            return;
        };
        self.observe(&Observation::StartedEmpty(child.clone()));
        let id = RequestId::new(u64::MAX - self.operator_writes.0.len() as u64);
        self.operator_writes.0.push(put.clone());
        self.send(&process.host, id, MembershipRequest::Put(vec![put]));
        self.alert_operator(&process.host, child);
    }

    /// Returns the node's input for a backend response. As in a supervisor, the node receives the record that the operator
    /// has written.
    pub(super) fn route_answer(&self, id: RequestId, answer: Answer) -> Input {
        let index = usize::try_from(u64::MAX - id.get()).ok();
        match (index.and_then(|it| self.operator_writes.0.get(it)), &answer) {
            (Some(put), Answer::Put(outcomes)) if *outcomes == [PutOutcome::Applied] => {
                Input::Membership(Event::Shared(vec![(put.key.clone(), put.record.clone())]))
            }
            _ => Input::Answer(id, answer),
        }
    }
}
