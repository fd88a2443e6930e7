//! One entity in memory, from the load of its row until its last commit.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use super::{
    Cause, Lane, Wake, Workload,
    eviction::Position,
    row::{Notes, Row},
};
use crate::{
    id::{ChildId, Kind, RunId},
    membership::rows::{Expected, RowChange, RowCommit, Tag},
    node::AlarmChange,
    time::{Timestamp, WallTime},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Loading,
    Running,
    Stopping,
    /// The run has been aborted, and blocks its thread.
    Stuck,
    /// The run has exited, and a commit is still pending.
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
    },
    Alarm {
        number: u64,
        change: AlarmChange,
    },
    /// Compares the tag. Without a number, the host itself checks whether the run is outdated.
    Confirm(Option<u64>),
    /// Makes the loads of other members wait for this long.
    Hold(Duration),
    SetFailures(u8),
    Delete,
}

impl Operation {
    pub(super) const fn lane(&self) -> Lane {
        if matches!(self, Self::Confirm(_)) { Lane::Confirmations } else { Lane::Writes }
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
    pub(super) next_workload: Workload,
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
        let Row { notes, expected, .. } = self.row;
        let operation = self.operations.front()?;

        let (change, row) = match operation {
            Operation::Checkpoint { state, alarm, workload, .. } => {
                let alarm = alarm.map_or(notes.alarm, |it| it.due_time(now));
                let notes = Notes { alarm, workload: *workload, failures: 0 };
                self.row.write(tag, notes, Some(state.clone()), now)
            }
            Operation::Alarm { change, .. } => {
                self.row.write(tag, Notes { alarm: change.due_time(now), ..notes }, None, now)
            }
            Operation::SetFailures(failures) => {
                self.row.write(tag, Notes { failures: *failures, ..notes }, None, now)
            }
            // A missing row cannot carry the mark.
            Operation::Hold(_) if matches!(expected, Expected::Missing(_)) => Row::tombstone(tag),
            Operation::Confirm(_) | Operation::Hold(_) => (RowChange::Confirm, self.row),
            Operation::Delete => Row::tombstone(tag),
        };

        let hold = if let Operation::Hold(time) = operation { Some(*time) } else { None };
        let kind = self.kind.clone();
        Some((RowCommit { id, kind, shard: self.shard, expected, change, hold }, row))
    }
}
