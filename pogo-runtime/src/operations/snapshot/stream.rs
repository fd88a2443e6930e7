//! Saves a snapshot in chunks, with one batch of states in memory.
//!
//! The file states the number of children before the first one. Without a dump, a first pass therefore reads only the spec
//! records, and fixes the list of children.

use std::{collections::VecDeque, fmt};

use bytes::Bytes;
use pogo_core::{
    id::ChildId,
    node::features::snapshot::{ClusterSnapshot, SavedChild, Stored, is_runnable},
    record::Record,
};

use super::{
    BATCH, SnapshotError, batches, check_exact,
    codec::Encoder,
    dump::Dump,
    save::{add_alarms, list_children, new_outline, read_epoch, set_origin, why_partial},
};
use crate::handle::{
    access::{Access, unavailable},
    supervisor::Supervisor,
};

/// A snapshot that is being saved. See [`Supervisor::stream_snapshot`].
pub struct SnapshotStream {
    member: Access,
    /// Everything except the children.
    outline: ClusterSnapshot,
    header: Option<Vec<u8>>,
    /// The number of children, until it has been returned after the rows.
    count: Option<usize>,
    children: Children,
    /// `None` after the last chunk.
    encoder: Option<Encoder>,
    allows_inexact: bool,
}

/// The children that have not been returned.
enum Children {
    Dumped(Box<Dump>),
    /// They are read one batch after another, because there is no dump for the given reason.
    Listed {
        batches: VecDeque<Vec<ListedChild>>,
        reason: String,
    },
}

#[derive(Clone)]
struct ListedChild {
    id: ChildId,
    has_state: bool,
    /// The spec record of a child that had ended. It is saved if its retention expires before the second pass.
    ended: Option<Record>,
}

/// # Stream a snapshot
impl<B> Supervisor<B> {
    /// Saves the same content as [`save_snapshot`](Self::save_snapshot), and returns its file in chunks. Memory use
    /// grows with the number of children, but not with the size of their states or the number of sharded entities.
    ///
    /// If the snapshot is not exact, the stream fails before its first chunk, so that it cannot replace an exact backup.
    /// [`SnapshotStream::allow_inexact`] changes that.
    ///
    /// An exact snapshot is read completely before this method returns, so the caller may take any time to fetch its chunks.
    /// On a store, states beyond 16 MiB and rows beyond 1 MiB wait in private files in the temporary directory.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if a read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stream_snapshot(&self) -> Result<SnapshotStream, SnapshotError> {
        let member = &self.access();
        let mut outline = new_outline(member).await?;
        let dump = Dump::read(member, &mut outline, true).await?;
        add_alarms(member, &mut outline).await?;
        outline.epoch = read_epoch(member).await?;

        let chunks = dump.as_ref().map_or(0, Dump::chunks);
        let (count, children) = match dump {
            Ok(dump) => (dump.count, Children::Dumped(Box::new(dump))),
            Err(reason) => {
                let listed = list_stored_children(member, &mut outline, &reason).await?;
                let batches = batches(&listed, |child| super::assumed_bytes(child.has_state));
                let batches = batches.into_iter().map(Vec::from);
                (listed.len(), Children::Listed { batches: batches.collect(), reason })
            }
        };

        let (encoder, header) = Encoder::begin(&outline, chunks);
        Ok(SnapshotStream {
            member: member.clone(),
            outline,
            header: Some(header),
            count: Some(count),
            children,
            encoder: Some(encoder),
            allows_inexact: false,
        })
    }
}

async fn list_stored_children(
    member: &Access,
    outline: &mut ClusterSnapshot,
    why_inexact: &str,
) -> Result<Vec<ListedChild>, SnapshotError> {
    let known = list_children(member, outline, why_inexact).await?;
    let mut listed = Vec::with_capacity(known.len());

    for batch in known.chunks(BATCH) {
        let mut keys = Vec::with_capacity(batch.len());
        for (id, _) in batch {
            let [_, spec_key] = SavedChild::keys(id);
            keys.push(spec_key);
        }

        let specs = member.retrying(|| member.get_records(keys.clone())).await?;
        for ((id, has_state), spec) in batch.iter().zip(specs) {
            let Some(spec) = spec else { continue };
            let ended = (!is_runnable(&spec)).then_some(spec);
            listed.push(ListedChild { id: id.clone(), has_state: *has_state, ended });
        }
    }
    Ok(listed)
}

