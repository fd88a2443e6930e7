//! The rows of one scope, as a pure data structure.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
    ops::Bound,
};

use bytes::Bytes;

use super::SessionId;
use crate::{
    id::{ChildId, Kind},
    membership::rows::{
        Contents, DueQuery, EPOCH_LENGTH, Expected, Home, LoadedRow, PageQuery, RESPONSE_BYTES,
        RowChange, RowCommit, RowEpoch, RowHead, RowStatus, Tag,
    },
    time::{Timestamp, WallTime},
};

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
                status: row.map(|it| it.status).unwrap_or_default(),
                contents: row.and_then(|it| it.contents.clone()),
                held_for: hold.map(|(_, until)| until.since(now)),
            }
        });
        fill_response(rows, |it| it.contents.as_ref().map_or(0, Contents::size))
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
