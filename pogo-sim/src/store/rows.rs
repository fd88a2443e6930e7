//! The rows of sharded entities. They require a store that loses no data, so wipes and restores do not affect them.

use pogo_core::{
    id::MemberId,
    membership::{
        Answer, MembershipError,
        rows::{RowChange, RowRequest},
    },
    time::{Now, Timestamp, WallTime},
};

use super::{SessionId, StoreModel};

impl StoreModel {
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
    let (RowRequest::Commit(batch) | RowRequest::Import(batch)) = request else { return false };
    batch.iter().any(|it| it.change != RowChange::Confirm)
}
