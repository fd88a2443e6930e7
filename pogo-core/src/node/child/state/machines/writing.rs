//! Writing: orders the writes of an instance. At most one is in flight, so its entries are stored in order.

use bytes::Bytes;

use super::changes::{Commit, Write, WriteKind};
use crate::{
    history::{Alarm, Author, Draft, Entry, Replica, Step, Writer},
    id::StateSequence,
    node::wire::RecordError,
    record::Stamp,
    time::Timestamp,
};

/// An instance's position in its child's history, and its unacknowledged changes.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Writing {
    writer: Writer,
    phase: Phase,
    /// The changes that wait for the write in flight.
    queued: Option<Commit>,
    /// The last checkpoint that the instance has inherited or stored.
    checkpoint: Option<Bytes>,
    /// Whether another instance has stored newer state.
    is_outdated: bool,
    /// When a successor may start, if the run of a quorum child has been asked to stop.
    quorum_deadline: Option<QuorumDeadline>,
}

/// When a successor may start, as it was known when a run was asked to stop.
#[derive(Debug, Clone, Copy)]
pub(in crate::node::child) struct QuorumDeadline {
    pub(in crate::node::child) at: Timestamp,
    /// How many times the member had gained a quorum by then.
    pub(in crate::node::child) gains: u64,
}

#[derive(Debug, Clone)]
enum Phase {
    Idle,
    /// The backend has not stored the entry.
    InFlight(Write),
}

/// A failed attempt that could be retried.
#[derive(Debug, Clone, Copy)]
pub(in crate::node::child) struct Failure {
    pub(in crate::node::child) sequence: StateSequence,
    pub(in crate::node::child) may_have_applied: bool,
    /// Whether a commit waits until the backend accepts writes again.
    pub(in crate::node::child) commits_wait: bool,
    pub(in crate::node::child) now: Timestamp,
}

/// What becomes of a write after a [`Failure`].
#[derive(Debug)]
pub(in crate::node::child) enum AfterFailure {
    /// A later write has replaced it.
    Obsolete,
    Retry,
    /// The commit has not been applied, and must be refused.
    Refuse(Write),
    /// The flush has been given up.
    GiveUp,
    /// Undo the stop with this final state if possible. Otherwise, retry.
    Overdue(Bytes),
}

impl Writing {
    pub(super) const fn new() -> Self {
        Self {
            writer: Writer::NONE,
            phase: Phase::Idle,
            queued: None,
            checkpoint: None,
            is_outdated: false,
            quorum_deadline: None,
        }
    }

    pub(in crate::node::child) const fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Returns the write that has not finished.
    pub(in crate::node::child) const fn write(&self) -> Option<&Write> {
        match &self.phase {
            Phase::Idle => None,
            Phase::InFlight(write) => Some(write),
        }
    }

    pub(in crate::node::child) const fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub(in crate::node::child) const fn checkpoint(&self) -> Option<&Bytes> {
        self.checkpoint.as_ref()
    }

    pub(in crate::node::child) const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(in crate::node::child) const fn quorum_deadline(&self) -> Option<QuorumDeadline> {
        self.quorum_deadline
    }

    /// Returns the latest checkpoint if it is not known to be stored.
    pub(in crate::node::child) fn unacknowledged(&self) -> Option<&Bytes> {
        let is_checkpoint = |write: &&Write| {
            matches!(write.kind, WriteKind::Commit(_)) && write.step == Step::Checkpoint
        };
        let queued = self.queued.as_ref().and_then(|commit| commit.state.as_ref());
        queued.or_else(|| Some(&self.write().filter(is_checkpoint)?.state))
    }

    /// Returns the latest alarm change if it is not known to be stored.
    pub(in crate::node::child) fn unacknowledged_alarm(&self) -> Option<Alarm> {
        self.queued.as_ref().and_then(|commit| commit.alarm).or_else(|| self.write()?.alarm)
    }

