//! Reads a child's state before a start, and passes it to the run.

use std::num::NonZeroU32;

use bytes::Bytes;

use super::instance_state::Write;
use crate::{
    id::{ChildId, RunId},
    membership::{Expect, Put},
    mutant::is_mutated,
    node::{
        Inspect, Node, Output, StateUsage,
        child::Child,
        history::{Content, Step, Writer, decide},
        outbox::Lookup,
        runs::{Local, Phase},
        wire::state_key,
    },
    record::Record,
};

/// The reason that a child reports while it waits for its missing checkpoint.
pub(in crate::node) const STATE_IS_MISSING: &str = "its checkpoint is missing: restore a \
    snapshot, or let it start empty with `pogo state ID --choose empty`";

/// The expected size of a state that was announced and has not been seen.
const UNSEEN_BYTES: usize = 128 * 1024;

impl Child {
    /// Returns whether another attempt of the local instance must read the state record.
    pub(in crate::node) fn must_read_again(&self) -> bool {
        let replica = self.detail().state.replica();
        replica.is_some_and(|it| it.lacks_value(self.life()))
            || self.released_state().is_some_and(|it| replica.is_none_or(|known| known.lacks(it)))
    }
}

impl Node {
    /// Returns whether the backend may have state that a new instance would inherit.
    pub(in crate::node) fn may_have_state(&self, child: &Child) -> bool {
        child.released_state().max(child.unused_state()).is_some()
            || self.may_have_unread_state(child)
    }

    /// Returns whether a store may have state that its feed has not delivered, or has only summarized.
    pub(in crate::node) fn may_have_unread_state(&self, child: &Child) -> bool {
        child.detail().state.may_be_unannounced() && self.session.has_compare_and_set()
    }

    /// Returns how many replicas a start must read, or `None` for all that are reachable.
    fn read_quorum(&self, child: &Child) -> Option<NonZeroU32> {
        if let Some(size) = self.state_quorum(&child.local()?.spec) {
            return Some(size).filter(|it| it.get() > 1);
        }
        // An unresponsive member must not delay a wake if this member's own replica is current.
        let has_replica = self.session.capabilities.as_ref()?.quorum_records;
        (has_replica && child.has_current_state()).then_some(NonZeroU32::MIN)
    }

    /// Reads the state record for the local instance.
    pub(in crate::node) fn read_state(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let released = child.released_state();
        let quorum = self.read_quorum(child);
        let read = self.outbox.next_read();
        let Some(child) = self.children.get_mut(id) else { return };
        let stored = &mut child.detail_mut().state;
        stored.announce(released);
        let is_unseen = released.zip(stored.replica()).is_some_and(|(it, known)| known.lacks(it));
        let bytes = stored.stored_bytes().max(if is_unseen { UNSEEN_BYTES } else { 0 });
        if let Some(local) = child.local_mut() {
            local.state.progress_mut().read = read;
            self.outbox.get(state_key(id), Lookup::State { id: id.clone(), read, quorum, bytes });
        }
    }

    /// Handles the response to a read, whose record has already been merged.
    pub(in crate::node) fn on_state_read(
        &mut self,
        id: &ChildId,
        read: u64,
        found: Option<&Record>,
    ) {
        let Some(child) = self.children.edit(id) else { return };
        let (life, released) = (child.life(), child.released_state());
        let local = child.local_mut();
        let local = local.filter(|it| it.state.progress().is_some_and(|it| it.read == read));
        let Some(Local { phase: Phase::Preparing(needs), .. }) = local else { return };
        needs.state = false;
        child.detail_mut().state.announce(released);
        // An entry that arrived during the read has its value. If this one has none, the backend has lost it.
        let replica = child.detail_mut().state.replica_if_any();
        let Some(replica) = replica.filter(|it| it.lacks_value(life)) else { return };
        replica.observe_absence();
        match found {
            Some(record) => self.merge_shared(&state_key(id), record.clone()),
            None => self.repair_state(id),
        }
    }

