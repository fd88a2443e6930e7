//! Collects the rows of a dump in chunks, with a constant amount of memory.

use std::{
    collections::{BTreeMap, VecDeque},
    io, mem,
};

use bytes::Bytes;
use pogo_backend::store::encode;
use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{Contents, Home, RowHead},
    node::features::snapshot::{SavedHome, SavedRow},
    record::Record,
    shard,
    time::WallTime,
};

use super::spool::{Slot, Spool};
use crate::host::{Workload, row::Notes};

/// Chunks stay in memory up to this total size.
const SPOOL_ABOVE: usize = 1 << 20;

pub(super) struct DumpedRows {
    spool: Spool,
    saved_at: WallTime,
    /// The number of rows of each sharded kind.
    counts: BTreeMap<Kind, usize>,
    chunks: VecDeque<Slot<Bytes>>,
    /// The rows after the last chunk.
    open: Vec<u8>,
}

impl DumpedRows {
    /// Unless `may_spool` is set, all rows stay in memory.
    pub(super) const fn new(saved_at: WallTime, may_spool: bool) -> Self {
        let spool = Spool::above(if may_spool { SPOOL_ABOVE } else { usize::MAX });
        Self { spool, saved_at, counts: BTreeMap::new(), chunks: VecDeque::new(), open: Vec::new() }
    }

    pub(super) async fn add(
        &mut self,
        homes: Vec<Home>,
        rows: Vec<(RowHead, Contents)>,
    ) -> io::Result<()> {
        self.counts.extend(homes.into_iter().map(|home| (home.kind, 0)));

        for (head, Contents { value, notes }) in rows {
            let notes = Notes::read(head.status, &notes);
            // A child has no due time apart from its alarm.
            let alarm = match notes.workload {
                Workload::None => notes.alarm,
                Workload::Outbox | Workload::Cleanup => Some(self.saved_at),
            };
            let row = SavedRow {
                id: head.id,
                checkpoint: value,
                alarm,
                is_paused: notes.pause.is_some(),
            };

            // The id of a fork names no kind.
            let Some(count) =
                self.counts.get_mut(row.kind()).filter(|_| !row.checkpoint.is_empty())
            else {
                continue;
            };
            *count += 1;
            self.open.extend(encode(&row));

            if self.open.len() >= SavedRow::CHUNK_BYTES {
                self.close_chunk().await?;
            }
        }
        Ok(())
    }

    pub(super) async fn close_chunk(&mut self) -> io::Result<()> {
        let chunk = Bytes::from(mem::take(&mut self.open));
        if !chunk.is_empty() {
            let bytes = chunk.len();
            self.chunks.extend(self.spool.store(vec![chunk], bytes).await?);
        }
        Ok(())
    }

    /// Returns whether the dump has all of `homes`. A kind can become sharded during a dump of records alone.
    pub(super) fn covers(&self, homes: &[Home]) -> bool {
        homes.is_empty() || !self.counts.is_empty()
    }

    /// Returns the kinds that have rows. Removes the shards from `specs`, because the members of any cluster create their own.
    pub(super) fn take_homes(&self, specs: &mut BTreeMap<ChildId, Record>) -> Vec<SavedHome> {
        let mut homes = Vec::new();
        for (kind, &rows) in self.counts.iter().filter(|(_, rows)| **rows > 0) {
            let shard =
                shard::shard_id(kind.as_str(), 0).ok().and_then(|id| specs.get(&id)).cloned();
            homes.push(SavedHome { kind: kind.clone(), rows, saved_at: self.saved_at, shard });
        }

        specs.retain(|id, _| {
            shard::served_by(id).is_none_or(|kind| !self.counts.contains_key(kind))
        });
        homes
    }

    /// Returns the number of chunks that have not been taken.
    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// Takes the next chunk. It is cancel safe.
    pub(super) async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let chunk = self.spool.load(vec![self.chunks.front().cloned()]).await?.pop().flatten();
        self.chunks.pop_front();
        Ok(chunk)
    }
}
