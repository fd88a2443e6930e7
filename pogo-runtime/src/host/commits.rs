//! Writes and confirms rows. Safety rests on their tags alone (R44).

use std::{mem, time::Duration};

use pogo_backend::store::BatchSize;
use pogo_core::{
    id::ChildId,
    membership::{
        MembershipError,
        rows::{CommitOutcome, RowRequest, RowResponse, Tag},
    },
    mutant::is_mutated,
    node::{Output, StopReason},
    spec::Shutdown,
};

use super::{
    Effect, Host, Lane,
    lane::Batches,
    messages::Response,
    row::Row,
    slot::{Operation, Phase, Slot},
};

/// How long a write waits for a store that has certainly not applied it. Its entity can then serve reads again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// A write that costs the store more bytes than this takes the bulk lane.
const BULK_BYTES: usize = 64 * 1024;
const REPLACED: &str = "this instance has been replaced";
const LOCKED: &str = "another client of the store has locked the entity's row";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome<'a> {
    Applied,
    NotApplied(&'a str),
    Unknown(&'a str),
}

/// Returns the lane of an entity's first operation, and the bytes that it costs the store.
fn next_operation(slot: &Slot) -> Option<(Lane, usize)> {
    // The removal of a value takes time too.
    let stored = slot.row.bytes.unwrap_or_default();
    let bytes = match slot.operations.front()? {
        Operation::Confirm(_) => return Some((Lane::Confirmations, 0)),
        Operation::Checkpoint { state, .. } => state.len().max(stored),
        Operation::Delete => stored,
        Operation::Alarm { .. }
        | Operation::SetOutbox(_)
        | Operation::Defer(_)
        | Operation::SetRequestStrikes(_)
        | Operation::Hold(_)
        | Operation::SetFailures(..)
        | Operation::ConfirmPause
        | Operation::Strike { .. }
        | Operation::Acquit
        | Operation::Quarantine => 0,
    };

    Some((if bytes > BULK_BYTES { Lane::BulkWrites } else { Lane::Writes }, bytes))
}

impl Host {
    /// Queues an operation behind the entity's earlier ones.
    pub(super) fn submit(&mut self, id: &ChildId, operation: Operation) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.is_fenced {
            return self.conclude(id, &operation, Outcome::NotApplied(REPLACED));
        }

        slot.operations.push_back(operation);
        if slot.operations.len() == 1
            && let Some((lane, _)) = next_operation(slot)
        {
            self.batches(lane).queue.push_back(id.clone());
        }
    }

    /// Compares the tag of a run that might otherwise never notice that it is outdated.
    pub(super) fn verify(&mut self, id: &ChildId) {
        let slot = self.slots.get(id);
        if slot.is_some_and(|it| it.phase == Phase::Running && it.operations.is_empty())
            && !is_mutated("tag is not verified")
        {
            self.submit(id, Operation::Confirm(None));
        }
    }

    const fn batches(&mut self, lane: Lane) -> &mut Batches<ChildId, (ChildId, Row)> {
        match lane {
            Lane::Writes => &mut self.writes,
            Lane::BulkWrites => &mut self.bulk_writes,
            Lane::Confirmations | Lane::Loads | Lane::Due => &mut self.confirmations,
        }
    }

    pub(super) fn send_commits(&mut self, lane: Lane) {
        let batches = match lane {
            Lane::Writes => &mut self.writes,
            Lane::BulkWrites => &mut self.bulk_writes,
            Lane::Confirmations => &mut self.confirmations,
            Lane::Loads | Lane::Due => return,
        };
        if !batches.is_ready(self.now.mono, &mut self.timers) {
            return;
        }

        let mut batch = Vec::new();
        let mut size = BatchSize::default();
        while let Some(id) = batches.queue.pop_front() {
            let Some(slot) = self.slots.get(&id) else { continue };
            let Some((_, bytes)) = next_operation(slot) else { continue };
            if !size.with(bytes).is_within(batches.limit.get()) {
                batches.queue.push_front(id);
                break;
            }

            let tag = Tag(self.rng.next_u64());
            let Some((commit, row)) = slot.commit(id.clone(), tag, self.now.wall) else { continue };
            size = size.with(bytes);
            batch.push(commit);
            batches.in_flight.push((id, row));
        }

        if !batch.is_empty() {
            batches.sent = (self.now.mono, size);
            let is_bulk = lane == Lane::BulkWrites;
            self.emit(Effect::Store(lane, RowRequest::TryCommit { batch, is_bulk }));
        }
    }

    pub(super) fn on_committed(&mut self, lane: Lane, response: Response) {
        let now = self.now.mono;
        let batches = self.batches(lane);
        let sent = mem::take(&mut batches.in_flight);
        let (sent_at, size) = batches.sent;

        if let Ok(RowResponse::Tried(outcomes)) = &response
            && outcomes.len() == sent.len()
        {
            batches.limit.on_success(size, now.since(sent_at));
            for ((id, row), outcome) in sent.iter().zip(outcomes) {
                match outcome {
                    CommitOutcome::Applied => self.on_applied(id, row),
                    CommitOutcome::Rejected => self.fence(id, Outcome::NotApplied(REPLACED)),
                    CommitOutcome::Locked => self.on_locked(lane, id),
                }
            }
            return;
        }

        batches.limit.on_failure(size, now.since(sent_at));
        let error = batches.fail(now, response);
        for (id, row) in &sent {
            self.on_error(lane, id, row, &error);
        }
    }

    fn on_applied(&mut self, id: &ChildId, row: &Row) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.row.clone_from(row);

        self.note_progress(id);
        self.rank(id);
        self.advance(id, Outcome::Applied);
    }

    /// Repeats a commit later, even after the run's exit, because most locks are brief.
    fn on_locked(&mut self, lane: Lane, id: &ChildId) {
        let now = self.now.mono;
        let Some(slot) = self.slots.get_mut(id) else { return };

        if now.since(*slot.refused_since.get_or_insert(now)) < WRITE_TIMEOUT {
            self.batches(lane).postpone(now, id.clone());
        } else {
            self.advance(id, Outcome::NotApplied(LOCKED));
        }
    }

    fn on_error(&mut self, lane: Lane, id: &ChildId, written: &Row, error: &MembershipError) {
        let Some(slot) = self.slots.get_mut(id) else { return };

        // The driver also reports the end of a session for the requests that were in flight.
        let may_be_applied =
            matches!(error, MembershipError::Ambiguous { .. } | MembershipError::SessionEnded);
        if may_be_applied && written.expected != slot.row.expected {
            return self.fence(id, Outcome::Unknown(&error.to_string()));
        }

        let waited = self.now.mono.since(*slot.refused_since.get_or_insert(self.now.mono));
        let has_time = lane == Lane::Confirmations || waited < WRITE_TIMEOUT;
        if error.is_retryable() && has_time && slot.phase != Phase::Exited {
            self.batches(lane).queue.push_back(id.clone());
        } else {
            self.advance(id, Outcome::NotApplied(&error.to_string()));
        }
    }

    /// Concludes the first operation, and queues the next one.
    fn advance(&mut self, id: &ChildId, outcome: Outcome<'_>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let Some(operation) = slot.operations.pop_front() else { return };
        slot.refused_since = None;

        if let Some((lane, _)) = next_operation(slot) {
            self.batches(lane).queue.push_back(id.clone());
        } else {
            // Most entities are idle, and would keep this buffer for nothing.
            slot.operations.shrink_to_fit();
        }
        self.conclude(id, &operation, outcome);
        self.remove_if_finished(id);
    }

    /// Ends a run whose tag is outdated or unknown. Only its first operation has been sent.
    fn fence(&mut self, id: &ChildId, mut outcome: Outcome<'_>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.is_fenced = true;
        let operations = mem::take(&mut slot.operations);

        self.stop(id, StopReason::Superseded, Shutdown::default());
        for operation in &operations {
            self.conclude(id, operation, outcome);
            outcome = Outcome::NotApplied(REPLACED);
        }
        self.remove_if_finished(id);
    }

    /// Passes the outcome of an operation to the run or the shard that waits for it.
    fn conclude(&mut self, id: &ChildId, operation: &Operation, outcome: Outcome<'_>) {
        let Some(run) = self.slots.get(id).map(|it| it.run) else { return };
        let refusal = match outcome {
            Outcome::Applied => None,
            Outcome::NotApplied(reason) | Outcome::Unknown(reason) => Some(reason.to_owned()),
        };

        let number = match *operation {
            Operation::Checkpoint { number, alarm: Some(_), .. } => {
                self.on_alarm_written(id, 0, refusal.clone());
                number
            }
            Operation::Checkpoint { number, .. } | Operation::Confirm(Some(number)) => number,
            Operation::Alarm { number, .. } => return self.on_alarm_written(id, number, refusal),
            Operation::Hold(_) => return self.release_straggler(id),
            Operation::Strike { ref inherited, .. } => {
                return self.on_struck(id, inherited.clone(), refusal);
            }
            Operation::Confirm(None)
            | Operation::SetFailures(..)
            | Operation::SetOutbox(_)
            | Operation::Defer(_)
            | Operation::ConfirmPause
            | Operation::SetRequestStrikes(_)
            | Operation::Acquit
            | Operation::Quarantine
            | Operation::Delete => return,
        };

        let child = id.clone();
        self.emit(Effect::Run(if let Outcome::Unknown(reason) = outcome {
            Output::CheckpointUnknown { child, run, number, reason: reason.to_owned() }
        } else {
            Output::Checkpointed { child, run, number, refusal }
        }));
    }
}
