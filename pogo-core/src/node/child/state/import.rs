//! Reads a child's state before a start, and passes it to the run.

use std::num::NonZeroU32;

use bytes::Bytes;

use super::{
    forks::on_fork_usage,
    machines::{Loss, Machines},
    merge::repair,
    undo::discard_retained_state,
    write::{append_unawaited, observe_own},
};
use crate::{
    history::{Content, Step, Writer},
    id::RunId,
    mutant::is_mutated,
    node::{
        Output, StateUsage,
        child::{Child, ChildView, Effect, Local, MemberFacts},
        cluster::Session,
        send_queue::Lookup,
        wire::state_key,
    },
    record::Record,
    time::Timestamp,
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
        let is_unseen = |released| replica.is_none_or(|replica| replica.lacks(released));
        replica.is_some_and(|replica| replica.lacks_value(self.life()))
            || self.released_state().is_some_and(is_unseen)
    }

    /// Returns whether the backend may have state that a new instance would inherit.
    pub(in crate::node) fn may_have_state(&self, session: &Session) -> bool {
        self.released_state().max(self.available_state()).is_some()
            || self.may_have_unread_state(session)
            || self.is_completion_unpublished()
    }

    /// Returns whether the first attempt of an instance must read the state record.
    ///
    /// A store's feed may lag behind the first state of an orphan. Its writer is a former holder, or a member that also
    /// considers itself the owner (R6). After a loss of data, that can be a member that rejoined later than this one (R15).
    pub(in crate::node::child) fn must_read_first(
        &self,
        member: &MemberFacts<'_>,
        is_orphan: bool,
    ) -> bool {
        let was_paused = self.activation().toggled_at.is_some();
        let has_lost_data = member.session.recovers_until > Timestamp::ZERO;
        let may_have_other_owner = (has_lost_data && !is_mutated("feed is trusted after a loss"))
            || !member.members.have_agreed();
        let may_have_writer = is_orphan && (self.has_run() || was_paused || may_have_other_owner);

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
        return Some(size).filter(|size| size.get() > 1);
    }

    // An unresponsive member must not delay a wake if this member's own replica is current.
    let has_replica = view.member.session.capabilities.as_ref()?.quorum_records;
    let is_voter = view.member.members.own_role() == crate::membership::Role::Voter;
    (has_replica && is_voter && view.child.has_current_state()).then_some(NonZeroU32::MIN)
}

