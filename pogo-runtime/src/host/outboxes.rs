//! Keeps stuck senders from delaying other entities (R46).
//!
//! A sender whose items have all failed is not due until its next retry. A due sender that finds its share of the places in use
//! moves to a *backlog*, so that it does not block the rows behind it.

use std::time::Duration;

use bytes::Bytes;
use pogo_core::{id::ChildId, mutant::is_mutated, node::ALARM_OVERDUE, time::WallTime};
use serde::{Deserialize, Serialize};

use super::{
    Cause, Host, Refusal, Workload,
    row::{AT_ONCE, time_until},
    slot::{Operation, Phase},
    work::Work,
};

/// How far the due time of a running sender may be in the past. Later it would count as overdue.
const MAX_LATENESS: Duration = Duration::from_secs(ALARM_OVERDUE.as_secs() / 2);

/// What an outbox needs next. The host does not decode checkpoints, so the entity reports this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutboxStatus {
    /// Whether the outbox has items, and none of them is a message.
    pub has_only_effects: bool,
    /// `None` if any item needs an attempt at once.
    pub retry: Option<OutboxRetry>,
}

impl OutboxStatus {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The next attempt for items that have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxRetry {
    /// When it begins.
    pub at: WallTime,
    /// Since when all items have been failing. The next run continues their backoff from this time.
    pub failing_since: WallTime,
}

impl Host {
    /// Stores the status of an outbox that has changed without a checkpoint.
    pub(super) fn on_outbox(&mut self, id: &ChildId, outbox: OutboxStatus) {
        if !is_mutated("stuck sender stays due") {
            self.submit(id, Operation::SetOutbox(outbox));
        }
    }

    /// Starts the run of a loaded row, unless it is a due sender whose share of the places is in use.
    pub(super) fn start_or_defer(&mut self, id: &ChildId, inherited: Option<Bytes>) {
        let Some(slot) = self.slots.get(id) else { return };
        let work = Work::of(&slot.row.notes);
        let places = self.places_per_kind();

        let must_wait = slot.cause == Cause::Due
            && work.backlog().is_some()
            && self.kinds.get_mut(&slot.kind).is_some_and(|it| !it.schedule.join(id, work, places));
        if must_wait && !is_mutated("senders have no backlog") {
            self.defer(id, Refusal::NotHere);
        } else {
            self.start_or_try(id, inherited);
        }
    }

    /// Refuses the wake of a loaded row that must wait for its turn. Moves the row to its backlog, if it has one.
    pub(super) fn defer(&mut self, id: &ChildId, refusal: Refusal) {
        let Some(slot) = self.slots.get(id) else { return };
        let work = Work::of(&slot.row.notes);

        let is_new = |due: &WallTime| slot.cause == Cause::Due && slot.row.status.due != Some(*due);
        let Some(due) = work.backlog().filter(is_new) else {
            return self.abandon_load(id, refusal);
        };

        if let Some(kind) = self.kinds.get_mut(&slot.kind) {
            kind.schedule.note_ready(id);
            kind.schedule.expect_rows(work, self.now.mono);
        }
        self.refuse_and_store(id, refusal, Operation::Defer(due));
    }

    /// Renews the due time of a sender whose attempt takes long, because that sender is not waiting for a place.
    pub(super) fn renew_due_time(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id).filter(|it| it.phase == Phase::Running) else { return };
        let is_late = |due| due > AT_ONCE && time_until(self.now.wall, due) >= MAX_LATENESS;

        if slot.row.notes.workload == Workload::Outbox
            && slot.operations.is_empty()
            && slot.row.status.due.is_some_and(is_late)
        {
            self.submit(id, Operation::SetOutbox(slot.row.notes.outbox));
        }
    }
}
