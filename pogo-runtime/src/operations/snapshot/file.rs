//! A verified snapshot whose child states stay in its file.

use std::{
    fmt,
    io::{self, Read, Seek, Write},
    panic::{RefUnwindSafe, UnwindSafe},
};

use bytes::Bytes;
use pogo_core::node::features::snapshot::{
    ClusterSnapshot, Coverage, SavedChild, SavedEntity, SavedRow, SnapshotFormatError,
    SnapshotSummary, is_readable, is_runnable,
};
use pogo_core::record::Record;

use super::{
    codec::{Checksum, Decoder, Encoder, Extent, invalid},
    spool::Slot,
};

/// A verified snapshot file. Unlike a [`ClusterSnapshot`], it reads each child's state only when that is needed.
///
/// Pass it to [`Supervisor::restore_snapshot_file`](crate::Supervisor::restore_snapshot_file).
pub struct SnapshotFile<R> {
    pub(super) source: R,
    pub(super) checksum: Checksum,
    /// Everything except the children and the rows.
    pub(super) outline: ClusterSnapshot,
    pub(super) children: Vec<IndexedChild>,
    /// The chunks of rows. Those of a selection are in memory.
    pub(super) rows: Vec<Slot<Bytes>>,
    /// Reads a chunk. `select` needs that, and has no bound on `R`.
    pub(super) read_chunk: fn(Slot<Bytes>, &mut R) -> io::Result<Bytes>,
    /// Why `select` could not read the rows. The next use of the file fails with that.
    pub(super) failure: Option<io::Error>,
}

// `io::Error` lacks these traits. The stored error is only returned, so a panic cannot leave it inconsistent.
impl<R: UnwindSafe> UnwindSafe for SnapshotFile<R> {}
impl<R: RefUnwindSafe> RefUnwindSafe for SnapshotFile<R> {}

/// Where the state of a saved child is.
#[derive(Clone)]
pub(super) enum Location {
    Memory(Option<Record>),
    /// The file has the whole child here.
    Child(Extent),
    /// The file has the row here, from which the child is built.
    Row(Extent),
}

/// A child without its state.
#[derive(Clone)]
pub(super) struct IndexedChild {
    pub(super) stateless: SavedChild,
    /// The size of the larger record in bytes.
    pub(super) largest_value: usize,
    pub(super) has_state: bool,
    pub(super) is_paused_or_ended: bool,
    pub(super) entity: Option<SavedEntity>,
    location: Location,
    pub(super) is_state_missing: bool,
}

impl IndexedChild {
    /// Without a `location`, the state stays in memory.
    pub(super) fn new(child: &SavedChild, location: Option<Location>) -> Self {
        let location = location.filter(|_| child.state.is_some());
        Self {
            stateless: SavedChild { id: child.id.clone(), spec: child.spec.clone(), state: None },
            largest_value: child.largest_value(),
            has_state: child.state.is_some(),
            is_paused_or_ended: child.is_paused_or_ended(),
            entity: child.entity(),
            location: location.unwrap_or_else(|| Location::Memory(child.state.clone())),
            is_state_missing: child.is_state_missing(),
        }
    }

    pub(super) fn load(&self, source: &mut (impl Read + Seek)) -> io::Result<SavedChild> {
        match &self.location {
            Location::Memory(state) => {
                Ok(SavedChild { state: state.clone(), ..self.stateless.clone() })
            }
            Location::Child(extent) => extent.read(source),
            Location::Row(extent) => {
                let child = extent.read::<SavedRow>(source)?.with_spec(self.stateless.spec.clone());
                child.ok_or_else(|| invalid(SnapshotFormatError::Damaged))
            }
        }
    }
}

