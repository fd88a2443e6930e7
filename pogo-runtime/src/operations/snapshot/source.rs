//! Reads the saved states and rows during a restore.
//!
//! The checkpoints of entities are returned without their start markers, so that a message that was being handled during the
//! save is delivered again.

use std::{
    io::{self, Read, Seek},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use pogo_backend::store::lock;
use pogo_core::{
    entity_format::without_start_markers,
    node::features::snapshot::{ClusterSnapshot, SavedChild, SavedRow},
};

use super::{
    SnapshotError, blocking,
    codec::{Checksum, Encoder, invalid},
    file::{IndexedChild, Location},
    spool::Slot,
};

pub(super) trait ReadSeek: Read + Seek + Send {}

impl<T: Read + Seek + Send> ReadSeek for T {}

/// The file of a snapshot, unless all of it is in memory.
pub(super) struct Source {
    file: Option<Arc<Mutex<Box<dyn ReadSeek>>>>,
    checksum: Option<Checksum>,
}

impl Source {
    pub(super) const MEMORY: Self = Self { file: None, checksum: None };

    pub(super) fn file(file: impl ReadSeek + 'static, checksum: Checksum) -> Self {
        Self { file: Some(Arc::new(Mutex::new(Box::new(file)))), checksum: Some(checksum) }
    }

    pub(super) async fn children(
        &self,
        indexed: Vec<IndexedChild>,
    ) -> Result<Vec<SavedChild>, SnapshotError> {
        self.read(move |mut file| {
            let children = indexed.iter().map(|child| child.load(&mut file));
            children.map(|child| child.map(SavedChild::without_start_markers)).collect()
        })
        .await
    }

    /// Returns the rows of a chunk, each with its location if it is in the file.
    pub(super) async fn rows(
        &self,
        chunk: Slot<Bytes>,
    ) -> Result<Vec<(SavedRow, Option<Location>)>, SnapshotError> {
        let extent = if let Slot::InFile(extent) = chunk { Some(extent) } else { None };

        self.read(move |mut file| {
            let bytes = chunk.read(&mut file)?;
            let locate = |position| Some(Location::Row(extent?.part(&bytes, position)?));

            let mut rows = SavedRow::split(&bytes).map_err(invalid)?;
            for (row, _) in &mut rows {
                row.checkpoint = without_start_markers(&row.checkpoint);
            }
            Ok(rows.into_iter().map(|(row, position)| (row, locate(position))).collect())
        })
        .await
    }

    /// Returns the checksum at the end of the file. A snapshot in memory has that of the file which it would be written to.
    pub(super) fn checksum(&self, snapshot: &ClusterSnapshot) -> Checksum {
        self.checksum.unwrap_or_else(|| checksum_of(snapshot))
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn ReadSeek) -> io::Result<T> + Send + 'static,
    ) -> Result<T, SnapshotError> {
        let result = match self.file.clone() {
            Some(file) => blocking(move || work(&mut **lock(&file))).await,
            None => work(&mut io::empty()),
        };
        result.map_err(|error| SnapshotError::File { reason: error.to_string() })
    }
}

/// Encodes one item at a time, so that the states are not copied all at once.
fn checksum_of(snapshot: &ClusterSnapshot) -> Checksum {
    let (mut encoder, _header) = Encoder::begin(snapshot, snapshot.rows.len());
    for chunk in &snapshot.rows {
        encoder.item(chunk);
    }

    encoder.head(snapshot, snapshot.children.len());
    for child in &snapshot.children {
        encoder.item(child);
    }

    encoder.finish(snapshot).last_chunk().copied().unwrap_or_default()
}
