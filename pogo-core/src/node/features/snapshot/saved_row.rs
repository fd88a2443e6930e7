//! A sharded entity in a snapshot, and its conversion to and from a child. That is how a kind changes its home.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{SavedChild, SnapshotFormatError, live_spec};
use crate::{
    history::{self, Entry, Life, SpecPosition},
    id::{BootId, ChildId, Kind, StateSequence},
    node::wire::{Encoding, SpecRecord, Suspension},
    record::{Record, Stage, Stamp, Version},
    spec::{Args, ChildSpec},
    time::WallTime,
};

/// A sharded kind in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedHome {
    /// The kind.
    pub kind: Kind,
    /// The number of its rows in the snapshot.
    pub rows: usize,
    /// The time of the save. It dates the records of an entity that is restored as a child.
    pub saved_at: WallTime,
    /// The spec record of one shard, which has the kind's placement.
    pub shard: Option<Record>,
}

impl SavedHome {
    /// Returns the spec that an entity of this kind would have as a child.
    pub fn spec_of(&self, id: ChildId) -> ChildSpec {
        let mut spec =
            ChildSpec::of_kind(id, self.kind.clone(), Args::from_value(&serde_json::Value::Null));
        if let Some(shard) = self.shard.as_ref().and_then(live_spec) {
            spec.placement = shard.placement.clone();
            spec.shutdown = shard.shutdown;
        }
        spec
    }
}

/// One sharded entity. A snapshot lacks its failures, quarantine and forks, as it does those of a child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRow {
    /// The entity's id.
    pub id: ChildId,
    /// The stored checkpoint.
    pub checkpoint: Bytes,
    /// When the entity must run without a request.
    pub alarm: Option<WallTime>,
    /// Whether the entity is paused.
    pub is_paused: bool,
}

impl SavedRow {
    /// A chunk ends with the row with which it reaches this size. That is part of the file format.
    pub const CHUNK_BYTES: usize = 128 << 10;

    /// Decodes a chunk. Each row comes with its position in it.
    ///
    /// # Errors
    /// Fails if the chunk is damaged.
    pub fn split(chunk: &[u8]) -> Result<Vec<(Self, Range<usize>)>, SnapshotFormatError> {
        let mut rows = Vec::new();
        let mut rest = chunk;

        while !rest.is_empty() {
            // A decoded row takes many times its encoded size, so their number needs a bound.
            let start = chunk.len() - rest.len();
            if start >= Self::CHUNK_BYTES {
                return Err(SnapshotFormatError::Damaged);
            }

            let (row, after) =
                postcard::take_from_bytes(rest).or(Err(SnapshotFormatError::Damaged))?;
            rest = after;
            rows.push((row, start..chunk.len() - rest.len()));
        }
        Ok(rows)
    }

    /// Returns the name of the entity's kind.
    pub fn kind(&self) -> &str {
        self.id.as_str().split_once('/').map_or("", |(kind, _)| kind)
    }

    /// Returns `None` if the child has ended or has no checkpoint.
    pub fn of_child(child: &SavedChild) -> Option<Self> {
        let entry = Entry::read(child.state.as_ref()?)?;
        Some(Self {
            id: child.id.clone(),
            checkpoint: entry.state()?,
            alarm: entry.alarm.and_then(|it| it.at),
            is_paused: child.is_paused_or_ended(),
        })
    }

    /// Returns the entity as an idle or paused child. The records depend only on the arguments, so a restore can be repeated.
    pub fn to_child(&self, spec: ChildSpec, saved_at: WallTime) -> Option<SavedChild> {
        let mut value = SpecRecord::of_a_new_child(Arc::new(spec));
        value.activation.is_on_demand = true;
        value.activation.state = Some(StateSequence::new(1));
        value.activation.suspension =
            Some(if self.is_paused { Suspension::Paused } else { Suspension::Idle });

        let value = value.write(Encoding::Short).ok()?;
        let version = Version::of(saved_at.as_millis(), BootId::from_random(0), Some(&value));
        let spec = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) };
        self.with_spec(spec)
    }

    /// Returns the child whose `spec` record [`to_child`](Self::to_child) has built earlier.
    pub fn with_spec(&self, spec: Record) -> Option<SavedChild> {
        let kind = live_spec(&spec)?.kind.clone();
        let life = Life { after: None, at: SpecPosition::of(spec.stamp.version) };

        let changed = spec.stamp.version.hlc;
        let alarm = history::Alarm { at: self.alarm, changed };
        let state = history::first_checkpoint(kind, life, self.checkpoint.clone(), alarm)?;
        Some(SavedChild { id: self.id.clone(), spec, state: Some(state) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_ends_with_the_row_that_fills_it() {
        const TINY_ROW: &[u8] = b"\x01z\0\0\0";
        let most = SavedRow::CHUNK_BYTES.div_ceil(TINY_ROW.len());

        assert_eq!(SavedRow::split(&TINY_ROW.repeat(most)).unwrap().len(), most);
        assert_eq!(SavedRow::split(&TINY_ROW.repeat(most + 1)), Err(SnapshotFormatError::Damaged));
    }
}
