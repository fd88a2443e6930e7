//! Exhausts etcd's storage quota and reclaims the space.

use std::time::Duration;

use futures_util::future::join_all;

use super::{
    EtcdServer,
    gateway::{KEY, burst},
};
use crate::wait::eventually;

/// Bytes per filler write. Larger or concurrent writes can stall a busy server until strict children stop.
const CHUNK: usize = 100_000;
/// Upper bound on the size of an empty database.
const EMPTY_BYTES: u64 = 4 << 20;
const WITHIN: Duration = Duration::from_secs(30);

impl EtcdServer {
    /// Writes until the server raises its NOSPACE alarm. Requires a small `quota_bytes`.
    pub(crate) async fn fill(&self) {
        assert!(self.settings.quota_bytes.is_some(), "filling the store needs a small quota");
        eventually("the store is full", WITHIN, || async {
            while burst(self.operators_address(), 1, CHUNK).await == 1 {}
            let alarms = self.admin(&["alarm", "list"]).await;
            if alarms.contains("NOSPACE") { Ok(()) } else { Err(alarms) }
        })
        .await;
    }

    /// Reverts [`fill`](Self::fill) on a single server.
    pub(crate) async fn free_space(&self) {
        free_space(&[self]).await;
    }

    /// Adds at least `bytes` of history, which a compaction discards once the filler is overwritten.
    pub(crate) async fn grow_history(&self, bytes: u64) {
        // Large values would leave many free pages, which count towards the quota.
        const VALUE_BYTES: usize = 20_000;
        let writes = usize::try_from(bytes).expect("value out of range").div_ceil(VALUE_BYTES);
        let accepted = burst(self.operators_address(), writes, VALUE_BYTES).await;
        assert_eq!(accepted, writes, "the store is full");
    }

    /// Returns the database size in bytes.
    async fn bytes(&self) -> u64 {
        let status = self.json(&["endpoint", "status"]).await;
        status[0]["Status"]["dbSize"].as_u64().expect("missing dbSize")
    }
}

/// Deletes the filler data, compacts, defragments and clears the alarm.
pub(super) async fn free_space(servers: &[&EtcdServer]) {
    let Some(first) = servers.first() else { return };
    first.delete(KEY).await;
    first.compact().await;
    // Compaction is asynchronous, so repeat the defragmentation until the database shrinks.
    join_all(servers.iter().map(|server| {
        eventually("the store has free space", WITHIN, || async {
            server.admin(&["defrag"]).await;
            let bytes = server.bytes().await;
            if bytes < EMPTY_BYTES { Ok(()) } else { Err(bytes) }
        })
    }))
    .await;
    first.admin(&["alarm", "disarm"]).await;
}
