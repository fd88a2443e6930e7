//! Reads a child's state before a start, and passes it to the run.

use std::num::NonZeroU32;

use bytes::Bytes;

use super::{
    forks::on_fork_usage,
    instance::Read,
    merge::repair,
    undo::discard_retained_state,
    write::{append_unawaited, observe_own},
};
use crate::{
    id::RunId,
    mutant::is_mutated,
    node::{
        Output, StateUsage,
        child::{Child, ChildView, Effect, Local, MemberFacts},
        cluster::Session,
        history::{Content, Step, Writer},
        outbox::Lookup,
        wire::state_key,
    },
    record::Record,
};

/// The reason that a child reports while it waits for its missing checkpoint.
pub(in crate::node) const STATE_IS_MISSING: &str = "its checkpoint is missing: restore a \
    snapshot, or let it start empty with `pogo state ID --choose empty` (`current` if an older checkpoint remains)";

/// The expected size of a state that was announced and has not been seen.
const UNSEEN_BYTES: usize = 128 * 1024;

impl Child {
    /// Returns whether another attempt of the local instance must read the state record.
    pub(in crate::node) fn must_read_again(&self) -> bool {
        let replica = self.stored().replica();
        replica.is_some_and(|it| it.lacks_value(self.life()))
            || self.released_state().is_some_and(|it| replica.is_none_or(|known| known.lacks(it)))
    }

    /// Returns whether the backend may have state that a new instance would inherit.
    pub(in crate::node) fn may_have_state(&self, session: &Session) -> bool {
        self.released_state().max(self.unused_state()).is_some()
            || self.may_have_unread_state(session)
            || self.is_completion_unpublished()
    }

    /// Returns whether the first attempt of an instance must read the state record.
    ///
    /// A store's feed may lag behind the first state of an orphan. Its writer is a former holder, or a member that also
    /// considers itself the owner (R6).
    pub(in crate::node::child) fn must_read_first(
        &self,
        member: &MemberFacts<'_>,
        is_orphan: bool,
    ) -> bool {
        let was_paused = self.activation().toggled_at.is_some();
        let may_have_writer =
            is_orphan && (self.has_run || was_paused || !member.members.have_agreed());
        self.may_have_state(member.session)
            || (may_have_writer && member.session.has_compare_and_set())
            || self.live_spec().is_some_and(|(spec, _)| member.state_quorum(spec).is_some())
    }

    /// Returns whether a store may have state that its feed has not delivered, or has only summarized.
    pub(in crate::node::child) fn may_have_unread_state(&self, session: &Session) -> bool {
        self.stored().may_be_unannounced() && session.has_compare_and_set()
    }
}

/// Returns how many replicas a start must read, or `None` for all that are reachable.
fn read_quorum(view: &ChildView<'_>) -> Option<NonZeroU32> {
    if let Some(size) = view.member.state_quorum(view.child.local()?.spec()) {
        return Some(size).filter(|it| it.get() > 1);
    }
    // An unresponsive member must not delay a wake if this member's own replica is current.
    let has_replica = view.member.session.capabilities.as_ref()?.quorum_records;
    let is_voter = view.member.members.own_role() == crate::membership::Role::Voter;
    (has_replica && is_voter && view.child.has_current_state()).then_some(NonZeroU32::MIN)
}

/// Reads the state record for the local instance.
pub(in crate::node::child) fn read(view: &mut ChildView<'_>) {
    let (released, quorum) = (view.child.released_state(), read_quorum(view));
    let stored = view.child.stored_mut();
    stored.announce(released);
    let is_unseen = released.zip(stored.replica()).is_some_and(|(it, known)| known.lacks(it));
    let bytes = stored.stored_bytes().max(if is_unseen { UNSEEN_BYTES } else { 0 });
    if let Some(local) = view.child.local_mut() {
        let read = view.generators.next_read();
        local.state.progress_mut().read = Read::InFlight(read);
        view.push(Effect::ReadState(Lookup::State { id: view.id.clone(), read, quorum, bytes }));
    }
}

/// Handles the response to a read, whose record has already been merged. Returns whether a start was waiting for it.
pub(in crate::node::child) fn on_read(
    view: &mut ChildView<'_>,
    read: u64,
    found: Option<Record>,
) -> bool {
    view.push(Effect::Changed);
    let progress = view.child.progress().filter(|it| it.read == Read::InFlight(read));
    let Some(progress) = progress else { return false };
    progress.read = Read::Finished;
    if view.child.needs().is_none() {
        return false;
    }
    let (life, released) = (view.child.life(), view.child.released_state());
    let stored = view.child.stored_mut();
    stored.announce(released);
    // An entry that arrived during the read has its value. If this one has none, the backend has lost it.
    if let Some(replica) = stored.replica_if_any().filter(|it| it.lacks_value(life)) {
        replica.observe_absence();
        match found {
            Some(record) => view.push(Effect::Merge(state_key(view.id), record)),
            None => repair(view),
        }
    }
    true
}

/// Publishes that the local instance waits for an operator, because its checkpoint is missing.
pub(in crate::node) fn await_operator(view: &mut ChildView<'_>) {
    if let Some(local) = view.child.local_mut() {
        local.state.progress_mut().awaits_operator = true;
        view.publish();
    }
}