    /// Returns whether the attempt with this number can continue the entries of this writer, if `head` is stored.
    pub(in crate::node::child) fn can_continue(&self, attempt: u32, head: Option<&Entry>) -> bool {
        let has_position = attempt > 1 || self.writer != Writer::NONE;
        has_position && !self.is_outdated && head.is_none_or(|head| self.writer.knows(head))
    }

    /// Begins an attempt that inherits `checkpoint`. A new `writer` drops the writes of earlier attempts.
    pub(in crate::node::child) fn begin_attempt(
        &mut self,
        writer: Option<Writer>,
        checkpoint: Option<Bytes>,
    ) {
        if let Some(writer) = writer {
            self.writer = writer;
            self.cancel();
        }
        self.checkpoint = checkpoint;
        self.lift_fence();
    }

    /// Continues the entries of another instance.
    pub(in crate::node::child) fn continue_from(&mut self, writer: Writer) {
        self.writer = writer;
        self.lift_fence();
    }

    /// Records that another instance has stored newer state.
    pub(in crate::node::child) const fn fence(&mut self) {
        self.is_outdated = true;
    }

    /// Records when a successor may start.
    pub(in crate::node::child) const fn set_quorum_deadline(&mut self, deadline: QuorumDeadline) {
        self.quorum_deadline = Some(deadline);
    }

    const fn lift_fence(&mut self) {
        self.is_outdated = false;
        self.quorum_deadline = None;
    }

    /// Queues a commit behind the write in flight. Returns the commit if it must be written or refused now.
    pub(in crate::node::child) fn submit(&mut self, commit: Commit) -> Option<Commit> {
        if self.is_idle() || self.is_outdated {
            return Some(commit);
        }
        self.queued = Some(self.queued.take().into_iter().fold(commit, Commit::after));
        None
    }

    pub(in crate::node::child) const fn take_queued(&mut self) -> Option<Commit> {
        self.queued.take()
    }

    /// Issues the next entry. See [`Writer::append`].
    pub(in crate::node::child) fn append(
        &mut self,
        replica: &mut Replica,
        draft: Draft,
        author: Author,
        stored: Option<Stamp>,
    ) -> Result<Entry, RecordError> {
        self.writer.append(replica, draft, author, stored)
    }

    /// Records that `write` has been sent in place of the current one.
    pub(in crate::node::child) fn on_sent(&mut self, write: Write) {
        self.phase = Phase::InFlight(write);
    }

    /// Removes the write that has got its response, unless a later one has replaced the attempt `sequence`.
    pub(in crate::node::child) fn finish(&mut self, sequence: StateSequence) -> Option<Write> {
        self.write().filter(|write| write.sequence == sequence)?;
        self.take_write()
    }

