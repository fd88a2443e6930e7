//! An operator who accepts the loss if a child waits for a checkpoint that no member has (R9).

use pogo_core::id::{ChildId, MemberName};
use pogo_runtime::{StateChoice, Supervisor};

use super::{
    World,
    events::{Process, SimEvent},
};
use crate::{plan::Trigger, promise::UserEvent, trace_event::Fact};

impl World {
    /// Schedules a decision if the member's instance of `child` waits for one.
    pub(super) fn alert_operator(&mut self, host: &MemberName, child: &ChildId) {
        if let Some((process, up)) = self.process(host)
            && up.node.inspect().start_empty(child).is_some()
            && self.undecided.insert((process.clone(), child.clone()))
        {
            let at = self.now + self.options.operator_delay;
            self.queue.add(at, SimEvent::StartEmpty(process, child.clone()));
            self.trigger(Trigger::Wait, host);
        }
    }

    pub(super) fn start_empty(&mut self, process: &Process, child: &ChildId) {
        self.undecided.remove(&(process.clone(), child.clone()));
        if self.current(process).is_none_or(|up| up.node.inspect().start_empty(child).is_none()) {
            return;
        }
        self.record(Fact::LossAccepted { child: child.clone() });
        self.show(child, UserEvent::LossAccepted);

        let host = process.host.clone();
        let child = child.clone();
        let id = child.clone();
        let choose = async move |member: Supervisor<()>| {
            let has_older = member.child_state(&id).await.is_ok_and(|it| !it.is_missing);
            let choice = if has_older { StateChoice::Current } else { StateChoice::Empty };
            member.choose_state(&id, choice).await
        };
        self.run_task(&process.host, choose, move |world, _| world.alert_operator(&host, &child));
    }
}
