//! An operator who lets a child start empty if it waits for a checkpoint that no member has (R9).

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    node::MembershipRequest,
};

use super::{
    World,
    direct_requests::Continuation,
    events::{Process, SimEvent},
};
use crate::observation::Observation;

/// The time before the operator's first and each further attempt.
const REACTION: Duration = Duration::from_secs(1);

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
        self.send_direct(&process.host, MembershipRequest::Put(vec![put]), Continuation::None);
        self.alert_operator(&process.host, child);
    }
}
