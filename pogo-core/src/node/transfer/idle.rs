//! Stops an idle child: its run exits, its state is stored, and then its spec record is marked (R32).

use crate::{
    id::{ChildId, RunId, StateSequence},
    node::{
        Node,
        child::Child,
        register::{self, Desired},
        runs::{Phase, StopCause},
        wire::{Suspension, spec_key},
    },
    spec::Restart,
};

impl Node {
    /// Handles a run that has closed its mailbox for lack of requests. An earlier stop takes precedence.
    pub(in crate::node) fn on_idle_timeout(&mut self, id: &ChildId, run: RunId) {
        let may_stop = self.children.get(id).and_then(Child::local).is_some_and(|local| {
            local.run == Some(run)
                && local.spec.restart != Restart::Temporary
                && matches!(local.phase, Phase::Starting { .. } | Phase::Running { .. })
        });
        if may_stop {
            self.stop(id, StopCause::Suspended(Suspension::Idle));
        }
    }

    /// Ends an idle instance whose state is stored under the sequence number `state`.
    pub(super) fn become_idle(&mut self, id: &ChildId, state: Option<StateSequence>) {
        let Some(child) = self.children.get(id) else { return };
        // A member that has requested the child would start it as soon as the report disappears.
        if let Some(to) = child.owner().filter(|it| *it != self.boot && self.members.wants(*it, id))
        {
            return self.begin_release(id, to, state);
        }
        let state = state.or_else(|| child.unstored_consumption());
        let ran = child.local().filter(|it| !it.state.is_outdated()).map(|it| it.version);
        let is_only_instance = child.suspension().is_none() && !child.is_held_elsewhere();
        let current = child
            .desired()
            .filter(|it| is_only_instance && Some(it.version) == ran && it.spec().is_some())
            .cloned();
        self.drop_local(id, "stopped: idle");
        if let Some(current) = current {
            self.mark_idle(id, &current, state);
        }
    }

    fn mark_idle(&mut self, id: &ChildId, current: &Desired, state: Option<StateSequence>) {
        let time = self.hlc.tick(self.now.wall);
        let Some(record) = register::idle(current, state, self.boot, time) else {
            return self.bug("cannot serialize a stored spec");
        };
        self.merge_shared(&spec_key(id), record.clone());
        self.outbox.put_in_background(spec_key(id), record);
    }
}
