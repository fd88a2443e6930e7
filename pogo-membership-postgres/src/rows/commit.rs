//! Commits a batch of rows.

use pogo_core::{
    membership::rows::{Expected, RowChange, RowCommit, RowResponse, RowStatus, Tag},
    store::log_store::StoreError,
};

use super::Session;
use crate::values::{Argument, bigint, column, millis};

/// One commit, as `commit_rows_v2` expects it.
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

impl Session<'_> {
    pub(super) async fn commit(
        &self,
        batch: &[RowCommit],
        is_import: bool,
    ) -> Result<RowResponse, StoreError> {
        let mut items: Vec<_> = batch.iter().enumerate().map(Item::new).collect();
        items.sort_by_key(|it| &it.commit.id);

        let arguments: &[&dyn Argument] = &[
            &column(&items, |it| it.commit.id.as_str()),
            &column(&items, |it| it.commit.kind.as_str()),
            &column(&items, |it| i64::from(it.commit.shard)),
            &column(&items, |it| Some(it.expected?.0.cast_signed())),
            &column(&items, |it| it.epoch),
            &column(&items, |it| Some(it.tag?.0.cast_signed())),
            &column(&items, |it| Some(bigint(it.status.due?.as_millis()))),
            &column(&items, |it| i64::from(it.status.flags)),
            &column(&items, |it| i64::from(it.status.strikes)),
            &column(&items, |it| it.value),
            &column(&items, |it| it.notes),
            &column(&items, |it| it.commit.hold.map(millis)),
            &is_import,
        ];

        // Gates take no row lock, so they need not queue behind a write that waits for one.
        let only_reads =
            batch.iter().all(|it| it.change == RowChange::Confirm && it.hold.is_none());
        let lanes = &self.connection.rows;
        let lane = if only_reads { &lanes.loads } else { &lanes.commits };
        let reply = self.call(lane, "commit_rows_v2", arguments).await?;

        let applied: Vec<bool> = reply.get("applied")?;
        let mut outcomes: Vec<_> = items.iter().map(|it| it.position).zip(applied).collect();
        outcomes.sort_unstable();
        Ok(RowResponse::Committed(column(&outcomes, |&(_, is_applied)| is_applied)))
    }
}
