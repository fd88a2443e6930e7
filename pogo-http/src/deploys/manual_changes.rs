//! Finds the children that an operator has replaced or stopped since the latest deploy.
//!
//! The first such request stores the child's id as a marker, in the slot after those of the deploys. The next deploy
//! deletes it. This orders the two without a clock, and costs later requests only a read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{id::ChildId, invisible::Escaped};
use pogo_runtime::{SnapshotError, Supervisor, internal};
use tokio::time::timeout;

use super::{format::Deploy, retention::SLOTS};
use crate::{LOG, error::ApiError};

const MARKER_SLOT: usize = SLOTS;
/// How long the marker may delay the response to a change that has succeeded.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Records that `child` was replaced or stopped outside a deploy.
pub(crate) async fn mark(supervisor: &Supervisor<()>, child: &ChildId) {
    let value = Some(child.to_string().into());
    if !matches!(timeout(TIMEOUT, write(supervisor, value)).await, Ok(Ok(()))) {
        tracing::warn!(target: LOG, child = %Escaped(child), "cannot record a manual change; `pogo rollback` may not notice it");
    }
}

/// Deletes the marker. After a failure, a rollback only asks for a needless confirmation.
pub(super) async fn clear(supervisor: &Supervisor<()>) {
    drop(timeout(TIMEOUT, write(supervisor, None)).await);
}

async fn write(supervisor: &Supervisor<()>, value: Option<Bytes>) -> Result<(), SnapshotError> {
    let stored = internal::deploy_record(supervisor, MARKER_SLOT).await?;
    if stored.as_ref().is_some_and(|it| it.value.is_some()) != value.is_some() {
        internal::replace_deploy_record(supervisor, MARKER_SLOT, stored.map(|it| it.stamp), value)
            .await?;
    }
    Ok(())
}

/// Returns the marked child, and those whose spec contradicts their deploy, as after a change through the library.
pub(super) async fn find(
    supervisor: &Supervisor<()>,
    deploys: &[Deploy],
) -> Result<BTreeSet<ChildId>, ApiError> {
    let marker = internal::deploy_record(supervisor, MARKER_SLOT).await?.and_then(|it| it.value);
    let first = marker.and_then(|it| std::str::from_utf8(&it).ok()?.parse().ok());
    let specs = supervisor.specs().await?;
    // The latest deploy has deleted those of these changes that were out of date by then.
    let changes: BTreeMap<_, _> =
        deploys.iter().filter(|it| it.finished).flat_map(|it| &it.changes).collect();
    let replaced =
        specs.iter().filter(|spec| changes.get(&spec.id).is_some_and(|it| it.is_replaced_by(spec)));
    Ok(replaced.map(|spec| spec.id.clone()).chain(first).collect())
}