impl SnapshotStream {
    /// Returns why the snapshot is not exact, like [`ClusterSnapshot::why_inexact`].
    pub fn why_inexact(&self) -> Option<&str> {
        why_partial(&self.outline).or(match &self.children {
            Children::Dumped(dump) => dump.obstacle.as_deref(),
            Children::Listed { reason, .. } => Some(reason.as_str()),
        })
    }

    /// Lets the stream return a snapshot that is not exact. `POGO_ACCEPT_LOSS=yes` has the same effect.
    #[must_use]
    pub const fn allow_inexact(mut self) -> Self {
        self.allows_inexact = true;
        self
    }

    /// Returns the next part of the file, or `None` at its end. The last part has the checksum, so an unfinished file
    /// cannot be restored.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Inexact`] instead of the first chunk if the snapshot is not exact, unless that is
    /// [allowed](Self::allow_inexact).
    ///
    /// Returns another error if the supervisor has stopped, or if a read keeps failing for 30 s. A save that is not
    /// exact also fails if the fencing epoch has changed, or if the backend no longer has any record of a child that existed
    /// when the save began. Begin a new save in those cases.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        check_exact(&self.member, self.why_inexact(), self.allows_inexact)?;
        let Some(encoder) = &mut self.encoder else { return Ok(None) };

        if let Some(count) = self.count {
            let rows = match &mut self.children {
                Children::Dumped(dump) => dump.next_chunk().await?,
                Children::Listed { .. } => None,
            };

            let mut part = self.header.take().unwrap_or_default();
            if let Some(rows) = rows {
                part.extend(encoder.item(&rows));
            } else {
                part.extend(encoder.head(&self.outline, count));
                self.count = None;
            }
            return Ok(Some(part.into()));
        }

        if let Some(batch) = self.children.next_batch(&self.member).await? {
            let mut chunk = Vec::new();
            for child in batch {
                chunk.append(&mut encoder.item(&child));
            }
            return Ok(Some(chunk.into()));
        }

        let why_inexact = match &self.children {
            Children::Dumped(dump) => dump.obstacle.clone(),
            Children::Listed { reason, .. } => {
                // The saved states may contain tokens of a later epoch than the one in the head.
                let epoch = read_epoch(&self.member).await?;
                if epoch.map(|epoch| epoch.number) > self.outline.epoch.map(|epoch| epoch.number) {
                    return Err(unavailable("the fencing epoch rose during the save").into());
                }
                add_alarms(&self.member, &mut self.outline).await?;
                Some(reason.clone())
            }
        };

        set_origin(&self.member, &mut self.outline, why_inexact);
        Ok(self.encoder.take().map(|encoder| encoder.finish(&self.outline).into()))
    }
}

impl Children {
    async fn next_batch(
        &mut self,
        member: &Access,
    ) -> Result<Option<Vec<SavedChild>>, SnapshotError> {
        match self {
            Self::Dumped(dump) => dump.next_batch().await,
            Self::Listed { batches, .. } => {
                let Some(batch) = batches.front() else { return Ok(None) };
                let children = read_batch(member, batch).await?;
                batches.pop_front();
                Ok(Some(children))
            }
        }
    }
}

async fn read_batch(
    member: &Access,
    batch: &[ListedChild],
) -> Result<Vec<SavedChild>, SnapshotError> {
    let ids: Vec<_> = batch.iter().map(|child| child.id.clone()).collect();
    let stored = member.retrying(|| member.get_children(&ids)).await?;

    let children = batch.iter().zip(stored).filter_map(|(listed, Stored { state, spec })| {
        let spec = spec.or_else(|| listed.ended.clone());
        SavedChild::new(listed.id.clone(), Stored { state, spec })
    });
    let children: Vec<_> = children.collect();

    if children.len() != batch.len() {
        return Err(unavailable("the records of a child disappeared during the save").into());
    }
    Ok(children)
}

impl fmt::Debug for SnapshotStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotStream").finish_non_exhaustive()
    }
}
