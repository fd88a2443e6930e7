//! The rows of sharded entities. Only the faults in this module affect them.

use std::collections::BTreeMap;

use pogo_backend::store::row_loss::UnrecordedLoss;
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        Answer, MembershipError,
        rows::{Loss, RowChange, RowRequest},
    },
    time::{Now, Timestamp, WallTime},
};
use pogo_membership_memory::RowTable;

use super::{NAME, SessionId, StoreModel, Strength};

/// The state of the faults that lose rows.
#[derive(Debug, Clone, Default)]
pub(super) struct RowLosses {
    /// The rows at the last backup.
    pub(super) backup: RowTable,
    /// The latest store generation that has lost rows.
    generation: Option<u64>,
    unrecorded: BTreeMap<BootId, UnrecordedLoss>,
}

impl StoreModel {
    /// Restarts the server without records and rows.
    pub(crate) fn wipe_with_rows(&mut self, now: Timestamp) {
        self.row_losses.generation = Some(self.server.generation);
        self.rows = RowTable::default();
        self.wipe(now);
    }

    /// Restarts the server from the last backup of its records and rows. Returns `false` if there is none.
    pub(crate) fn restore_with_rows(&mut self, now: Timestamp) -> bool {
        let generation = self.server.generation;
        if !self.restore(now) {
            return false;
        }

        self.row_losses.generation = Some(generation);
        self.rows.clone_from(&self.row_losses.backup);
        true
    }

    /// Lets a joining process detect a loss of rows since its last session. On a best-effort store, the operator accepts it.
    pub(super) fn detect_lost_rows(&mut self, boot: BootId) {
        let Some(known) = self.processes.get(&boot).and_then(|process| process.known.wrote) else {
            return;
        };

        if Some(known.generation) <= self.row_losses.generation {
            let is_accepted = self.config.strength == Strength::BestEffort;
            let loss = Loss { generation: known.generation, is_accepted };
            self.row_losses.unrecorded.entry(boot).or_default().detect(loss);
        }
    }

    pub(super) fn apply_to_rows(
        &mut self,
        at: Timestamp,
        session: SessionId,
        member: &MemberId,
        request: &RowRequest,
    ) -> Answer {
        if !self.server.is_open(member, session) {
            return Answer::Failed(MembershipError::SessionEnded);
        }

        let unrecorded = self.row_losses.unrecorded.get_mut(&member.boot);
        if let Some(response) = unrecorded.and_then(|loss| loss.intercept(NAME, request)) {
            return response.map_or_else(Answer::Failed, Answer::Rows);
        }

        // The model has no wall clock, and members use their own.
        let now = Now { mono: at, wall: WallTime::default() };
        let is_open = |other| self.server.leases.contains_key(&SessionId(other));
        let records = || self.server.records().collect();
        Answer::Rows(self.rows.execute(now, session.0, request, is_open, records))
    }

    /// Adds the rows to a dump. Returns any other answer unchanged.
    pub(super) fn with_rows(&self, answer: Answer) -> Answer {
        if let Answer::Dump(page) = answer {
            Answer::Dump(self.rows.complete_dump(page))
        } else {
            answer
        }
    }
}

pub(super) fn needs_space(request: &RowRequest) -> bool {
    let (RowRequest::Commit(batch)
    | RowRequest::TryCommit { batch, .. }
    | RowRequest::Import(batch)) = request
    else {
        return false;
    };
    batch.iter().any(|it| it.change != RowChange::Confirm)
}