impl<R: Read + Seek> SnapshotFile<R> {
    /// Reads and verifies the whole file, with blocking I/O. A wrong file is refused at its header.
    ///
    /// # Errors
    /// Returns the error of a failed read. If the file is damaged or has another format, the error has the kind
    /// [`InvalidData`](io::ErrorKind::InvalidData) and contains a [`SnapshotFormatError`].
    pub fn open(mut source: R) -> io::Result<Self> {
        // The index takes more memory than the items in the file, so nothing is decoded before the checksum is verified.
        Decoder::begin(&mut source)?.finish()?;

        let mut decoder = Decoder::begin(&mut source)?;
        let (homes, chunks) =
            if decoder.has_rows { decoder.item()?.0 } else { (Vec::new(), 0_usize) };
        let mut rows = Vec::new();
        for _ in 0..chunks {
            let (chunk, extent) = decoder.item::<Bytes>()?;
            SavedRow::split(&chunk).map_err(invalid)?;
            rows.push(Slot::InFile(extent));
        }

        let ((epoch, running), _) = decoder.item()?;
        let cordons = decoder.list()?;

        let (count, _) = decoder.item::<usize>()?;
        let mut children = Vec::new();
        let mut unreadable = None;
        for _ in 0..count {
            let (child, extent) = decoder.item::<SavedChild>()?;
            if unreadable.is_none() && !is_readable(&child) {
                unreadable = Some(child.id.clone());
            }
            children.push(IndexedChild::new(&child, Some(Location::Child(extent))));
        }

        let sets = if decoder.is_at_end() { Vec::new() } else { decoder.list()? };
        let alarms = if decoder.is_at_end() { Vec::new() } else { decoder.list()? };
        let alarms = alarms.into_iter().collect();
        let origin = if decoder.is_at_end() { None } else { Some(decoder.item()?.0) };
        let coverage = if decoder.is_at_end() { Coverage::Whole } else { decoder.item()?.0 };
        let forked = if decoder.is_at_end() { 0 } else { decoder.item()?.0 };

        // The file may have changed since the first pass.
        let checksum = decoder.finish()?;
        if let Some(id) = unreadable {
            return Err(invalid(SnapshotFormatError::Unreadable { id }));
        }

        let outline = ClusterSnapshot {
            epoch,
            running,
            cordons,
            children: Vec::new(),
            sets,
            alarms,
            origin,
            coverage,
            forked,
            homes,
            rows: Vec::new(),
        };
        Ok(Self {
            source,
            checksum,
            outline,
            children,
            rows,
            read_chunk: Slot::read,
            failure: None,
        })
    }

    /// Writes the snapshot, or the [selected](Self::select) part of it, with blocking I/O.
    ///
    /// # Errors
    /// Returns an error if a read or write fails, or if the file has changed since it was opened.
    pub fn write_to(&mut self, target: impl Write) -> io::Result<()> {
        if let Some(error) = &self.failure {
            return Err(io::Error::new(error.kind(), error.to_string()));
        }

        let mut target = io::BufWriter::new(target);
        let (mut encoder, header) = Encoder::begin(&self.outline, self.rows.len());
        target.write_all(&header)?;
        for chunk in &self.rows {
            target.write_all(&encoder.item(&chunk.clone().read(&mut self.source)?))?;
        }

        target.write_all(&encoder.head(&self.outline, self.children.len()))?;
        for child in &self.children {
            target.write_all(&encoder.item(&child.load(&mut self.source)?))?;
        }
        target.write_all(&encoder.finish(&self.outline))?;
        target.flush()
    }
}

impl<R> SnapshotFile<R> {
    /// Counts the snapshot's content.
    pub fn summary(&self) -> SnapshotSummary {
        let children =
            self.children.iter().filter(|child| is_runnable(&child.stateless.spec)).count();
        let missing_state = self.children.iter().filter(|child| child.is_state_missing).count();
        let with_record = self.children.iter().filter(|child| child.has_state).count();

        let mut summary = self.outline.summary();
        summary.children = children + summary.sharded;
        summary.with_state = with_record - missing_state + summary.sharded;
        summary.missing_state = missing_state;
        summary.ended = self.children.len() - children;

        summary
    }

    /// Returns the scope that was saved, like [`ClusterSnapshot::scope`].
    pub fn scope(&self) -> Option<&str> {
        self.outline.scope()
    }

    /// Returns why the snapshot is not exact, like [`ClusterSnapshot::why_inexact`].
    pub fn why_inexact(&self) -> Option<&str> {
        self.outline.why_inexact()
    }

    /// Returns the reason if a restore needs [`allow_inexact`](crate::RestoreOptions::allow_inexact). Unlike
    /// [`why_inexact`](Self::why_inexact), it is `None` for a file that does not record whether it is exact.
    pub fn known_inexactness(&self) -> Option<&str> {
        self.outline.known_inexactness()
    }
}

/// Prints only the summary, because the records may contain secrets.
impl<R> fmt::Debug for SnapshotFile<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SnapshotFile").field(&self.summary()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_file_is_refused_before_its_items_are_decoded() {
        // Without the checksum's pass, the reader would stop at the invalid first item.
        let bytes = [b"pogo snapshot 1\n\x07".as_slice(), &vec![0; 1 << 20]].concat();
        let mut source = io::Cursor::new(&bytes);

        let error = SnapshotFile::open(&mut source).unwrap_err();

        assert_eq!(error.to_string(), SnapshotFormatError::Damaged.to_string());
        assert_eq!(source.position(), bytes.len() as u64);
    }

    #[test]
    fn file_keeps_the_auto_traits_of_0_6_0() {
        fn check<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
        check::<SnapshotFile<io::Cursor<Vec<u8>>>>();
    }
}
