//! Changes a row with one compare-and-set.
//!
//! The new tag fences any run. Each edit also makes the row due, so that the host of its shard notices within a second.

use bytes::Bytes;
use pogo_core::{
    id::ChildId,
    membership::{
        MembershipError,
        rows::{LoadedRow, RowChange, RowCommit, RowRequest, RowResponse},
    },
    mutant::is_mutated,
    time::WallTime,
};

use super::{
    checkpoint::{outbox_of, workload_of},
    forks::ForkRow,
};
use crate::{
    calls::homes::ShardRoute,
    handle::access::{Access, AccessError, rows::mismatch, unavailable},
    host::{row::Row, trials::lift_quarantine},
};

/// How often an edit is planned again if the entity writes between the read and the write.
const ATTEMPTS: usize = 50;

/// A row as an edit has found it.
pub(crate) struct Draft {
    pub(crate) row: Row,
    /// `None` if the row is missing, or has no checkpoint.
    pub(crate) checkpoint: Option<Bytes>,
    pub(crate) now: WallTime,
    /// The new value. An empty one deletes the checkpoint.
    value: Option<Bytes>,
    /// Whether the row gets a new tag even if nothing else changes.
    ends_run: bool,
}

impl Draft {
    fn of(loaded: LoadedRow, now: WallTime) -> Self {
        let row = Row::of(&loaded);
        let checkpoint =
            loaded.contents.map(|contents| contents.value).filter(|value| !value.is_empty());
        Self { row, checkpoint, now, value: None, ends_run: false }
    }

    /// Returns whether the entity exists. One whose first write is fatal has only its quarantine.
    pub(crate) const fn exists(&self) -> bool {
        self.checkpoint.is_some() || self.row.notes.quarantined_until.is_some()
    }

    /// Lets the entity run at once. Its run then stores the alarm that its checkpoint needs.
    pub(crate) fn wake(&mut self) {
        self.row.notes.outbox.retry = None;
        if self.checkpoint.is_some() || self.value.is_some() {
            let alarm = &mut self.row.notes.alarm;
            *alarm = Some(alarm.map_or(self.now, |at| at.min(self.now)));
        }
    }

    /// Ends a run, backoff or quarantine, and lets the entity run at once.
    pub(crate) fn retry(&mut self) {
        self.ends_run = true;
        self.row.notes.failures = 0;
        self.row.notes.error = None;
        lift_quarantine(&mut self.row);
        self.wake();
    }

    pub(crate) fn replace(&mut self, checkpoint: Bytes) {
        self.row.notes.workload = workload_of(&checkpoint);
        self.row.notes.outbox = outbox_of(&checkpoint);
        self.value = Some(checkpoint);
        self.retry();
    }

    /// Erases all data. Unlike a tombstone, the empty row is due, so its host stops the run and then deletes the row.
    pub(crate) fn erase(&mut self) {
        self.row.clear();
        self.value = Some(Bytes::new());
    }
}

/// Why an edit has not succeeded.
pub(crate) enum EditError {
    /// The edit has refused the row, for this reason.
    Refused(String),
    NotApplied(AccessError),
    Unknown(MembershipError),
}

impl From<AccessError> for EditError {
    fn from(error: AccessError) -> Self {
        Self::NotApplied(error)
    }
}

/// Applies `edit` to a row, and returns its result. The row is written only if `edit` has changed it.
///
/// If there is a `fork`, the same transaction retains the checkpoint in it.
pub(crate) async fn edit_row<T>(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
    fork: Option<&ForkRow>,
    edit: impl Fn(&mut Draft) -> Result<T, String>,
) -> Result<T, EditError> {
    let ids: Vec<_> = [id].into_iter().chain(fork.map(ForkRow::id)).cloned().collect();

    for attempt in 0..ATTEMPTS {
        // The first read disturbs no run, so a refused edit has no effect.
        let seizes = attempt > 0 && !is_mutated("edit does not seize its row");
        let load = || {
            let ids = ids.clone();
            member.load_rows(if seizes {
                RowRequest::Seize(ids, member.new_tag())
            } else {
                RowRequest::Load { ids, confirm: true }
            })
        };
        let mut rows = member.retrying(load).await?.into_iter();
        let loaded = rows.next().ok_or_else(mismatch)?;
        if loaded.is_closed {
            let reason = "a restore of its kind has not finished, or the store has lost data; see `pogo status`";
            return Err(EditError::NotApplied(unavailable(reason).into()));
        }

        let mut draft = Draft::of(loaded, member.clock().now().wall);
        let found = draft.row.clone();
        let result = edit(&mut draft).map_err(EditError::Refused)?;
        if !draft.ends_run && draft.value.is_none() && draft.row.has_same_notes(&found) {
            return Ok(result);
        }

        let mut batch = Vec::new();
        if let Some((fork, checkpoint)) = fork.zip(draft.checkpoint.clone()) {
            let slot = rows.next().ok_or_else(mismatch)?;
            batch.push(fork.commit(slot.expected, member.new_tag(), found.expected, checkpoint));
        }
        batch.push(commit_of(member, id, shard, draft));

        if commit_once(member, batch).await?.last() == Some(&true) {
            return Ok(result);
        }
    }
    Err(EditError::NotApplied(unavailable("the entity keeps writing; try again").into()))
}

fn commit_of(member: &Access, id: &ChildId, shard: &ShardRoute, draft: Draft) -> RowCommit {
    let Draft { row, now, value, .. } = draft;
    let expected = row.expected;
    let is_erased = value.as_ref().is_some_and(Bytes::is_empty);

    let (mut change, _) = row.write(member.new_tag(), value, now);
    if is_erased && let RowChange::Write { status, .. } = &mut change {
        status.due = Some(now);
    }

    let kind = shard.kind.clone();
    RowCommit { id: id.clone(), kind, shard: shard.index, expected, change, hold: None }
}

/// Sends a batch, and returns whether each commit was applied. It is repeated only while it has certainly had no effect.
pub(crate) async fn commit_once(
    member: &Access,
    batch: Vec<RowCommit>,
) -> Result<Vec<bool>, EditError> {
    let commit = || async {
        match member.ask_rows(RowRequest::Commit(batch.clone())).await {
            Err(AccessError::Backend(
                error @ (MembershipError::Ambiguous { .. } | MembershipError::SessionEnded),
            )) => Ok(Err(error)),
            result => result.map(Ok),
        }
    };

    let response = member.retrying(commit).await?.map_err(EditError::Unknown)?;
    let RowResponse::Committed(applied) = response else { return Err(mismatch().into()) };
    Ok(applied)
}