    /// Publishes that the local instance waits for an operator, because its checkpoint is missing.
    pub(in crate::node) fn await_operator(&mut self, id: &ChildId) {
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut) {
            local.state.progress_mut().awaits_operator = true;
            self.publisher.report_changed(id);
        }
    }

    /// Returns the state that the run `run` inherits, and reports a loss if newer state was not found.
    pub(in crate::node) fn inherit(&mut self, id: &ChildId, run: RunId) -> Option<Bytes> {
        if self.children.get(id)?.local()?.state.is_outdated() {
            self.discard_retained_state(id);
        }
        let now = self.hlc.last().max(self.now.wall.as_millis());
        let child = self.children.get_mut(id)?;
        child.detail_mut().state.holder_known();
        // A retry on an isolated member must not outrank that member's successor.
        let state = &mut child.local_mut()?.state;
        state.launched = if state.launched == 0 { now } else { state.launched };
        let child = self.children.get(id)?;
        let local = child.local()?;
        let replica = child.detail().state.replica();
        if replica.is_none() && local.state.progress().is_none() {
            return None;
        }
        let (inheritance, head) = (child.inheritance(local), child.state_head());
        let known = local.state.progress().filter(|it| {
            let is_continued = local.attempt > 1 || it.writer != Writer::default();
            is_continued && !it.is_outdated && head.is_none_or(|head| it.writer.knows(head))
        });
        // The previous attempt's last checkpoint may still be on its way to the backend.
        let pending = local.state.unacknowledged().filter(|_| known.is_some()).cloned();
        let retained = local.state.progress().and_then(|it| it.retained.clone());
        // The write that failed may still be applied.
        let has_failed_write = retained.as_ref().is_some_and(|it| self.size_error(it).is_none());
        let pending = pending.or(retained);
        let writer = known.is_none().then(|| replica.map(|it| Writer::new(it, child.life())));
        let content = head.map(|it| it.content);
        let is_behind = inheritance.is_behind && pending.is_none();
        let progress = self.children.get_mut(id)?.local_mut()?.state.progress_mut();
        if let Some(writer) = writer {
            (progress.writer, progress.write, progress.queued) =
                (writer.unwrap_or_default(), None, None);
        }
        progress.checkpoint =
            inheritance.state.clone().filter(|_| content == Some(Content::Checkpoint));
        progress.must_consume = is_behind || has_failed_write || content == Some(Content::Handover);
        (progress.is_outdated, progress.usage, progress.quorum_deadline) = (false, None, None);
        let was_behind = std::mem::replace(&mut progress.is_behind, is_behind);
        if std::mem::take(&mut progress.awaits_operator) {
            self.publisher.report_changed(id);
        }
        if is_behind {
            self.emit(Output::StateLost { child: id.clone(), run });
        }
        if is_behind && !was_behind {
            self.report_state_missing(id, inheritance.state.is_some());
        }
        pending.or(inheritance.state)
    }

    /// Reports a loss if the local instance is about to be removed after it has read the state record in vain. The next
    /// owner may not hear of the announcement.
    pub(in crate::node) fn report_unused_announcement(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local().filter(|it| it.attempt == 0 && it.state.has_read()) else {
            return;
        };
        let inheritance = child.inheritance(local);
        let is_durable = inheritance.is_lost || child.activation().state.is_some();
        let is_reading = matches!(local.phase, Phase::Preparing(needs) if needs.state);
        if inheritance.is_behind && !is_durable && !is_reading {
            self.report_state_missing(id, inheritance.state.is_some());
        }
    }

    fn report_state_missing(&mut self, id: &ChildId, has_older: bool) {
        let reason = if has_older {
            "the latest state was not found in the backend; the child continues from an older checkpoint"
        } else {
            "the handed-over state or checkpoint was not found in the backend"
        };
        self.report_state_lost(id, reason);
    }

    pub(in crate::node) fn on_state_usage(&mut self, id: &ChildId, run: RunId, usage: StateUsage) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(local) = local.filter(|local| local.run == Some(run)) else { return };
        match usage {
            StateUsage::Stateful => local.state.is_stateful = true,
            StateUsage::Merges => local.state.progress_mut().merges = true,
            StateUsage::Merged | StateUsage::MergeFailed | StateUsage::DoesNotMerge => {
                self.on_fork_usage(id, usage);
            }
            StateUsage::Unread
            | StateUsage::Decoded
            | StateUsage::Unsaved
            | StateUsage::Stateless
            | StateUsage::Undecodable => {
                local.state.progress_mut().usage = Some(usage);
                if usage == StateUsage::Decoded && matches!(local.phase, Phase::Running { .. }) {
                    self.consume_state(id);
                }
            }
        }
    }

    /// Replaces a handover that the run has taken over with an empty entry, so that it is not inherited twice.
    pub(in crate::node) fn consume_state(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        let Some(local) = child.local_mut() else { return };
        if local.state.usage() == Some(StateUsage::Unread) {
            return;
        }
        local.state.has_consumed = true;
        let is_volatile = local.state.is_volatile();
        let Some(progress) = local.state.progress_if_any() else { return };
        progress.retained = None;
        if !std::mem::take(&mut progress.must_consume) {
            return;
        }
        child.detail_mut().state.replica_mut().waive();
        let writer = child.local().and_then(|it| it.state.progress()).map(|it| &it.writer);
        let is_replaced = child.state_head().zip(writer).is_some_and(|(head, it)| !it.knows(head));
        if is_volatile
            && !is_replaced
            && !is_mutated("used state is kept")
            && let Some(entry) =
                self.append(id, &Write::new(Bytes::new(), Step::Final(Content::Empty)), None)
        {
            self.observe_own(id, entry, false);
        }
    }
}

impl Inspect<'_> {
    /// Returns the write that lets the local instance of a child start empty, if it waits for a missing checkpoint.
    /// This is for drivers without a supervisor, which has `choose_state` instead.
    #[doc(hidden)]
    pub fn start_empty(&self, id: &ChildId) -> Option<Put> {
        let child = self.node().children.get(id)?;
        let local = child
            .local()
            .filter(|it| it.state.awaits_operator() && child.inheritance(it).is_behind)?;
        let stored = child.detail().state.stamp();
        let author = (self.node().boot, child.unused_state().unwrap_or_default().get());
        let record = decide(
            None,
            (stored, child.state_head()),
            (local.spec.kind.clone(), child.life()),
            author,
        )?;
        Some(Put {
            key: state_key(id),
            record,
            expect: stored.map_or(Expect::Absent, Expect::Exactly),
        })
    }
}
