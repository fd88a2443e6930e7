//! What only the local instance knows about its state. It lasts across the instance's attempts.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use crate::{
    id::{BootId, RunId, StateSequence},
    node::{
        StateUsage,
        child::Child,
        history::{Alarm, Branch, Step, Writer},
    },
    record::Stamp,
    time::Timestamp,
};

/// The application state of one instance.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct InstanceState {
    /// The hybrid clock time of the first launch, in milliseconds.
    pub(super) launched: u64,
    /// Whether an attempt has become ready and so taken over its inherited state.
    pub(super) has_consumed: bool,
    /// Whether a run has a state type.
    pub(super) is_stateful: bool,
    /// Whether this member has seen the end of the instance's life. A later spec record may omit that end.
    pub(super) has_life_ended: bool,
    /// Allocated on first use, because most children are stateless.
    progress: Option<Box<Progress>>,
}

/// What an instance has read from and written to the backend.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Progress {
    pub(super) writer: Writer,
    /// The write in flight. An instance has at most one, so its entries are stored in order.
    pub(super) write: Option<Write>,
    /// The changes that wait for that write.
    pub(super) queued: Option<Commit>,
    pub(super) read: Read,
    /// The last checkpoint that the instance has inherited or stored.
    pub(super) checkpoint: Option<Bytes>,
    /// Whether the stored entry is a handover or is missing, so that a ready run must replace it with an empty one.
    pub(super) must_consume: bool,
    /// Whether another instance has stored newer state.
    pub(super) is_outdated: bool,
    /// Whether the latest attempt started without state that was written before it.
    pub(super) is_behind: bool,
    /// Whether the start waits for an operator, because the checkpoint is missing.
    pub(super) awaits_operator: bool,
    /// When a successor may start, if the run of a quorum child has been asked to stop.
    pub(super) quorum_deadline: Option<Timestamp>,
    /// The run's latest report about its inherited or final state.
    pub(super) usage: Option<StateUsage>,
    /// Whether a run has called `absorbed`.
    pub(super) merges: bool,
    /// The forks that the run has received and not read, oldest first.
    pub(super) unread: VecDeque<Branch>,
    /// Whether the run could not decode a fork.
    pub(super) has_failed_to_merge: bool,
    /// The final state of an undone stop. Attempts inherit it until one is ready.
    pub(super) retained: Option<Bytes>,
    pub(super) unstored: Option<Box<Unstored>>,
}

/// Why a stop was undone, and when the next may begin.
#[derive(Debug, Clone)]
pub(super) struct Unstored {
    /// The reason for which the child is unhealthy, until a write succeeds.
    pub(super) error: Option<String>,
    pub(super) is_too_large: bool,
    pub(super) delay: Duration,
    pub(super) next_attempt: Timestamp,
}

/// The progress of the latest read of the state record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Read {
    #[default]
    NotRequested,
    /// A start waits for the read with this number. Responses to earlier reads do not count.
    InFlight(u64),
    Finished,
}

/// A write of the state record.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) kind: WriteKind,
    pub(super) state: Bytes,
    pub(super) step: Step,
    /// The new alarm, if the write changes it.
    pub(super) alarm: Option<Alarm>,
    /// The stamp of the alarm's copy, if the entry is stored and the write waits only for that copy.
    pub(super) awaited_copy: Option<Stamp>,
    /// The sequence number of the latest attempt.
    pub(super) sequence: StateSequence,
    /// Whether an attempt may have reached the backend.
    pub(super) may_have_applied: bool,
    /// Whether a checkpoint counts when two histories are ranked.
    pub(super) is_ranked: bool,
}

/// What waits for a write.
#[derive(Debug, Clone)]
pub(super) enum WriteKind {
    /// A run waits for its checkpoints and alarm changes.
    Commit(Waiters),
    /// The run has exited, and its instance waits in the phase `Exporting`.
    Final {
        /// From this time on, a failed attempt undoes the stop.
        undo_at: Timestamp,
    },
    /// Like `Final`, but the write only repeats an unacknowledged commit with an alarm change, so it may be given up.
    Flush { give_up_at: Timestamp },
    /// The run has completed the child, and its instance waits in the phase `Exporting`.
    Completion,
    /// Like `Final`, but this member of an older release should merge the state. It reads no fork records.
    LegacyFork(BootId),
}

