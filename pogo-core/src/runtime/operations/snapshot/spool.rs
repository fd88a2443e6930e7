//! Keeps the states of a dump out of memory until they are saved.

use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
    sync::{Arc, Mutex},
};

use super::{blocking, codec::Extent};
use crate::{
    record::Record,
    store::{encode, lock},
};

/// States stay in memory up to this total size in bytes.
const SPOOL_ABOVE: usize = 16 << 20;
/// The limit instead if there is no temporary directory, as in an empty or read-only container.
const MAX_IN_MEMORY: usize = 256 << 20;

/// A state record, or its position in the spool.
#[derive(Clone)]
pub(super) enum Slot {
    InMemory(Record),
    Spooled(Extent),
}

/// A private, unnamed file that is created when it is first needed, and deleted on drop.
#[derive(Default)]
pub(super) struct Spool {
    file: Option<Arc<Mutex<File>>>,
    in_memory: usize,
}

impl Spool {
    /// Stores `records`, and returns their slots in order.
    pub(super) async fn store(&mut self, records: Vec<Record>) -> io::Result<Vec<Slot>> {
        let values = records.iter().filter_map(|it| it.value.as_ref());
        let total = self.in_memory + values.map(bytes::Bytes::len).sum::<usize>();
        if self.file.is_none() && total > SPOOL_ABOVE {
            match blocking(tempfile::tempfile).await {
                Ok(file) => self.file = Some(Arc::new(Mutex::new(file))),
                Err(error) if total > MAX_IN_MEMORY => return Err(error),
                Err(_) => {}
            }
        }
        let Some(file) = self.file.clone() else {
            self.in_memory = total;
            return Ok(records.into_iter().map(Slot::InMemory).collect());
        };
        blocking(move || append(&mut lock(&file), &records)).await
    }

    /// Returns the records in `slots`, in order. It is cancel safe.
    pub(super) async fn load(&self, slots: Vec<Option<Slot>>) -> io::Result<Vec<Option<Record>>> {
        let file = self.file.clone();
        let load = move |slot| match (slot, &file) {
            (Slot::InMemory(record), _) => Ok(record),
            (Slot::Spooled(extent), Some(file)) => extent.read(&mut *lock(file)),
            (Slot::Spooled(_), None) => Err(io::ErrorKind::NotFound.into()),
        };
        let load_all = move || slots.into_iter().map(|it| it.map(&load).transpose()).collect();
        if self.file.is_some() { blocking(load_all).await } else { load_all() }
    }
}

fn append(file: &mut File, records: &[Record]) -> io::Result<Vec<Slot>> {
    let start = file.seek(SeekFrom::End(0))?;
    let mut bytes = Vec::new();
    let mut slots = Vec::with_capacity(records.len());
    for record in records {
        let item = encode(record);
        slots.push(Slot::Spooled(Extent::of(start + bytes.len() as u64, &item)));
        bytes.extend(item);
    }
    file.write_all(&bytes)?;
    Ok(slots)
}
