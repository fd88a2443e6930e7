//! One entity in memory, from the load of its row until its last commit.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, ChildId, Kind, RunId},
    membership::rows::{Expected, RowChange, RowCommit, Tag},
    node::AlarmChange,
    time::{Timestamp, WallTime},
};

use super::{
    Cause, OutboxStatus, Wake, Workload,
    eviction::Position,
    row::{Pause, Row},
    trials::{self, Scope},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Loading,
    /// The run starts once the strike is stored.
    Striking,
    Running,
    Stopping,
    /// The run has been aborted, and blocks its thread.
    Stuck,
    /// The run has exited or will never start, and a commit is still pending.
    Exited,
}

/// A commit that an entity needs.
#[derive(Debug)]
pub(super) enum Operation {
    Checkpoint {
        number: u64,
        state: Bytes,
        alarm: Option<AlarmChange>,
        workload: Workload,
        outbox: OutboxStatus,
    },
    Alarm {
        number: u64,
        change: AlarmChange,
    },
    /// Compares the tag. Without a number, the host itself checks whether the run is outdated.
    Confirm(Option<u64>),
    /// Makes the loads of other members wait for this long.
    Hold(Duration),
    /// Stores the number of failed runs, and the latest error.
    SetFailures(u8, Option<Box<str>>),
    /// Stores the status of the outbox, and the due time that follows from it.
    SetOutbox(OutboxStatus),
    /// Moves the row to the backlog with this due time.
    Defer(WallTime),
    ConfirmPause,
    /// Begins a trial in the process `by`. The run then inherits the checkpoint.
    Strike {
        scope: Scope,
        by: Option<BootId>,
        inherited: Option<Bytes>,
    },
    SetRequestStrikes(u8),
    Acquit,
    Quarantine,
    Delete,
}

impl Operation {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other operations keep the mark")]
    const fn hold(&self) -> Option<Duration> {
        match self {
            Self::Hold(time) => Some(*time),
            Self::Strike { scope: Scope::Work | Scope::Both, .. } => Some(trials::HOLD),
            Self::Acquit => Some(Duration::ZERO),
            _ => None,
        }
    }

    /// Returns `row` with the notes and the strikes that this operation stores.
    fn applied_to(&self, mut row: Row, now: WallTime) -> Row {
        let notes = &mut row.notes;
        match self {
            Self::Checkpoint { alarm, workload, outbox, .. } => {
                notes.alarm = alarm.map_or(notes.alarm, |it| it.due_time(now));
                notes.workload = *workload;
                notes.outbox = *outbox;
                notes.failures = 0;
                notes.error = None;
            }
            Self::Alarm { change, .. } => notes.alarm = change.due_time(now),
            Self::SetFailures(count, error) => {
                notes.failures = *count;
                notes.error.clone_from(error);
            }
            Self::SetOutbox(outbox) => notes.outbox = *outbox,
            Self::ConfirmPause => notes.pause = Some(Pause::Confirmed),
            Self::Strike { scope, by, .. } => trials::strike(&mut row, *scope, *by),
            Self::SetRequestStrikes(count) => notes.request_strikes = *count,
            Self::Acquit => trials::remove_strikes(&mut row),
            Self::Quarantine => trials::quarantine(&mut row, now),
            Self::Confirm(_) | Self::Hold(_) | Self::Defer(_) | Self::Delete => {}
        }
        row
    }
}

/// An entity that takes one of the member's places. It has exactly one run, so it never reloads its row.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) kind: Kind,
    pub(super) shard: u16,
    /// The run of its shard, until that has released the entity.
    pub(super) shard_run: Option<RunId>,
    /// Why the entity was woken. A later request replaces [`Cause::Due`].
    pub(super) cause: Cause,
    pub(super) run: RunId,
    pub(super) phase: Phase,
    pub(super) started: Timestamp,
    pub(super) row: Row,
    /// What the run has reported about its next checkpoint.
    pub(super) next_workload: Workload,
    pub(super) next_outbox: OutboxStatus,
    /// Only the first is in a lane. A confirmation beside a write would compare the wrong tag.
    pub(super) operations: VecDeque<Operation>,
    /// When the store first refused the first operation.
    pub(super) refused_since: Option<Timestamp>,
    /// Whether the stored tag is another one or unknown, so that no further commit may be sent.
    pub(super) is_fenced: bool,
    /// Whether the run has been sent its alarm, and has not replaced it yet.
    pub(super) is_ringing: bool,
    pub(super) has_guard: bool,
    pub(super) watched_until: Timestamp,
    /// Until when a straggler's hold is renewed.
    pub(super) holds_until: Option<Timestamp>,
    pub(super) position: Option<Position>,
    /// The size with which the entity counts towards the limit.
    pub(super) counted_bytes: usize,
}

impl Slot {
    pub(super) fn new(wake: Wake, shard_run: Option<RunId>, run: RunId) -> Self {
        Self {
            kind: wake.kind,
            shard: wake.shard,
            shard_run,
            cause: wake.cause,
            run,
            phase: Phase::Loading,
            started: Timestamp::ZERO,
            row: Row::unloaded(),
            next_workload: Workload::None,
            next_outbox: OutboxStatus::default(),
            operations: VecDeque::new(),
            refused_since: None,
            is_fenced: false,
            is_ringing: false,
            has_guard: false,
            watched_until: Timestamp::ZERO,
            holds_until: None,
            position: None,
            counted_bytes: 0,
        }
    }

    /// Returns whether a stop would interrupt a commit, an alarm or an effect.
    pub(super) fn is_working(&self) -> bool {
        self.is_ringing || self.has_guard || !self.operations.is_empty()
    }

    /// Returns the commit of the first operation, and the row after it.
    pub(super) fn commit(&self, id: ChildId, tag: Tag, now: WallTime) -> Option<(RowCommit, Row)> {
        let operation = self.operations.front()?;
        let expected = self.row.expected;

        let (change, row) = match operation {
            // A missing row cannot carry the mark.
            Operation::Hold(_) if matches!(expected, Expected::Missing(_)) => Row::tombstone(tag),
            Operation::Confirm(_) | Operation::Hold(_) => (RowChange::Confirm, self.row.clone()),
            Operation::Delete => Row::tombstone(tag),
            Operation::Defer(due) => self.row.clone().write_due_at(tag, None, Some(*due)),
            Operation::Checkpoint { state, .. } => {
                operation.applied_to(self.row.clone(), now).write(tag, Some(state.clone()), now)
            }
            Operation::Alarm { .. }
            | Operation::SetFailures(..)
            | Operation::SetOutbox(_)
            | Operation::ConfirmPause
            | Operation::Strike { .. }
            | Operation::SetRequestStrikes(_)
            | Operation::Acquit
            | Operation::Quarantine => {
                operation.applied_to(self.row.clone(), now).write(tag, None, now)
            }
        };

        let kind = self.kind.clone();
        let hold = operation.hold();
        Some((RowCommit { id, kind, shard: self.shard, expected, change, hold }, row))
    }
}
