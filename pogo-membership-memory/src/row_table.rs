//! The rows of one scope, as a pure data structure.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
    ops::Bound,
};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::{
        DumpPage,
        rows::{
            COUNT_LIMIT, Census, Contents, DueQuery, EPOCH_LENGTH, Expected, Home, LoadedRow,
            PageQuery, RESPONSE_BYTES, RowChange, RowCommit, RowEpoch, RowHead, RowStatus, Tag,
        },
    },
    time::{Timestamp, WallTime},
};

use super::SessionId;

#[derive(Debug, Clone)]
struct Row {
    kind: Kind,
    shard: u16,
    tag: Tag,
    status: RowStatus,
    /// `None` in a tombstone.
    contents: Option<Contents>,
    hold: Option<(SessionId, Timestamp)>,
}

impl Row {
    fn head(&self, id: &ChildId) -> RowHead {
        RowHead { id: id.clone(), tag: self.tag, status: self.status }
    }
}

/// The rows of one scope. The simulated store uses this too.
#[derive(Debug, Clone, Default)]
pub struct RowTable {
    homes: BTreeMap<Kind, NonZeroU16>,
    pub(super) closed: Vec<Kind>,
    rows: BTreeMap<ChildId, Row>,
    due: BTreeMap<Kind, BTreeSet<(WallTime, ChildId)>>,
    tombstones: BTreeMap<ChildId, RowEpoch>,
    epoch: RowEpoch,
    epoch_began: Timestamp,
    /// The latest epoch of a purged tombstone.
    horizon: Option<RowEpoch>,
}

impl RowTable {
    /// Returns the stored homes and the possible wishes. Stores the wishes only if all are possible.
    pub(super) fn add_homes(
        &mut self,
        wishes: &[Home],
        has_children: impl Fn(&Kind) -> bool,
    ) -> Vec<Home> {
        let mut homes = self.homes.clone();
        for wish in wishes.iter().filter(|it| !has_children(&it.kind)) {
            homes.entry(wish.kind.clone()).or_insert(wish.shards);
        }

        if wishes.iter().all(|it| homes.contains_key(&it.kind)) {
            self.homes.clone_from(&homes);
        }
        homes.into_iter().map(|(kind, shards)| Home { kind, shards }).collect()
    }

    /// Loads rows. A hold is reported only if `is_peer` accepts its session.
    pub(super) fn load(
        &self,
        now: Timestamp,
        ids: &[ChildId],
        is_peer: impl Fn(SessionId) -> bool,
    ) -> Vec<LoadedRow> {
        let rows = ids.iter().map(|id| {
            let row = self.rows.get(id);
            let hold = row.and_then(|it| it.hold).filter(|&(by, until)| until > now && is_peer(by));
            LoadedRow {
                expected: row.map_or(Expected::Missing(self.epoch), |it| Expected::Tag(it.tag)),
                status: row.map_or_default(|it| it.status),
                contents: row.and_then(|it| it.contents.clone()),
                held_for: hold.map(|(_, until)| until.since(now)),
                is_closed: self.closed.iter().any(|kind| belongs_to(id, kind)),
            }
        });
        fill_response(rows, |it| it.contents.as_ref().map_or(0, Contents::size))
    }

    /// Replaces the tag of a row that is not a tombstone.
    pub(super) fn retag(&mut self, id: &ChildId, tag: Tag) {
        if let Some(row) = self.rows.get_mut(id).filter(|it| it.contents.is_some()) {
            row.tag = tag;
        }
    }

    /// Applies `commit` if its precondition holds, and returns whether it did.
    pub(super) fn commit(
        &mut self,
        now: Timestamp,
        session: SessionId,
        commit: &RowCommit,
    ) -> bool {
        if !self.accepts(commit) {
            return false;
        }

        match &commit.change {
            RowChange::Confirm => {}
            RowChange::Write { tag, status, value, notes } => {
                let stored = || Some(self.rows.get(&commit.id)?.contents.as_ref()?.value.clone());
                let value = value.clone().or_else(stored).unwrap_or_default();
                self.write(commit, *tag, *status, Some(Contents { value, notes: notes.clone() }));
                self.tombstones.remove(&commit.id);
            }
            RowChange::Delete(tag) => {
                self.write(commit, *tag, RowStatus::default(), None);
                self.tombstones.insert(commit.id.clone(), self.epoch);
            }
        }

        if let (Some(time), Some(row)) = (commit.hold, self.rows.get_mut(&commit.id)) {
            row.hold = Some((session, now + time));
        }
        true
    }

    fn accepts(&self, commit: &RowCommit) -> bool {
        let stored = self.rows.get(&commit.id).map(|it| it.tag);
        match commit.expected {
            Expected::Tag(tag) => stored == Some(tag),
            Expected::Missing(epoch) => {
                let may_insert =
                    Some(epoch) > self.horizon && self.homes.contains_key(&commit.kind);
                stored.is_none() && (may_insert || commit.change == RowChange::Confirm)
            }
        }
    }

    fn write(
        &mut self,
        commit: &RowCommit,
        tag: Tag,
        status: RowStatus,
        contents: Option<Contents>,
    ) {
        let row = self.rows.entry(commit.id.clone()).or_insert_with(|| Row {
            kind: commit.kind.clone(),
            shard: commit.shard,
            tag,
            status: RowStatus::default(),
            contents: None,
            hold: None,
        });

        let index = self.due.entry(row.kind.clone()).or_default();
        if let Some(due) = row.status.due {
            index.remove(&(due, commit.id.clone()));
        }
        index.extend(status.due.map(|due| (due, commit.id.clone())));

        row.tag = tag;
        row.status = status;
        row.contents = contents;
    }