impl Write {
    pub(super) const fn new(kind: WriteKind, state: Bytes, step: Step) -> Self {
        Self {
            kind,
            state,
            step,
            alarm: None,
            awaited_copy: None,
            sequence: StateSequence::new(0),
            may_have_applied: false,
            is_ranked: true,
        }
    }
}

/// Changes of a run that are stored together or not at all.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub(super) state: Option<Bytes>,
    pub(super) alarm: Option<Alarm>,
    pub(super) waiters: Waiters,
    /// Whether the commit has a state that counts when two histories are ranked.
    pub(super) is_ranked: bool,
}

/// The requests of one run that share a write.
#[derive(Debug, Clone)]
pub(super) struct Waiters {
    pub(super) run: RunId,
    pub(super) checkpoints: Vec<u64>,
    /// The number for [`Output::AlarmStored`](crate::node::Output::AlarmStored), if the alarm changes.
    pub(super) alarm: Option<u64>,
}

impl Waiters {
    pub(super) fn of_request(run: RunId, number: u64) -> Self {
        Self { run, checkpoints: vec![number], alarm: None }
    }
}

impl InstanceState {
    pub(super) fn progress(&self) -> Option<&Progress> {
        self.progress.as_deref()
    }

    pub(super) fn progress_mut(&mut self) -> &mut Progress {
        self.progress.get_or_insert_default()
    }

    pub(super) fn progress_if_any(&mut self) -> Option<&mut Progress> {
        self.progress.as_deref_mut()
    }

    fn has(&self, flag: impl FnOnce(&Progress) -> bool) -> bool {
        self.progress().is_some_and(flag)
    }

    /// Returns whether the instance has inherited, stored or requested a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.has(|it| it.checkpoint.is_some()) || self.unacknowledged().is_some()
    }

    /// Returns whether the child's state exists only in the memory of its run.
    pub(super) fn is_volatile(&self) -> bool {
        self.has_consumed && !self.has_checkpoint()
    }

    /// Returns whether giving up the instance needs a write of its state.
    pub(in crate::node) fn needs_storing(&self, has_run: bool) -> bool {
        self.is_retained() || (has_run && (self.is_stateful || self.has_checkpoint()))
    }

    /// Returns whether the next attempt inherits the state of an undone stop.
    pub(in crate::node) fn is_retained(&self) -> bool {
        self.has(|it| it.retained.is_some())
    }

    /// Returns why the state of an undone stop has not been stored.
    pub(in crate::node) fn store_error(&self) -> Option<&String> {
        self.progress()?.unstored.as_ref()?.error.as_ref()
    }

    /// Returns when a voluntary stop may be tried again after one was undone.
    pub(in crate::node) fn next_store_attempt(&self) -> Option<Timestamp> {
        Some(self.progress()?.unstored.as_ref()?.next_attempt)
    }

    pub(in crate::node::child) fn is_outdated(&self) -> bool {
        self.has(|it| it.is_outdated)
    }

    pub(super) fn merges(&self) -> bool {
        self.has(|it| it.merges)
    }

    pub(in crate::node) fn awaits_operator(&self) -> bool {
        self.has(|it| it.awaits_operator)
    }

    /// Returns the latest checkpoint if it is not known to be stored.
    pub(super) fn unacknowledged(&self) -> Option<&Bytes> {
        let progress = self.progress()?;
        let in_flight = progress
            .write
            .as_ref()
            .filter(|it| matches!(it.kind, WriteKind::Commit(_)) && it.step == Step::Checkpoint);
        progress
            .queued
            .as_ref()
            .and_then(|it| it.state.as_ref())
            .or_else(|| Some(&in_flight?.state))
    }

    /// Returns the latest alarm change if it is not known to be stored.
    pub(super) fn unacknowledged_alarm(&self) -> Option<Alarm> {
        let progress = self.progress()?;
        progress.queued.as_ref().and_then(|it| it.alarm).or_else(|| progress.write.as_ref()?.alarm)
    }

    pub(super) fn usage(&self) -> Option<StateUsage> {
        self.progress()?.usage
    }

    /// Returns whether the latest run failed after it could not decode its state.
    pub(in crate::node) fn is_undecodable(&self) -> bool {
        self.usage() == Some(StateUsage::Undecodable)
    }
}

impl Child {
    /// Returns the progress of the local instance, without allocating it.
    pub(super) fn progress(&mut self) -> Option<&mut Progress> {
        self.local_mut()?.state.progress_if_any()
    }
}
