//! Stops an idle child: its run exits, its state is stored, and then its spec record is marked (R32).
//! The last holder of an idle or paused child keeps a copy of the state, in case the store loses it.

use crate::{
    id::{ChildId, RunId, StateSequence},
    membership::{Expect, Put},
    node::{
        Node,
        cluster::{Child, Desired},
        runs::{Phase, StopCause},
        session::Purpose,
        wire::{Activation, Encoding, SpecRecord, StateRecord, Suspension, spec_key, state_key},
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
        let state = state.or_else(|| child.detail().state.above_consumed());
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
        let activation = Activation {
            suspension: Some(Suspension::Idle),
            state,
            ..current.activation().unwrap_or_default()
        };
        let value =
            current.value().map(|it| SpecRecord { activation, ..it }.write(Encoding::Short));
        let Some(Ok(bytes)) = value else { return self.bug("cannot serialize a stored spec") };
        let mut record = self.new_record(Some(bytes));
        record.stamp.version = record.stamp.version.succeeding(current.version);
        self.merge_shared(&spec_key(id), record.clone());
        self.outbox.put_in_background(spec_key(id), record);
    }

    /// Writes back the state of a suspended or just woken child after the store has lost data (R15).
    /// The record keeps its stamp, so it cannot replace newer state. Returns whether this member had a copy.
    pub(in crate::node) fn restore_suspended_state(&mut self, id: &ChildId) -> bool {
        if let Some(child) = self.children.get(id).filter(|it| !it.activation().is_none())
            && self.rewritable_checkpoint(id).is_none()
            && let Some((_, version)) = child.wanted()
            && let Some(record) = child.detail().state.copy(version.hlc)
        {
            let put = Put { key: state_key(id), record, expect: Expect::Newer };
            self.outbox.put(put, Purpose::Restore(id.clone()));
            return true;
        }
        false
    }
}

impl Child {
    /// Keeps a copy of the checkpoint with which the local instance is suspended, if another member wrote it.
    pub(super) fn retain_inherited_checkpoint(&mut self) {
        if let Some(local) =
            self.local().filter(|it| it.state.has_checkpoint() && !it.state.has_written())
            && let Some((lineage, state)) = local.state.latest().cloned()
            && self.detail().state.available() == Some(lineage)
        {
            let (kind, created) = (local.spec.kind.clone(), local.version.hlc);
            let value = StateRecord { kind, lineage, absorb_by: None, state, is_kept: true };
            self.detail_mut().state.replace_own_checkpoint(created, Some(&value));
        }
    }
}
