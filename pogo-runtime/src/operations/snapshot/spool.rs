//! Keeps the states and rows of a dump out of memory until they are saved.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use pogo_backend::store::{encode, lock};
use serde::{Serialize, de::DeserializeOwned};

use super::{blocking, codec::Extent};

/// The limit in bytes if there is no temporary directory, as in an empty or read-only container.
const MAX_IN_MEMORY: usize = 256 << 20;

/// An item, or its position in a file.
#[derive(Clone)]
pub(super) enum Slot<T> {
    InMemory(T),
    InFile(Extent),
}

impl<T: DeserializeOwned> Slot<T> {
    pub(super) fn read(self, file: &mut (impl Read + Seek)) -> io::Result<T> {
        match self {
            Self::InMemory(item) => Ok(item),
            Self::InFile(extent) => extent.read(file),
        }
    }
}

impl Slot<Bytes> {
    /// Returns the number of bytes, without reading them. In a file, that includes their length prefix.
    pub(super) const fn size(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::InFile(extent) => extent.len,
        }
    }
}

/// A private, unnamed file that is created when it is first needed, and deleted on drop.
pub(super) struct Spool {
    file: Option<Arc<Mutex<File>>>,
    in_memory: usize,
    /// Items stay in memory up to this total size in bytes.
    threshold: usize,
}

impl Spool {
    pub(super) const fn above(threshold: usize) -> Self {
        Self { file: None, in_memory: 0, threshold }
    }

    /// Stores `items`, which have this many `bytes`, and returns their slots in order.
    pub(super) async fn store<T: Serialize + Send + 'static>(
        &mut self,
        items: Vec<T>,
        bytes: usize,
    ) -> io::Result<Vec<Slot<T>>> {
        let total = self.in_memory + bytes;
        if self.file.is_none() && total > self.threshold {
            match blocking(tempfile::tempfile).await {
                Ok(file) => self.file = Some(Arc::new(Mutex::new(file))),
                Err(error) if total > MAX_IN_MEMORY => return Err(error),
                Err(_) => {}
            }
        }

        let Some(file) = self.file.clone() else {
            self.in_memory = total;
            return Ok(items.into_iter().map(Slot::InMemory).collect());
        };
        blocking(move || append(&mut lock(&file), &items)).await
    }

    /// Returns the items in `slots`, in order. It is cancel safe.
    pub(super) async fn load<T: DeserializeOwned + Send + 'static>(
        &self,
        slots: Vec<Option<Slot<T>>>,
    ) -> io::Result<Vec<Option<T>>> {
        let file = self.file.clone();
        let load = move |slot: Slot<T>| match &file {
            Some(file) => slot.read(&mut *lock(file)),
            None => slot.read(&mut io::empty()),
        };

        let load_all = move || slots.into_iter().map(|slot| slot.map(&load).transpose()).collect();
        if self.file.is_some() { blocking(load_all).await } else { load_all() }
    }
}

fn append<T: Serialize>(file: &mut File, items: &[T]) -> io::Result<Vec<Slot<T>>> {
    let start = file.seek(SeekFrom::End(0))?;
    let mut bytes = Vec::new();
    let mut slots = Vec::with_capacity(items.len());

    for item in items {
        let encoded = encode(item);
        slots.push(Slot::InFile(Extent::of(start + bytes.len() as u64, &encoded)));
        bytes.extend(encoded);
    }
    file.write_all(&bytes)?;
    Ok(slots)
}