/// Reads the state record for the local instance.
pub(in crate::node::child) fn read(view: &mut ChildView<'_>) {
    let released = view.child.released_state();
    let quorum = read_quorum(view);
    let stored = view.child.stored_mut();
    stored.announce(released);

    let is_unseen =
        released.zip(stored.replica()).is_some_and(|(released, replica)| replica.lacks(released));
    let bytes = stored.stored_bytes().max(if is_unseen { UNSEEN_BYTES } else { 0 });

    if let Some(local) = view.child.local_mut() {
        let read = view.generators.next_read();
        local.state.machines_mut().loading.begin_read(read);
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
    let is_awaited =
        view.child.machines().is_some_and(|machines| machines.loading.finish_read(read));
    if !is_awaited || view.child.needs().is_none() {
        return false;
    }

    let life = view.child.life();
    let released = view.child.released_state();
    let stored = view.child.stored_mut();
    stored.announce(released);

    // An entry that arrived during the read has its value. If this one has none, the backend has lost it.
    if let Some(replica) = stored.replica_if_any().filter(|replica| replica.lacks_value(life)) {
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
        local.state.machines_mut().loading.await_operator();
        view.publish();
    }
}

/// Returns the state that the run `run` inherits, and reports a loss if newer state was not found.
pub(in crate::node::child) fn inherit(view: &mut ChildView<'_>, run: RunId) -> Option<Bytes> {
    if view.child.local()?.state.is_outdated() {
        discard_retained_state(view);
    }

    let now = view.generators.hlc.last().max(view.member.now.wall.as_millis());
    view.child.stored_mut().launched_here();
    view.child.local_mut()?.state.on_launch(now);

    let child = &*view.child;
    let local = child.local()?;
    let replica = child.stored().replica();
    if replica.is_none() && !local.state.has_machines() {
        return None;
    }

    let inheritance = child.inheritance(local);
    let head = child.state_head();
    let content = head.map(|head| head.content);

    let writing = local.state.writing();
    let continues = local.state.has_machines() && writing.can_continue(local.attempt(), head);
    let new_writer = (!continues)
        .then(|| replica.map_or(Writer::NONE, |replica| Writer::new(replica, child.life())));

    let retained = local.state.undoing().retained();
    // The write that failed may still be applied.
    let has_failed_write = retained.is_some_and(|state| view.member.size_error(state).is_none());
    // The previous attempt's last checkpoint may still be on its way to the backend.
    let pending = writing.unacknowledged().filter(|_| continues).or(retained).cloned();
    let is_behind = inheritance.is_behind && pending.is_none();
    let checkpoint = inheritance.state.clone().filter(|_| content == Some(Content::Checkpoint));

    let Machines { loading, writing, .. } = view.child.local_mut()?.state.machines_mut();
    writing.begin_attempt(new_writer, checkpoint);
    // A failed checkpoint may stay. Another entry after it would have its rank, and could replace a successor's checkpoint.
    let has_failed_handover = has_failed_write && !writing.writer().counts_unconfirmed_checkpoint();
    let start = loading.begin_attempt(is_behind, has_failed_handover);

    if start.ends_wait {
        view.push(Effect::ReportChanged);
    }
    if start.loss.is_some() {
        view.emit(Output::StateLost { child: view.id.clone(), run });
    }
    if start.loss == Some(Loss::New) {
        report_missing(view, inheritance.state.is_some());
    }

    let is_dropped = is_mutated("handover is inherited once")
        && content == Some(Content::Handover)
        && view.child.local().is_some_and(|local| local.state.is_volatile());
    pending.or(inheritance.state).filter(|_| !is_dropped)
}

/// Reports a loss if the local instance is about to be removed after it has read the state record in vain. The next
/// owner may not hear of the announcement.
pub(super) fn report_unused_announcement(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let has_read = |local: &Local| local.state.loading().has_requested_read();
    let Some(local) = child.local().filter(|local| local.attempt() == 0 && has_read(local)) else {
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
        StateUsage::Stateful => local.state.mark_stateful(),
        StateUsage::Merges => local.state.machines_mut().merging.enable(),
        StateUsage::Merged | StateUsage::MergeFailed | StateUsage::DoesNotMerge => {
            on_fork_usage(view, usage);
        }
        StateUsage::Unread
        | StateUsage::Decoded
        | StateUsage::Unsaved
        | StateUsage::Stateless
        | StateUsage::Undecodable => {
            local.state.machines_mut().loading.on_usage(usage);
            if usage == StateUsage::Decoded && local.is_running() {
                take_over(view);
            }
        }
    }
}

/// Records that a ready run has its state. Stores that state if the backend lacks it, so that later starts inherit the same.
pub(in crate::node::child) fn take_over(view: &mut ChildView<'_>) {
    let child = &mut *view.child;
    let Some(local) = child.local_mut() else { return };
    let retained = local.state.undoing().retained().cloned();
    if !local.state.take_over() {
        return;
    }

    child.stored_mut().replica_mut().waive();

    let Some(local) = child.local() else { return };
    let is_replaced =
        child.state_head().is_some_and(|head| !local.state.writing().writer().knows(head));
    if local.state.has_checkpoint() || is_replaced {
        return;
    }

    let (state, content) = match retained {
        Some(state) => (state, Content::Handover),
        None if child.inheritance(local).state.is_none() => (Bytes::new(), Content::Empty),
        // The run continues from an older handover, which stays.
        None => return,
    };
    if let Some(entry) = append_unawaited(view, state, Step::Final(content)) {
        observe_own(view, entry);
    }
}
