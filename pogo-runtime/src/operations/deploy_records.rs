//! Stores the records with which deploys are rolled back. `pogo-http` defines their content.
//!
//! A backend cannot list keys, so the records use a fixed number of slots: `deploy/0`, `deploy/1` and so on.

use bytes::Bytes;
use pogo_core::record::{Key, Record, Stamp};

use super::snapshot::SnapshotError;
use crate::handle::supervisor::Supervisor;

fn key(slot: usize) -> Key {
    Key::new(format!("deploy/{slot}"))
}

/// Reads the first `slots` deploy records from the backend.
///
/// # Errors
/// Returns [`SnapshotError`] if the supervisor has stopped, or if the read keeps failing for 30 s.
///
/// # Cancel safety
/// This method is cancel safe.
pub async fn deploy_records<B>(
    member: &Supervisor<B>,
    slots: usize,
) -> Result<Vec<Option<Record>>, SnapshotError> {
    let member = &member.access();
    Ok(member.retrying(|| member.get_records((0..slots).map(key).collect())).await?)
}

/// Reads one deploy record from the backend.
///
/// # Errors
/// Returns [`SnapshotError`] if the supervisor has stopped, or if the read keeps failing for 30 s.
///
/// # Cancel safety
/// This method is cancel safe.
pub async fn deploy_record<B>(
    member: &Supervisor<B>,
    slot: usize,
) -> Result<Option<Record>, SnapshotError> {
    let member = &member.access();
    Ok(member.retrying(|| member.get_records(vec![key(slot)])).await?.pop().flatten())
}

/// Replaces the deploy record that has the stamp `stored`, or deletes it if `value` is `None`. Returns `false` if
/// the slot has changed since it was read.
///
/// # Errors
/// Returns [`SnapshotError`] if the supervisor has stopped, or if the write is refused or keeps failing for 30 s.
///
/// # Cancel safety
/// If the future is dropped, the record may or may not be written.
pub async fn replace_deploy_record<B>(
    member: &Supervisor<B>,
    slot: usize,
    stored: Option<Stamp>,
    value: Option<Bytes>,
) -> Result<bool, SnapshotError> {
    Ok(member.access().replace_record(key(slot), stored, value).await?)
}
