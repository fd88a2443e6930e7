//! Saves and restores snapshots, and reads and replaces the states of single children.

// Rustdoc shows the groups of methods in the order of their modules.
pub(crate) mod save;
pub(crate) mod stream;

mod codec;
mod comparison;
mod cordons;
mod dump;
pub(crate) mod file;
mod merge;
mod overwrite;
mod quorum;
mod recreated;
mod repair;
pub(crate) mod restore;
mod revival;
mod row_dump;
mod row_import;
mod row_sizes;
pub(super) mod row_targets;
pub(crate) mod scan;
mod seal;
mod selection;
mod source;
mod spool;
pub(crate) mod state;
mod target;

pub(crate) mod marker;
pub(crate) mod replacement;

use std::io;

use pogo_backend::is_loss_accepted;
use pogo_core::{id::ChildId, membership::MembershipError};

use crate::{
    error::Stopped,
    handle::access::{Access, AccessError},
};

/// The maximum number of children per backend request.
const BATCH: usize = 250;
/// The maximum number of children with a large state per request. Each may have a megabyte.
pub(super) const STATEFUL_BATCH: usize = 16;
/// A state of this size counts as large. Smaller ones count in proportion.
const LARGE_STATE: usize = 64 * 1024;

/// An error from saving or restoring a snapshot.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The target cannot run some of the snapshot's children. Nothing was changed.
    #[error(
        "nothing was restored, because this cluster cannot run {count} of the children; the first is {id:?}: {reason}"
    )]
    CannotRun {
        /// The number of such children.
        count: usize,
        /// The first of them.
        id: ChildId,
        /// Why it cannot run.
        reason: String,
    },
    /// A backend request failed. A restore may be incomplete; repeat it to finish it.
    #[error(transparent)]
    Backend(#[from] MembershipError),
    /// The supervisor has stopped. A restore may be incomplete; repeat it on another member.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// A [`SnapshotFile`](crate::SnapshotFile) cannot be read, or has changed since it was opened. The restore
    /// is incomplete.
    #[error("cannot read the snapshot file: {reason}")]
    #[non_exhaustive]
    File {
        /// The I/O error.
        reason: String,
    },
    /// The option [`overwrite`](crate::RestoreOptions::overwrite) has failed for a child. The restore is incomplete.
    #[error("cannot overwrite a child: {reason}")]
    #[non_exhaustive]
    NotOverwritten {
        /// The child's id.
        id: ChildId,
        /// The cause, and whether the child was changed.
        reason: String,
    },
    /// The restore needs a quorum of voters, and this member has not reached one for 30 s. Nothing was changed.
    #[error(
        "nothing was restored, because this member reaches no quorum of voters ({reason}): start the voters, or restore through a member that reaches them"
    )]
    #[non_exhaustive]
    NoQuorum {
        /// The error of the last read.
        reason: String,
    },
    /// The restore of another snapshot is [unfinished](crate::Supervisor::unfinished_restore). Nothing was changed.
    #[error(
        "nothing was restored, because this cluster has a part of another snapshot: {unfinished}; if a save has replaced that file, \
         use FILE.previous; to use this snapshot instead, restore it into an empty cluster"
    )]
    #[non_exhaustive]
    OtherSnapshot {
        /// The unfinished restore.
        unfinished: marker::UnfinishedRestore,
    },
    /// The snapshot is not [exact](crate::ClusterSnapshot::why_inexact), and the caller has not allowed that.
    /// Nothing was saved or restored.
    #[error(
        "the snapshot is refused, because it is not exact: {reason}; it can lack acknowledged writes, and lose or repeat messages \
         between entities; to accept that, use the option `allow_inexact`, or set POGO_ACCEPT_LOSS=yes on the member"
    )]
    #[non_exhaustive]
    Inexact {
        /// Why the snapshot is not exact.
        reason: String,
    },
}

/// Refuses a snapshot that has a reason not to be exact, unless the caller or the operator allows it.
fn check_exact(
    member: &Access,
    why_inexact: Option<&str>,
    is_allowed: bool,
) -> Result<(), SnapshotError> {
    let reason =
        why_inexact.filter(|_| !is_allowed && !member.capabilities().is_some_and(is_loss_accepted));
    reason.map_or(Ok(()), |reason| Err(SnapshotError::Inexact { reason: reason.to_owned() }))
}

impl From<AccessError> for SnapshotError {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::Backend(error) => Self::Backend(error),
            AccessError::Stopped(stopped) => Self::Stopped(stopped),
        }
    }
}

/// Runs file I/O on a blocking thread, unless the caller has no tokio runtime.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => runtime.spawn_blocking(work).await?,
        Err(_) => work(),
    }
}

/// Splits children into the batches in which their records are read and written.
fn batches<T>(children: &[T], state_bytes: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut count = 0;
    let mut bytes = 0;
    let ends_batch = |child: &T| {
        count += 1;
        bytes += state_bytes(child).min(LARGE_STATE);
        let is_full = count == BATCH || bytes >= STATEFUL_BATCH * LARGE_STATE;
        if is_full {
            count = 0;
            bytes = 0;
        }
        is_full
    };
    children.split_inclusive(ends_batch).collect()
}

/// Returns the size of each child's stored state, for [`batches`]. An unknown size counts as large.
async fn stored_sizes(member: &Access, ids: Vec<ChildId>) -> Result<Vec<usize>, Stopped> {
    member
        .read(move |node| {
            ids.iter().map(|id| node.state_bytes(id).unwrap_or(LARGE_STATE)).collect()
        })
        .await
}

/// Returns the size to assume for a state whose size is unknown.
const fn assumed_bytes(has_state: bool) -> usize {
    if has_state { LARGE_STATE } else { 0 }
}

#[cfg(test)]
mod batch_tests {
    use super::*;

    #[test]
    fn batch_has_many_small_states_or_few_large_ones() {
        let first = |bytes: usize| batches(&[bytes; 1_000], |bytes| *bytes)[0].len();
        assert_eq!([0, 100, 16 * 1024, 1 << 20].map(first), [BATCH, BATCH, 64, STATEFUL_BATCH]);
    }
}