/// Returns the state that the run `run` inherits, and reports a loss if newer state was not found.
pub(in crate::node::child) fn inherit(view: &mut ChildView<'_>, run: RunId) -> Option<Bytes> {
    if view.child.local()?.state.is_outdated() {
        discard_retained_state(view);
    }
    let now = view.generators.hlc.last().max(view.member.now.wall.as_millis());
    view.child.stored_mut().holder_known();
    // A retry on an isolated member must not outrank that member's successor.
    let state = &mut view.child.local_mut()?.state;
    state.launched = if state.launched == 0 { now } else { state.launched };
    let child = &*view.child;
    let local = child.local()?;
    let replica = child.stored().replica();
    if replica.is_none() && local.state.progress().is_none() {
        return None;
    }
    let (inheritance, head) = (child.inheritance(local), child.state_head());
    let known = local.state.progress().filter(|it| {
        let is_continued = local.attempt() > 1 || it.writer != Writer::default();
        is_continued && !it.is_outdated && head.is_none_or(|head| it.writer.knows(head))
    });
    // The previous attempt's last checkpoint may still be on its way to the backend.
    let pending = local.state.unacknowledged().filter(|_| known.is_some()).cloned();
    let retained = local.state.progress().and_then(|it| it.retained.clone());
    // The write that failed may still be applied.
    let has_failed_write = retained.as_ref().is_some_and(|it| view.member.size_error(it).is_none());
    let pending = pending.or(retained);
    let writer = known.is_none().then(|| replica.map(|it| Writer::new(it, child.life())));
    let content = head.map(|it| it.content);
    let is_behind = inheritance.is_behind && pending.is_none();
    let progress = view.child.local_mut()?.state.progress_mut();
    if let Some(writer) = writer {
        (progress.writer, progress.write, progress.queued) =
            (writer.unwrap_or_default(), None, None);
    }
    progress.checkpoint =
        inheritance.state.clone().filter(|_| content == Some(Content::Checkpoint));
    // A failed checkpoint may stay. An empty entry after it would have its rank, and could replace a successor's checkpoint.
    let has_failed_handover = has_failed_write && !progress.writer.counts_unconfirmed_checkpoint();
    progress.must_consume = is_behind || has_failed_handover || content == Some(Content::Handover);
    (progress.is_outdated, progress.usage, progress.quorum_deadline) = (false, None, None);
    let was_behind = std::mem::replace(&mut progress.is_behind, is_behind);
    if std::mem::take(&mut progress.awaits_operator) {
        view.push(Effect::ReportChanged);
    }
    if is_behind {
        view.emit(Output::StateLost { child: view.id.clone(), run });
    }
    if is_behind && !was_behind {
        report_missing(view, inheritance.state.is_some());
    }
    pending.or(inheritance.state)
}

/// Reports a loss if the local instance is about to be removed after it has read the state record in vain. The next
/// owner may not hear of the announcement.
pub(super) fn report_unused_announcement(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let has_read = |it: &Local| it.state.progress().is_some_and(|it| it.read != Read::NotRequested);
    let Some(local) = child.local().filter(|it| it.attempt() == 0 && has_read(it)) else {
        return;
    };
    let inheritance = child.inheritance(local);
    let is_durable = inheritance.is_lost || child.activation().state.is_some();
    let is_reading = child.needs().is_some_and(|needs| needs.state);
    if inheritance.is_behind && !is_durable && !is_reading {
        report_missing(view, inheritance.state.is_some());
    }
}

fn report_missing(view: &mut ChildView<'_>, has_older: bool) {
    let reason = if has_older {
        "the latest state was not found in the backend; the child continues from an older checkpoint"
    } else {
        "the handed-over state or checkpoint was not found in the backend"
    };
    view.report_state_lost(reason);
}

/// Handles a run's report of how it uses its state.
pub(in crate::node) fn on_usage(view: &mut ChildView<'_>, run: RunId, usage: StateUsage) {
    let Some(local) = view.child.local_with(run) else { return };
    match usage {
        StateUsage::Stateful => local.state.is_stateful = true,
        StateUsage::Merges => local.state.progress_mut().merges = true,
        StateUsage::Merged | StateUsage::MergeFailed | StateUsage::DoesNotMerge => {
            on_fork_usage(view, usage);
        }
        StateUsage::Unread
        | StateUsage::Decoded
        | StateUsage::Unsaved
        | StateUsage::Stateless
        | StateUsage::Undecodable => {
            local.state.progress_mut().usage = Some(usage);
            if usage == StateUsage::Decoded && local.is_running() {
                consume(view);
            }
        }
    }
}

/// Replaces a handover that the run has taken over with an empty entry, so that it is not inherited twice.
pub(in crate::node::child) fn consume(view: &mut ChildView<'_>) {
    let child = &mut *view.child;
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
    child.stored_mut().replica_mut().waive();
    let writer = child.local().and_then(|it| it.state.progress()).map(|it| &it.writer);
    let is_replaced = child.state_head().zip(writer).is_some_and(|(head, it)| !it.knows(head));
    if is_volatile
        && !is_replaced
        && !is_mutated("used state is kept")
        && let Some(entry) = append_unawaited(view, Bytes::new(), Step::Final(Content::Empty))
    {
        observe_own(view, entry);
    }
}
