//! A verified snapshot whose child states stay in its file.

use std::{
    fmt,
    io::{self, Read, Seek, Write},
};

use super::codec::{Decoder, Encoder, Extent, invalid};
use crate::node::features::snapshot::{
    ClusterSnapshot, Coverage, SavedChild, SavedEntity, SnapshotFormatError, SnapshotSummary,
    is_readable, is_runnable,
};

/// A verified snapshot file. Unlike a [`ClusterSnapshot`], it reads each child's state only when that is needed.
///
/// Pass it to [`Supervisor::restore_snapshot_file`](crate::runtime::Supervisor::restore_snapshot_file).
pub struct SnapshotFile<R> {
    pub(super) source: R,
    /// Everything except the children.
    pub(super) outline: ClusterSnapshot,
    pub(super) children: Vec<IndexedChild>,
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
    /// The position of the whole child, if it has a state record in a file.
    extent: Option<Extent>,
    is_state_missing: bool,
}

impl IndexedChild {
    pub(super) fn new(child: &SavedChild, extent: Option<Extent>) -> Self {
        Self {
            stateless: SavedChild { id: child.id.clone(), spec: child.spec.clone(), state: None },
            largest_value: child.largest_value(),
            has_state: child.state.is_some(),
            is_paused_or_ended: child.is_paused_or_ended(),
            entity: child.entity(),
            extent: extent.filter(|_| child.state.is_some()),
            is_state_missing: child.is_state_missing(),
        }
    }

    pub(super) fn load(&self, source: &mut (impl Read + Seek)) -> io::Result<SavedChild> {
        self.extent.map_or_else(|| Ok(self.stateless.clone()), |it| it.read(source))
    }
}

impl<R: Read + Seek> SnapshotFile<R> {
    /// Reads and verifies the whole file, with blocking I/O. A wrong file is refused at its header.
    ///
    /// # Errors
    /// Returns the error of a failed read. If the file is damaged or has another format, the error has the kind
    /// [`InvalidData`](io::ErrorKind::InvalidData) and contains a [`SnapshotFormatError`].
    pub fn open(mut source: R) -> io::Result<Self> {
        let mut decoder = Decoder::begin(&mut source)?;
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
            children.push(IndexedChild::new(&child, Some(extent)));
        }
        let sets = if decoder.is_at_end() { Vec::new() } else { decoder.list()? };
        let alarms = if decoder.is_at_end() { Vec::new() } else { decoder.list()? };
        let alarms = alarms.into_iter().collect();
        let origin = if decoder.is_at_end() { None } else { Some(decoder.item()?.0) };
        let coverage = if decoder.is_at_end() { Coverage::Whole } else { decoder.item()?.0 };
        // Damage is reported first, because it also makes records unreadable.
        decoder.finish()?;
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
        };
        Ok(Self { source, outline, children })
    }

    /// Writes the snapshot, or the [selected](Self::select) part of it, with blocking I/O.
    ///
    /// # Errors
    /// Returns an error if a read or write fails, or if the file has changed since it was opened.
    pub fn write_to(&mut self, target: impl Write) -> io::Result<()> {
        let mut target = io::BufWriter::new(target);
        let (mut encoder, head) = Encoder::begin(&self.outline, self.children.len());
        target.write_all(&head)?;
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
        let children = self.children.iter().filter(|it| is_runnable(&it.stateless.spec)).count();
        let missing_state = self.children.iter().filter(|it| it.is_state_missing).count();
        let with_record = self.children.iter().filter(|it| it.has_state).count();
        SnapshotSummary {
            children,
            with_state: with_record - missing_state,
            missing_state,
            ended: self.children.len() - children,
            ..self.outline.summary()
        }
    }

    /// Returns the scope that was saved, like [`ClusterSnapshot::scope`].
    pub fn scope(&self) -> Option<&str> {
        self.outline.scope()
    }

    /// Returns why the snapshot is not exact, like [`ClusterSnapshot::why_inexact`].
    pub fn why_inexact(&self) -> Option<&str> {
        self.outline.why_inexact()
    }
}

/// Prints only the summary, because the records may contain secrets.
impl<R> fmt::Debug for SnapshotFile<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SnapshotFile").field(&self.summary()).finish()
    }
}