    pub(super) fn due(&self, query: &DueQuery) -> Vec<RowHead> {
        let Some(index) = self.due.get(&query.kind) else { return Vec::new() };
        let start = query.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);

        index
            .range((start, Bound::Unbounded))
            .take_while(|(due, _)| *due <= query.until)
            .filter_map(|(_, id)| self.rows.get_key_value(id))
            .filter(|(_, row)| query.shards.contains(&row.shard))
            .map(|(id, row)| row.head(id))
            .take(query.limit as usize)
            .collect()
    }

    pub(super) fn page(&self, query: &PageQuery) -> Vec<(RowHead, Contents)> {
        let prefix = query.prefix.as_str();
        let after = query.after.as_ref().map(ChildId::as_str).filter(|it| *it >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);

        let rows = self
            .rows
            .range::<str, _>((start, Bound::Unbounded))
            .take_while(|(id, _)| id.as_str().starts_with(prefix))
            .filter(|(_, row)| row.kind == query.kind)
            .filter(|(_, row)| query.flags == 0 || row.status.flags & query.flags != 0)
            .filter(|(_, row)| query.shards.as_ref().is_none_or(|it| it.contains(&row.shard)))
            .filter_map(|(id, row)| {
                let Contents { value, notes } = row.contents.clone()?;
                let value = if query.with_values { value } else { Bytes::new() };
                Some((row.head(id), Contents { value, notes }))
            });
        fill_response(rows.take(query.limit as usize), |(_, contents)| contents.size())
    }

    pub(super) fn census(&self, overdue_before: WallTime) -> Vec<Census> {
        let limit = COUNT_LIMIT as usize;
        let count = |home: Home| {
            let rows = || self.rows.iter().filter(|(_, row)| row.kind == home.kind);
            let has_value =
                |row: &Row| row.contents.as_ref().is_some_and(|it| !it.value.is_empty());
            let entities = rows().filter(|(id, row)| belongs_to(id, &home.kind) && has_value(row));

            let mut flagged = BTreeMap::new();
            for (_, row) in rows().filter(|(_, row)| row.status.flags != 0).take(limit) {
                *flagged.entry(row.status.flags).or_default() += 1;
            }

            let is_late = |due: WallTime| due.as_millis() > 0 && due < overdue_before;
            let overdue = rows()
                .filter(|(_, row)| row.status.flags == 0 && row.status.due.is_some_and(is_late));

            Census {
                is_closed: self.closed.contains(&home.kind),
                rows: entities.count() as u64,
                flagged: flagged.into_iter().collect(),
                overdue: overdue.take(limit).count() as u64,
                home,
            }
        };
        self.homes().into_iter().map(count).collect()
    }

    pub(super) fn homes(&self) -> Vec<Home> {
        self.homes.iter().map(|(kind, &shards)| Home { kind: kind.clone(), shards }).collect()
    }

    /// Adds the homes and the rows to the only page of a dump.
    pub fn complete_dump(&self, mut page: DumpPage) -> DumpPage {
        let rows = self.rows.iter();
        page.rows =
            rows.filter_map(|(id, row)| Some((row.head(id), row.contents.clone()?))).collect();
        page.homes = self.homes();
        page
    }

    /// Removes all rows of `kind`, and returns their number.
    pub(super) fn erase(&mut self, kind: &Kind) -> u64 {
        let before = self.rows.len();
        self.rows.retain(|_, row| row.kind != *kind);
        self.tombstones.retain(|id, _| self.rows.contains_key(id));
        self.due.remove(kind);

        (before - self.rows.len()) as u64
    }

    pub(super) fn remove_home(&mut self, kind: &Kind) {
        if self.rows.values().all(|row| row.kind != *kind) {
            self.homes.remove(kind);
            self.closed.retain(|it| it != kind);
        }
    }

    /// Ends the epoch if its time is over, and purges the tombstones of earlier ones.
    pub(super) fn maintain(&mut self, now: Timestamp) {
        if now.since(self.epoch_began) >= EPOCH_LENGTH {
            self.purge();
            self.advance_epoch(now);
        }
    }

    pub(super) const fn advance_epoch(&mut self, now: Timestamp) {
        self.epoch.0 += 1;
        self.epoch_began = now;
    }

    /// Removes the tombstones of earlier epochs.
    pub(super) fn purge(&mut self) {
        self.tombstones.retain(|id, epoch| {
            let is_current = *epoch == self.epoch;
            if !is_current {
                self.rows.remove(id);
                self.horizon = self.horizon.max(Some(*epoch));
            }
            is_current
        });
    }
}

fn belongs_to(id: &ChildId, kind: &Kind) -> bool {
    id.as_str().split_once('/').is_some_and(|(prefix, _)| prefix == kind.as_str())
}

/// Collects rows until they have reached [`RESPONSE_BYTES`].
fn fill_response<T>(rows: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut total = 0;
    rows.take_while(|row| {
        let has_space = total < RESPONSE_BYTES;
        total += size(row);
        has_space
    })
    .collect()
}
