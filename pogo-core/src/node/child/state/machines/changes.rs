//! The changes that a run requests, and the writes that store them.

use bytes::Bytes;

use crate::{
    history::{Alarm, Content, Step},
    id::{RunId, StateSequence},
    time::Timestamp,
};

/// Changes of a run that are stored together or not at all.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Commit {
    pub(in crate::node::child) state: Option<Bytes>,
    pub(in crate::node::child) alarm: Option<Alarm>,
    pub(in crate::node::child) waiters: Waiters,
    /// Whether the commit has a state that counts when two histories are ranked.
    pub(in crate::node::child) is_ranked: bool,
}

impl Commit {
    /// Returns a commit that repeats the stored state and alarm.
    pub(in crate::node::child) const fn unchanged(waiters: Waiters) -> Self {
        Self { state: None, alarm: None, waiters, is_ranked: false }
    }

    /// Combines this commit with a queued one, so that commits do not pile up during an outage.
    pub(super) fn after(mut self, mut earlier: Self) -> Self {
        if earlier.waiters.run == self.waiters.run {
            earlier.waiters.checkpoints.append(&mut self.waiters.checkpoints);
            self.waiters =
                Waiters { alarm: self.waiters.alarm.max(earlier.waiters.alarm), ..earlier.waiters };
        }
        self.is_ranked |= earlier.is_ranked;
        Self { state: self.state.or(earlier.state), alarm: self.alarm.or(earlier.alarm), ..self }
    }

    pub(in crate::node::child) fn into_write(self) -> Write {
        let Self { state, alarm, waiters, is_ranked } = self;
        Write { is_ranked, ..Write::of_changes(WriteKind::Commit(waiters), state, alarm) }
    }
}

/// The requests of one run that share a write.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Waiters {
    pub(in crate::node::child) run: RunId,
    pub(in crate::node::child) checkpoints: Vec<u64>,
    /// The number for [`Output::AlarmStored`](crate::node::Output::AlarmStored), if the alarm changes.
    pub(in crate::node::child) alarm: Option<u64>,
}

impl Waiters {
    pub(in crate::node::child) fn of_request(run: RunId, number: u64) -> Self {
        Self { run, checkpoints: vec![number], alarm: None }
    }
}

/// A write of the state record.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Write {
    pub(in crate::node::child) kind: WriteKind,
    pub(in crate::node::child) state: Bytes,
    pub(in crate::node::child) step: Step,
    /// The new alarm, if the write changes it.
    pub(in crate::node::child) alarm: Option<Alarm>,
    /// The sequence number of the latest attempt.
    pub(in crate::node::child) sequence: StateSequence,
    /// Whether an attempt may have reached the backend.
    pub(in crate::node::child) may_have_applied: bool,
    /// Whether a checkpoint counts when two histories are ranked.
    pub(in crate::node::child) is_ranked: bool,
}

/// What waits for a write.
#[derive(Debug, Clone)]
pub(in crate::node::child) enum WriteKind {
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
}

impl Write {
    pub(in crate::node::child) const fn new(kind: WriteKind, state: Bytes, step: Step) -> Self {
        Self {
            kind,
            state,
            step,
            alarm: None,
            sequence: StateSequence::new(0),
            may_have_applied: false,
            is_ranked: true,
        }
    }

    /// Returns the write of a checkpoint, an alarm change or both. Each attempt of a mere alarm change adds the stored state.
    pub(in crate::node::child) fn of_changes(
        kind: WriteKind,
        state: Option<Bytes>,
        alarm: Option<Alarm>,
    ) -> Self {
        let step = if state.is_some() { Step::Checkpoint } else { Step::Alarm(Content::Empty) };
        Self { alarm, ..Self::new(kind, state.unwrap_or_default(), step) }
    }
}
