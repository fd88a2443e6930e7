//! Takes etcd snapshots and restores them in several ways.

use std::sync::{Arc, atomic::Ordering};

use futures_util::future::join_all;

use super::{EtcdServer, TOKEN};

/// Name of the snapshot file in the server's directory.
const SNAPSHOT: &str = "snapshot";
/// How far a bumped revision exceeds the last revision before the restore.
const ABOVE: u64 = 1_000;

/// Restore options that affect whether clients can detect the restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restored {
    /// Reuses the cluster token and addresses, which preserves the cluster ID.
    pub(crate) keeps_id: bool,
    /// Bumps the revision above all earlier ones and compacts the history.
    pub(crate) bumps_revision: bool,
}

impl Restored {
    /// A new cluster ID and the snapshot's revision, as etcd's manual recommends.
    pub(crate) const NEW_ID: Self = Self { keeps_id: false, bumps_revision: false };
    /// The same cluster ID and the snapshot's revision.
    pub(crate) const SAME_ID: Self = Self { keeps_id: true, bumps_revision: false };
    /// A new cluster ID and a bumped revision, as recommended for stores with watchers.
    pub(crate) const BUMPED: Self = Self { keeps_id: false, bumps_revision: true };
    /// The same cluster ID and a bumped revision, so that neither reveals the data loss.
    pub(crate) const SAME_ID_BUMPED: Self = Self { keeps_id: true, bumps_revision: true };
    pub(crate) const ALL: [Self; 4] =
        [Self::NEW_ID, Self::SAME_ID, Self::BUMPED, Self::SAME_ID_BUMPED];
}

impl EtcdServer {
    /// Takes a snapshot, replacing any earlier one.
    pub(crate) async fn back_up(&self) {
        let snapshot = self.machine.path(SNAPSHOT);
        self.admin(&["snapshot", "save", &snapshot]).await;
    }

    /// Restores the snapshot under a new cluster ID.
    pub(crate) async fn restore(&self) {
        self.restore_as(Restored::NEW_ID).await;
    }

    pub(crate) async fn restore_as(&self, restored: Restored) {
        restore(&[self], self, restored).await;
    }

    /// Restores the snapshot into a new data directory.
    async fn unpack(&self, data: u32, token: &str) {
        let peer = format!("http://{}", self.machine.binds().peer_outside);
        let snapshot = self.machine.path(SNAPSHOT);
        let dir = self.data_dir(data);
        let args = [
            "snapshot",
            "restore",
            &snapshot,
            "--data-dir",
            &dir,
            "--name",
            &self.name,
            "--initial-cluster",
            &self.peers,
            "--initial-advertise-peer-urls",
            &peer,
            "--initial-cluster-token",
            token,
        ];
        self.admin(&args).await;
    }
}

/// Restores all `servers` of one cluster from the snapshot that `source` took.
pub(super) async fn restore(servers: &[&EtcdServer], source: &EtcdServer, restored: Restored) {
    let seen = source.revision().await;
    let data = source.data.load(Ordering::Relaxed) + 1;
    let id_from = if restored.keeps_id { source.id_from.load(Ordering::Relaxed) } else { data };
    let token = if id_from == 0 { TOKEN.to_owned() } else { format!("restored-{id_from}") };
    distribute_snapshot(servers, source);
    for server in servers {
        server.unpack(data, &token).await;
    }
    for server in servers {
        server.kill().await;
        server.data.store(data, Ordering::Relaxed);
        server.id_from.store(id_from, Ordering::Relaxed);
    }
    join_all(servers.iter().map(|server| server.launch_closed())).await;
    join_all(servers.iter().map(|server| server.ready())).await;
    if restored.bumps_revision {
        source.raise_above(seen).await;
    }
    for server in servers {
        server.open();
    }
}

/// Copies `source`'s snapshot to the other servers.
fn distribute_snapshot(servers: &[&EtcdServer], source: &EtcdServer) {
    let others: Vec<_> = servers.iter().filter(|server| !std::ptr::eq(**server, source)).collect();
    if others.is_empty() {
        return;
    }
    let snapshot = source.machine.read(SNAPSHOT);
    for server in others {
        server.machine.write(SNAPSHOT, &snapshot);
    }
}

impl EtcdServer {
    /// Emulates `etcdutl snapshot restore --bump-revision N --mark-compacted`, which needs etcd
    /// 3.5, with filler writes before clients can connect.
    async fn raise_above(&self, seen: u64) {
        let missing = (seen + ABOVE).saturating_sub(self.revision().await);
        let writes = usize::try_from(missing).expect("value out of range");
        self.advance_revision(writes).await;
        self.delete(super::gateway::KEY).await;
        self.compact().await;
    }
}

/// Borrows each server from its `Arc`.
pub(super) fn borrowed(servers: &[Arc<EtcdServer>]) -> Vec<&EtcdServer> {
    servers.iter().map(Arc::as_ref).collect()
}
