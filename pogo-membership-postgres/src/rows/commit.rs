//! Commits a batch of rows.

use pogo_backend::store::{
    BatchSize,
    log_store::{ErrorKind, StoreError},
};
use pogo_core::membership::rows::{
    CommitOutcome, Expected, RowChange, RowCommit, RowResponse, RowStatus, Tag,
};

use super::{RowLane, Session};
use crate::values::{Argument, bigint, column, millis};

/// One commit, as the procedures expect it.
struct Item<'a> {
    /// The position in the caller's batch.
    position: usize,
    commit: &'a RowCommit,
    expected: Option<Tag>,
    epoch: Option<i64>,
    tag: Option<Tag>,
    status: RowStatus,
    value: Option<&'a [u8]>,
    notes: Option<&'a [u8]>,
}

impl<'a> Item<'a> {
    fn new((position, commit): (usize, &'a RowCommit)) -> Self {
        let (expected, epoch) = match commit.expected {
            Expected::Tag(tag) => (Some(tag), None),
            Expected::Missing(epoch) => (None, Some(bigint(epoch.0))),
        };
        let status = RowStatus::default();
        let gate =
            Self { position, commit, expected, epoch, tag: None, status, value: None, notes: None };

        match &commit.change {
            RowChange::Confirm => gate,
            RowChange::Write { tag, status, value, notes } => Self {
                tag: Some(*tag),
                status: *status,
                value: value.as_deref(),
                notes: Some(notes),
                ..gate
            },
            RowChange::Delete(tag) => Self { tag: Some(*tag), value: Some(&[]), ..gate },
        }
    }
}

/// The request to which a batch belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Commit,
    TryCommit,
    Import,
}

impl Session<'_> {
    pub(super) async fn commit(&self, batch: &[RowCommit]) -> Result<RowResponse, StoreError> {
        let outcomes = self.send(&self.connection.rows.bulk, batch, Mode::Commit).await?;
        Ok(committed(&outcomes))
    }

    pub(super) async fn try_commit(
        &self,
        batch: &[RowCommit],
        is_bulk: bool,
    ) -> Result<RowResponse, StoreError> {
        // Gates take no row lock, so they need not queue behind writes.
        let is_gate =
            |commit: &RowCommit| commit.change == RowChange::Confirm && commit.hold.is_none();
        let lanes = &self.connection.rows;
        let lane = if batch.iter().all(is_gate) {
            &lanes.loads
        } else if is_bulk {
            &lanes.bulk
        } else {
            &lanes.commits
        };

        self.send(lane, batch, Mode::TryCommit).await.map(RowResponse::Tried)
    }

    /// Sends the rows in parts, so that a repetition after a timeout can succeed.
    pub(super) async fn import(&self, mut batch: &[RowCommit]) -> Result<RowResponse, StoreError> {
        let limit = &self.limits.imports;
        let bytes = |commit: &RowCommit| commit.change.size();
        let mut outcomes = Vec::with_capacity(batch.len());

        while !batch.is_empty() {
            let (part, rest) = batch.split_at(limit.get().fitting(batch.iter().map(bytes)));
            let request = self.send(&self.connection.rows.bulk, part, Mode::Import);

            match limit.measure(BatchSize::of(part.iter().map(bytes)), request).await {
                Ok(results) => outcomes.extend(results),
                Err(failure) if outcomes.is_empty() || failure.kind == ErrorKind::Gone => {
                    return Err(failure);
                }
                // Any other error would claim that nothing has changed.
                Err(failure) => return Err(StoreError { kind: ErrorKind::Broken, ..failure }),
            }
            batch = rest;
        }
        Ok(committed(&outcomes))
    }

    async fn send(
        &self,
        lane: &RowLane,
        batch: &[RowCommit],
        mode: Mode,
    ) -> Result<Vec<CommitOutcome>, StoreError> {
        let mut items: Vec<_> = batch.iter().enumerate().map(Item::new).collect();
        items.sort_by_key(|item| &item.commit.id);

        let arguments: &[&dyn Argument] = &[
            &column(&items, |item| item.commit.id.as_str()),
            &column(&items, |item| item.commit.kind.as_str()),
            &column(&items, |item| i64::from(item.commit.shard)),
            &column(&items, |item| Some(item.expected?.0.cast_signed())),
            &column(&items, |item| item.epoch),
            &column(&items, |item| Some(item.tag?.0.cast_signed())),
            &column(&items, |item| Some(bigint(item.status.due?.as_millis()))),
            &column(&items, |item| i64::from(item.status.flags)),
            &column(&items, |item| i64::from(item.status.strikes)),
            &column(&items, |item| item.value),
            &column(&items, |item| item.notes),
            &column(&items, |item| item.commit.hold.map(millis)),
            &(mode == Mode::Import),
            &(mode != Mode::TryCommit),
        ];
        let reply = self.call(lane, "commit_rows_v3", arguments).await?;
        self.witnesses.note(&reply)?;

        let applied: Vec<Option<bool>> = reply.get("applied")?;
        let mut outcomes: Vec<_> = items.iter().map(|item| item.position).zip(applied).collect();
        outcomes.sort_unstable();
        Ok(column(&outcomes, |(_, applied)| {
            applied.map_or(CommitOutcome::Locked, CommitOutcome::from)
        }))
    }
}

fn committed(outcomes: &[CommitOutcome]) -> RowResponse {
    RowResponse::Committed(column(outcomes, |outcome| *outcome == CommitOutcome::Applied))
}
