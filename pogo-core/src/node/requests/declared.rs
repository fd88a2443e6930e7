//! Writes and prunes the children of a list (R33). Each change is decided again just before its
//! write, because another list may have arrived since it was planned.

use std::sync::Arc;

use super::{
    changes::Next,
    in_flight::{Change, ReplyKind},
};
use crate::{
    id::{ChildId, RequestId, SetName},
    node::{
        Node, Output, Reply, Started, Terminated,
        features::sets::{Action, Stored},
        send_queue::ChangeId,
        wire::{Declaration, ListId},
    },
    record::{Key, Record, Stamp},
    spec::ChildSpec,
};

/// One step of `Supervisor::apply`. A member that is leaving refuses it with [`Reply::Member`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ListRequest {
    /// Merges records that were read from the backend. The reply is [`Reply::Member`].
    Merge(Vec<(Key, Record)>),
    /// Stores validated specs. The reply is [`Reply::Started`], with `NotWanted` if nothing was written.
    Declare(Arc<Declaration>, Vec<Arc<ChildSpec>>),
    /// Removes children that the list lacks. The reply is [`Reply::TerminatedMany`].
    Prune(Arc<Declaration>, Vec<ChildId>),
    /// Records that this process's list is the stored one. The reply is [`Reply::Member`].
    Applied(SetName, ListId),
    /// Proposes a list that differs from the stored list of its revision. The reply is [`Reply::Member`].
    Propose(SetName, ListId),
    /// Watches the children whose arguments an agreed list is about to replace. The reply is [`Reply::Member`].
    Watch(SetName, Vec<Arc<ChildSpec>>),
}

impl Node {
    pub(in crate::node) const fn stored(&self) -> Stored<'_> {
        Stored { sets: &self.sets, children: &self.children, members: &self.members }
    }

    pub(super) fn on_list_request(&mut self, request: RequestId, body: ListRequest) {
        let (ids, changes, reply_kind): (Vec<_>, Vec<_>, _) = match body {
            ListRequest::Merge(records) => {
                for (key, record) in records {
                    self.merge_answered(&key, record);
                }
                return self.emit(Output::Reply(request, Reply::Member(Ok(()))));
            }
            ListRequest::Applied(set, list) => {
                if self.own_lists.on_applied(set, list) {
                    self.refresh_metadata();
                }
                return self.emit(Output::Reply(request, Reply::Member(Ok(()))));
            }
            ListRequest::Propose(set, list) => {
                if self.own_lists.propose(set, list, self.now.mono) {
                    self.refresh_metadata();
                }
                return self.emit(Output::Reply(request, Reply::Member(Ok(()))));
            }
            ListRequest::Watch(set, specs) => {
                self.rollout.lists.watch(set, specs, &self.children, self.boot, self.now.mono);
                return self.emit(Output::Reply(request, Reply::Member(Ok(()))));
            }
            ListRequest::Declare(list, specs) => {
                let ids = specs.iter().map(|spec| spec.id.clone()).collect();
                let change = |spec| Change::Declare { spec, list: Arc::clone(&list) };
                let changes = specs.into_iter().map(change).collect();
                (ids, changes, ReplyKind::Start { all_or_nothing: false })
            }
            ListRequest::Prune(list, ids) => {
                let changes = vec![Change::Prune(list); ids.len()];
                (ids, changes, ReplyKind::TerminateMany)
            }
        };
        self.open_request(request, ids.clone(), reply_kind);
        for (slot, (child, change)) in ids.into_iter().zip(changes).enumerate() {
            self.enqueue(ChangeId { child, request, slot }, change);
        }
        self.reply_when_done(request);
    }

    pub(super) fn next_declare_step(&self, spec: &Arc<ChildSpec>, list: &Declaration) -> Next {
        match self.stored().action_for(spec, list) {
            Ok(action)
                if action != Action::Keep && !self.stored().is_list_superseded(&spec.id, list) =>
            {
                Next::Write(Some(Arc::clone(spec)))
            }
            result => Next::Finish(Reply::Started(vec![result.map(|_| Started::NotWanted)])),
        }
    }

    pub(super) fn next_prune_step(&self, id: &ChildId, list: &Declaration) -> Next {
        let is_prunable =
            self.children.get(id).is_some_and(|it| self.stored().is_prunable(it, list));
        if is_prunable && !self.stored().is_list_superseded(id, list) {
            Next::Write(None)
        } else {
            Next::Finish(Reply::Terminated(Ok(Terminated::NotFound)))
        }
    }

    /// Returns whether an older list overwrote the change `id` before this member saw its own
    /// record. No member may have a copy for a repair (R34), so the change must be written again.
    pub(super) fn has_lost_to_older_list(&self, id: &ChangeId, written: Stamp) -> bool {
        let change = self.first_change(&id.child).map(|it| &it.change);
        let Some(Change::Declare { list, .. } | Change::Prune(list)) = change else { return false };
        let known = list.set.as_ref().and_then(|set| self.stored().known_revision(&id.child, set));
        known.is_some() && known < list.revision && self.known_stamp(&id.child) > Some(written)
    }
}
