//! Saving and restoring snapshots, and the backend access that both need.

// Rustdoc shows the groups of methods in the order of their modules.
mod save;
pub(in crate::runtime) mod stream;

mod codec;
mod comparison;
mod cordons;
mod dump;
pub(in crate::runtime) mod file;
mod merge;
mod overwrite;
mod quorum;
mod recreated;
mod repair;
pub(in crate::runtime) mod restore;
mod revival;
mod row_dump;
mod row_import;
mod row_sizes;
mod row_targets;
pub(in crate::runtime) mod scan;
mod seal;
mod selection;
mod source;
mod spool;
pub(in crate::runtime) mod state;
mod target;

pub(in crate::runtime) mod marker;
pub(in crate::runtime) mod replacement;

use std::{io, num::NonZeroU32, time::Duration};

use crate::{
    id::ChildId,
    membership::{
        Answer, Capabilities, MembershipError, MembershipRequest, Put, PutOutcome, TokenEpoch,
    },
    node::features::snapshot::{SavedChild, Stored},
    record::{Key, Record},
    runtime::{error::Stopped, handle::supervisor::Supervisor, messages::command::Command},
};

/// How long one step is retried.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of children per backend request.
const BATCH: usize = 250;
/// The maximum number of children with state per request. Each may have a megabyte.
pub(super) const STATEFUL_BATCH: usize = 16;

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
    /// A [`SnapshotFile`](crate::runtime::SnapshotFile) cannot be read, or has changed since it was opened. The restore
    /// is incomplete.
    #[error("cannot read the snapshot file: {reason}")]
    #[non_exhaustive]
    File {
        /// The I/O error.
        reason: String,
    },
    /// The option [`overwrite`](crate::runtime::RestoreOptions::overwrite) has failed for a child. The restore is incomplete.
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
    /// The restore of another snapshot is [unfinished](Supervisor::unfinished_restore). Nothing was changed.
    #[error(
        "nothing was restored, because this cluster has a part of another snapshot: {unfinished}; if a save has replaced that file, \
         use FILE.previous; to use this snapshot instead, restore it into an empty cluster"
    )]
    #[non_exhaustive]
    OtherSnapshot {
        /// The unfinished restore.
        unfinished: marker::UnfinishedRestore,
    },
}

pub(super) fn unavailable(reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend: "the backend", reason: reason.to_owned() }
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
fn batches<T>(children: &[T], has_state: impl Fn(&T) -> bool) -> Vec<&[T]> {
    let mut count = 0;
    let mut stateful = 0;
    let ends_batch = |child: &T| {
        count += 1;
        stateful += usize::from(has_state(child));
        let is_full = count == BATCH || stateful == STATEFUL_BATCH;
        if is_full {
            count = 0;
            stateful = 0;
        }
        is_full
    };
    children.split_inclusive(ends_batch).collect()
}

impl<B> Supervisor<B> {
    /// Repeats an idempotent step while it fails with a transient error.
    pub(super) async fn retrying<T, F>(&self, step: impl Fn() -> F) -> Result<T, SnapshotError>
    where
        F: Future<Output = Result<T, SnapshotError>>,
    {
        let clock = self.clock();
        let deadline = clock.now().mono + STEP_TIMEOUT;
        loop {
            match step().await {
                Err(SnapshotError::Backend(it))
                    if it.is_retryable() && clock.now().mono < deadline => {}
                result => return result,
            }
            self.inner.ask(|reply| Command::Sleep(RETRY_INTERVAL, reply)).await?;
        }
    }

    /// Fails with a transient error unless the local copy of the cluster state is being updated.
    pub(super) async fn check_synced(&self) -> Result<Capabilities, SnapshotError> {
        let unsynced = || unavailable("this member is disconnected or still joining");
        Ok(self.read(move |node| node.capabilities_if_synced().ok_or_else(unsynced)).await??)
    }

    pub(super) async fn ask_backend(&self, request: MembershipRequest) -> Result<Answer, Stopped> {
        self.inner.ask(|reply| Command::Backend(request, reply)).await
    }

    async fn token_epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, SnapshotError> {
        let answer = self.ask_backend(MembershipRequest::Epoch(at_least)).await?;
        if let Answer::Epoch(epoch) = answer { Ok(epoch) } else { Err(answer.into_error().into()) }
    }

    pub(super) async fn get_records(
        &self,
        keys: Vec<Key>,
    ) -> Result<Vec<Option<Record>>, SnapshotError> {
        self.read_records(MembershipRequest::Get(keys)).await
    }

    async fn read_records(
        &self,
        request: MembershipRequest,
    ) -> Result<Vec<Option<Record>>, SnapshotError> {
        let answer = self.ask_backend(request).await?;
        if let Answer::Got(records) = answer {
            Ok(records)
        } else {
            Err(answer.into_error().into())
        }
    }

    pub(super) async fn get_children(&self, ids: &[ChildId]) -> Result<Vec<Stored>, SnapshotError> {
        let keys = ids.iter().flat_map(SavedChild::keys).collect();
        let mut records = self.get_records(keys).await?.into_iter();
        Ok(std::iter::from_fn(|| Some(Stored { state: records.next()?, spec: records.next()? }))
            .collect())
    }

    /// Writes records, and returns the keys of those that lost to a stored record.
    pub(super) async fn put_records(&self, puts: &[Put]) -> Result<Vec<Key>, SnapshotError> {
        self.put_records_to(None, puts).await
    }

    /// Like [`put_records`](Self::put_records), but a `quorum` must acknowledge the records if there is one.
    async fn put_records_to(
        &self,
        quorum: Option<NonZeroU32>,
        puts: &[Put],
    ) -> Result<Vec<Key>, SnapshotError> {
        if puts.is_empty() {
            return Ok(Vec::new());
        }
        let request = match quorum {
            Some(size) => MembershipRequest::PutToQuorum(puts.to_vec(), size),
            None => MembershipRequest::Put(puts.to_vec()),
        };
        let answer = self.ask_backend(request).await?;
        let Answer::Put(outcomes) = answer else { return Err(answer.into_error().into()) };
        if outcomes.contains(&PutOutcome::Ambiguous) {
            let reason = "a write was not acknowledged".to_owned();
            return Err(MembershipError::Ambiguous { backend: "the backend", reason }.into());
        }
        let stale = puts.iter().zip(outcomes).filter(|(_, it)| *it != PutOutcome::Applied);
        Ok(stale.map(|(put, _)| put.key.clone()).collect())
    }
}
