//! Reads the saved states and rows during a restore.

use std::{
    io::{self, Read, Seek},
    sync::{Arc, Mutex},
};

use bytes::Bytes;

use super::{
    SnapshotError, blocking,
    codec::invalid,
    file::{IndexedChild, Location},
    spool::Slot,
};
use crate::{
    node::features::snapshot::{SavedChild, SavedRow},
    store::lock,
};

pub(super) trait ReadSeek: Read + Seek + Send {}

impl<T: Read + Seek + Send> ReadSeek for T {}

/// The file of a snapshot, unless all of it is in memory.
pub(super) struct Source(Option<Arc<Mutex<Box<dyn ReadSeek>>>>);

impl Source {
    pub(super) const MEMORY: Self = Self(None);

    pub(super) fn file(file: impl ReadSeek + 'static) -> Self {
        Self(Some(Arc::new(Mutex::new(Box::new(file)))))
    }

    pub(super) async fn children(
        &self,
        indexed: Vec<IndexedChild>,
    ) -> Result<Vec<SavedChild>, SnapshotError> {
        self.read(move |mut file| indexed.iter().map(|it| it.load(&mut file)).collect()).await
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

            let rows = SavedRow::split(&bytes).map_err(invalid)?;
            Ok(rows.into_iter().map(|(row, position)| (row, locate(position))).collect())
        })
        .await
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn ReadSeek) -> io::Result<T> + Send + 'static,
    ) -> Result<T, SnapshotError> {
        let result = match self.0.clone() {
            Some(file) => blocking(move || work(&mut **lock(&file))).await,
            None => work(&mut io::empty()),
        };
        result.map_err(|error| SnapshotError::File { reason: error.to_string() })
    }
}
