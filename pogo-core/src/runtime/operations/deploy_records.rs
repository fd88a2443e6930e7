//! Stores the records with which deploys are rolled back. `pogo-http` defines their content.
//!
//! A backend cannot list keys, so the records use a fixed number of slots: `deploy/0`, `deploy/1` and so on.

use bytes::Bytes;

use super::snapshot::SnapshotError;
use crate::{
    membership::{Expect, Put},
    node::Feature,
    record::{Key, Record, Stage, Stamp, Version},
    runtime::{error::Stopped, handle::supervisor::Supervisor},
};

fn key(slot: usize) -> Key {
    Key::new(format!("deploy/{slot}"))
}

impl<B> Supervisor<B> {
    /// Returns whether no live member would report a deploy record as garbage.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn supports_deploy_records(&self) -> Result<bool, Stopped> {
        self.read(|node| node.all_support(Feature::DeployRecords)).await
    }

    /// Reads the first `slots` deploy records from the backend.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if the read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn deploy_records(&self, slots: usize) -> Result<Vec<Option<Record>>, SnapshotError> {
        self.retrying(|| self.get_records((0..slots).map(key).collect())).await
    }

    /// Reads one deploy record from the backend.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if the read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn deploy_record(&self, slot: usize) -> Result<Option<Record>, SnapshotError> {
        Ok(self.retrying(|| self.get_records(vec![key(slot)])).await?.pop().flatten())
    }

    /// Replaces the deploy record that has the stamp `stored`, or deletes it if `value` is `None`. Returns `false` if
    /// the slot has changed since it was read.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if the write is refused or keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record may or may not be written.
    #[doc(hidden)]
    pub async fn replace_deploy_record(
        &self,
        slot: usize,
        stored: Option<Stamp>,
        value: Option<Bytes>,
    ) -> Result<bool, SnapshotError> {
        self.replace_record(key(slot), stored, value).await
    }

    /// Like [`replace_deploy_record`](Self::replace_deploy_record), for any key.
    pub(super) async fn replace_record(
        &self,
        key: Key,
        stored: Option<Stamp>,
        value: Option<Bytes>,
    ) -> Result<bool, SnapshotError> {
        let now = self.clock().now().wall.as_millis();
        let hlc = stored.map_or(now, |it| now.max(it.version.hlc.saturating_add(1)));
        let version = Version::of(hlc, self.me().await?.id.boot, value.as_deref());
        let record = Record { stamp: Stamp { version, stage: Stage::Live }, value };
        let expect = stored.map_or(Expect::Absent, Expect::Exactly);
        let puts = [Put { key, record, expect }];
        Ok(self.retrying(|| self.put_records(&puts)).await?.is_empty())
    }
}