    fn take_write(&mut self) -> Option<Write> {
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle => None,
            Phase::InFlight(write) => Some(write),
        }
    }

    pub(in crate::node::child) fn on_failure(&mut self, failure: Failure) -> AfterFailure {
        let Phase::InFlight(write) = &mut self.phase else { return AfterFailure::Obsolete };
        if write.sequence != failure.sequence {
            return AfterFailure::Obsolete;
        }

        write.may_have_applied |= failure.may_have_applied;
        match write.kind {
            WriteKind::Commit(_) if !failure.commits_wait && !write.may_have_applied => {
                self.take_write().map_or(AfterFailure::Obsolete, AfterFailure::Refuse)
            }
            WriteKind::Flush { give_up_at } if give_up_at <= failure.now => {
                self.phase = Phase::Idle;
                AfterFailure::GiveUp
            }
            WriteKind::Final { undo_at } if undo_at <= failure.now => {
                AfterFailure::Overdue(write.state.clone())
            }
            WriteKind::Commit(_)
            | WriteKind::Flush { .. }
            | WriteKind::Final { .. }
            | WriteKind::Completion => AfterFailure::Retry,
        }
    }

    /// Records that every successor will find `entry`, which was written for `step`. Returns whether that completes
    /// its write. If not, the same state must be written again.
    pub(in crate::node::child) fn acknowledge(&mut self, step: Step, entry: &Entry) -> bool {
        if step == Step::Checkpoint {
            self.checkpoint = entry.state();
        }
        self.writer.acknowledge(entry)
    }

    /// Drops the write in flight and the queued commit.
    pub(in crate::node::child) fn cancel(&mut self) {
        self.phase = Phase::Idle;
        self.queued = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{super::Waiters, *};
    use crate::{history::Content, id::RunId};

    const SEQUENCE: StateSequence = StateSequence::new(7);

    fn commit(number: u64) -> Commit {
        let waiters = Waiters::of_request(RunId::new(1), number);
        Commit { state: Some(number.to_string().into()), ..Commit::unchanged(waiters) }
    }

    fn sending(write: Write) -> Writing {
        let mut writing = Writing::new();
        writing.on_sent(Write { sequence: SEQUENCE, ..write });
        writing
    }

    fn exporting(kind: WriteKind) -> Writing {
        sending(Write::new(kind, "final".into(), Step::Final(Content::Handover)))
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(seconds)
    }

    fn failure_at(seconds: u64) -> Failure {
        let now = at(seconds);
        Failure { sequence: SEQUENCE, may_have_applied: false, commits_wait: true, now }
    }

    #[test]
    fn commits_behind_a_write_are_combined() {
        assert!(Writing::new().submit(commit(1)).is_some());
        let mut writing = sending(commit(1).into_write());
        assert_eq!(writing.unacknowledged().unwrap(), "1");
        assert!(writing.submit(commit(2)).is_none());
        assert!(writing.submit(commit(3)).is_none());
        assert_eq!(writing.unacknowledged().unwrap(), "3");
        assert_eq!(writing.take_queued().unwrap().waiters.checkpoints, [2, 3]);
    }

    #[test]
    fn fenced_instance_queues_nothing_until_its_next_attempt() {
        let mut writing = sending(commit(1).into_write());
        writing.fence();
        assert!(writing.submit(commit(2)).is_some());
        assert!(!writing.can_continue(2, None));
        writing.begin_attempt(Some(Writer::NONE), None);
        assert!(writing.is_idle() && !writing.is_outdated());
    }

    #[test]
    fn continued_attempt_keeps_the_write_in_flight() {
        let mut writing = sending(commit(1).into_write());
        assert!(writing.can_continue(2, None));
        writing.begin_attempt(None, None);
        assert!(writing.finish(SEQUENCE).is_some());
    }

    #[test]
    fn response_to_a_replaced_attempt_is_ignored() {
        let mut writing = sending(commit(1).into_write());
        let sequence = StateSequence::new(6);
        assert!(writing.finish(sequence).is_none());
        let after = writing.on_failure(Failure { sequence, ..failure_at(0) });
        assert!(matches!(after, AfterFailure::Obsolete));
        assert!(!writing.is_idle());
    }

    #[test]
    fn commit_is_refused_only_if_no_attempt_may_have_applied() {
        let store_is_full = Failure { commits_wait: false, ..failure_at(0) };
        let mut writing = sending(commit(1).into_write());
        assert!(matches!(writing.on_failure(failure_at(0)), AfterFailure::Retry));
        assert!(matches!(writing.clone().on_failure(store_is_full), AfterFailure::Refuse(_)));
        writing.on_failure(Failure { may_have_applied: true, ..failure_at(0) });
        assert!(matches!(writing.on_failure(store_is_full), AfterFailure::Retry));
    }

    #[test]
    fn final_state_is_retried_until_its_deadline() {
        let mut writing = exporting(WriteKind::Final { undo_at: at(1) });
        assert!(matches!(writing.on_failure(failure_at(0)), AfterFailure::Retry));
        assert!(matches!(writing.on_failure(failure_at(1)), AfterFailure::Overdue(_)));
        assert!(!writing.is_idle(), "the stop may be one that cannot be undone");

        let mut writing = exporting(WriteKind::Flush { give_up_at: at(1) });
        assert!(matches!(writing.on_failure(failure_at(1)), AfterFailure::GiveUp));
        assert!(writing.is_idle());
    }
}
