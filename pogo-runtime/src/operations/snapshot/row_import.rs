//! Writes the rows of a restore, one batch at a time (R49).

use pogo_core::{
    entity_format::{Outbox, without_start_markers},
    membership::rows::{Expected, LoadedRow, RowCommit, RowRequest, RowResponse},
    node::features::snapshot::{NewState, SavedRow},
    shard,
};

use super::{
    SnapshotError, batches,
    restore::{RestoreOptions, RestoreReport},
    row_targets::RowTargets,
    source::Source,
    state::ChildStateError,
};
use crate::{
    handle::{
        access::{
            Access, AccessError,
            rows::{PAGE_ROWS, mismatch},
            unavailable,
        },
        rows::checkpoint::{outbox_of, workload_of},
    },
    host::{
        Workload,
        row::{Notes, Pause, Row},
    },
    operations::rows::states::replace_row,
};

/// How often a row is read again if it changes between the read and the write.
const ATTEMPTS: usize = 4;

/// The part of a restore that writes rows.
pub(super) struct Import<'a> {
    pub(super) member: &'a Access,
    pub(super) targets: &'a RowTargets,
    pub(super) options: RestoreOptions,
    pub(super) report: &'a mut RestoreReport,
}

impl Import<'_> {
    pub(super) async fn run(
        mut self,
        source: &Source,
        mut progress: impl FnMut(&RestoreReport),
    ) -> Result<(), SnapshotError> {
        let targets = self.targets;
        if targets.are_restored {
            self.report.unchanged += targets.count;
            return Ok(());
        }

        for chunk in targets.chunks.iter().filter(|_| !targets.homes.is_empty()) {
            let rows = source.rows(chunk.clone()).await?.into_iter().map(|(row, _)| row);
            let sharded = rows.filter(|row| targets.homes.contains_key(row.kind()));
            self.restore(sharded.collect()).await?;
            progress(self.report);
        }

        for batch in batches(&targets.children, |child| child.largest_value) {
            let mut rows = Vec::new();
            for (indexed, child) in batch.iter().zip(source.children(batch.to_vec()).await?) {
                match SavedRow::of_child(&child) {
                    Some(row) => rows.push(row),
                    None if indexed.is_state_missing => self.report.skipped.push(child.id),
                    // An entity without a checkpoint has no row.
                    None => self.report.unchanged += 1,
                }
            }
            self.restore(rows).await?;
            progress(self.report);
        }
        Ok(())
    }

    async fn restore(&mut self, mut rows: Vec<SavedRow>) -> Result<(), SnapshotError> {
        if self.options.overwrite {
            for row in rows {
                self.overwrite(row).await?;
            }
            return Ok(());
        }

        for _ in 0..ATTEMPTS {
            let mut changed = Vec::new();
            while !rows.is_empty() {
                changed.extend(self.insert_next(&mut rows).await?);
            }
            rows = changed;
        }

        if rows.is_empty() {
            return Ok(());
        }
        Err(unavailable("the rows keep changing, or their writes keep failing").into())
    }

    /// Takes the first of `rows`, and inserts those that the store lacks. Returns those whose write may not have been applied.
    async fn insert_next(
        &mut self,
        rows: &mut Vec<SavedRow>,
    ) -> Result<Vec<SavedRow>, SnapshotError> {
        let member = self.member;
        let ids: Vec<_> = rows.iter().take(PAGE_ROWS as usize).map(|row| row.id.clone()).collect();
        let load = || member.load_rows(RowRequest::Load { ids: ids.clone(), confirm: false });

        // A dry run has not created the homes.
        let has_tables = !self.options.dry_run || !member.stored_homes().await?.is_empty();
        if !has_tables {
            rows.drain(..).for_each(|row| self.count_restored(row));
            return Ok(Vec::new());
        }

        let found = member.retrying(load).await?;
        let mut absent = Vec::new();
        let mut batch = Vec::new();
        for (row, found) in rows.drain(..found.len()).zip(found) {
            if self.needs_insert(&row, &found)? {
                batch.extend(self.insertion(&row, found.expected));
                absent.push(row);
            }
        }

        let applied = if self.options.dry_run || batch.is_empty() {
            vec![true; batch.len()]
        } else {
            self.import(batch).await?
        };

        let mut again = Vec::new();
        for (row, is_applied) in
            absent.into_iter().zip(applied.into_iter().chain(std::iter::repeat(false)))
        {
            if is_applied { self.count_restored(row) } else { again.push(row) }
        }
        Ok(again)
    }

    /// Returns whether each commit is known to have been applied.
    async fn import(&self, batch: Vec<RowCommit>) -> Result<Vec<bool>, AccessError> {
        // A repetition is harmless: if the first attempt was applied, the second one finds other tags.
        let import = || self.member.ask_rows(RowRequest::Import(batch.clone()));
        let response = self.member.retrying(import).await?;
        if let RowResponse::Committed(applied) = response { Ok(applied) } else { Err(mismatch()) }
    }

    /// Counts a row that needs no write.
    fn needs_insert(&mut self, saved: &SavedRow, found: &LoadedRow) -> Result<bool, SnapshotError> {
        let RestoreOptions { dry_run, revive, .. } = self.options;
        let is_bulk = self.targets.is_bulk;
        if is_bulk
            && !dry_run
            && !found.is_closed
            && !pogo_core::mutant::is_mutated("restore closes no kind")
        {
            return Err(unavailable("another command has finished or abandoned the restore").into());
        }

        let value = found.contents.as_ref().map(|contents| &contents.value);
        let checkpoint = value.filter(|value| !value.is_empty()).map(without_start_markers);
        match checkpoint {
            Some(checkpoint) if checkpoint == saved.checkpoint => self.report.unchanged += 1,
            Some(_) => {
                // A write has created the entity just before its kind was closed.
                self.report.recreated.extend(is_bulk.then(|| saved.id.clone()));
                self.report.skipped.push(saved.id.clone());
            }
            // The entity has been deleted within the last minutes.
            None if matches!(found.expected, Expected::Tag(_)) && !is_bulk && !revive => {
                self.report.skipped.push(saved.id.clone());
            }
            None => return Ok(true),
        }
        Ok(false)
    }

    fn insertion(&self, saved: &SavedRow, expected: Expected) -> Option<RowCommit> {
        let (kind, name) = saved.id.as_str().split_once('/')?;
        let home = self.targets.homes.get(kind)?;

        let notes = Notes {
            alarm: saved.alarm,
            workload: workload_of(&saved.checkpoint),
            outbox: outbox_of(&saved.checkpoint),
            pause: (saved.is_paused || self.pauses(saved)).then_some(Pause::Confirmed),
            ..Notes::default()
        };
        let now = self.member.clock().now().wall;
        let value = Some(saved.checkpoint.clone());
        let (change, _) = Row::new(expected, notes).write(self.member.new_tag(), value, now);

        let shard = shard::index_of(name, home.shards);
        Some(RowCommit {
            id: saved.id.clone(),
            kind: home.kind.clone(),
            shard,
            expected,
            change,
            hold: None,
        })
    }

    /// Returns whether the option `paused` applies to an entity.
    fn pauses(&self, saved: &SavedRow) -> bool {
        self.options.paused
            && !saved.is_paused
            && workload_of(&saved.checkpoint) == Workload::Outbox
    }

    fn count_restored(&mut self, row: SavedRow) {
        self.report.restored += 1;
        self.report.pending_effects += Outbox::of(&row.checkpoint).effects();

        if self.pauses(&row) {
            self.report.paused.push(row.id.clone());
        }
        // A list of all rows would take memory for each.
        if self.options.dry_run && !self.targets.is_bulk {
            self.report.would_restore.push(row.id);
        }
    }

    async fn overwrite(
        &mut self,
        SavedRow { id, checkpoint, .. }: SavedRow,
    ) -> Result<(), SnapshotError> {
        let not_overwritten = |reason| SnapshotError::NotOverwritten { id: id.clone(), reason };
        let shard = self.member.homes().shard_of(&id);
        let shard =
            shard.ok_or_else(|| not_overwritten(format!("no member runs the kind of {id:?}")))?;

        let is_dry_run = self.options.dry_run;
        match replace_row(self.member, &id, &shard, NewState::Stored(checkpoint), is_dry_run).await
        {
            Ok(_) => {}
            Err(ChildStateError::Stopped(stopped)) => return Err(stopped.into()),
            Err(error) => return Err(not_overwritten(error.to_string())),
        }

        self.report.restored += 1;
        self.report.would_restore.extend(is_dry_run.then_some(id));
        Ok(())
    }
}
