//! Seals the list of voters, so that a machine of the lost cluster cannot undo a restore (R42).

use bytes::Bytes;

use super::SnapshotError;
use crate::{
    id::BootId,
    membership::{Expect, Put, QuorumHealth},
    record::{Record, Stage, Stamp, Version},
    runtime::handle::supervisor::Supervisor,
};

impl<B> Supervisor<B> {
    /// Writes the seal of the current list to a quorum. Does nothing if the cluster has no list. The write is idempotent.
    pub(super) async fn seal_voter_list(&self) -> Result<(), SnapshotError> {
        let health = self.read(|node| node.quorum_health().cloned()).await?;
        let Some(QuorumHealth { seal_key: Some(key), needed, .. }) = health else { return Ok(()) };

        // The key names the list, so every writer can use the same record.
        let version = Version::of(1, BootId::from_random(0), Some(&[]));
        let stamp = Stamp { version, stage: Stage::Live };
        let record = Record { stamp, value: Some(Bytes::new()) };
        let puts = [Put { key, record, expect: Expect::Newer }];

        self.retrying(|| self.put_records_to(Some(needed), &puts)).await?;
        Ok(())
    }
}
