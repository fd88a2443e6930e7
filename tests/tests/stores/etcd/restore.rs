//! Snapshots, and the ways in which operators put them in the place of what there is.

use std::sync::{Arc, atomic::Ordering};

use futures_util::future::join_all;

use super::{EtcdServer, TOKEN, gateway::burst};

/// The file of a snapshot, beside its server.
const SNAPSHOT: &str = "snapshot";
/// By how much a revision that was raised is above any that was seen.
const ABOVE: u64 = 1_000;

/// What tells a restored store from the one that was backed up, besides what it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restored {
    /// It has the token and the addresses that it had, and so its id.
    pub(crate) keeps_id: bool,
    /// Its revision is above any that was seen, and everything below is compacted away.
    pub(crate) is_raised: bool,
}

impl Restored {
    /// As etcd's manual says: it is another cluster then, with an old revision.
    pub(crate) const ADVISED: Self = Self { keeps_id: false, is_raised: false };
    /// With all settings as they were.
    pub(crate) const ALIKE: Self = Self { keeps_id: true, is_raised: false };
    /// As the manual says for stores that somebody watches.
    pub(crate) const RAISED: Self = Self { keeps_id: false, is_raised: true };
    /// Neither its id nor its revision tells that anything was lost.
    pub(crate) const UNNOTICED: Self = Self { keeps_id: true, is_raised: true };
    pub(crate) const ALL: [Self; 4] = [Self::ADVISED, Self::ALIKE, Self::RAISED, Self::UNNOTICED];
}

impl EtcdServer {
    /// Takes a snapshot of all that it has; another takes its place.
    pub(crate) async fn back_up(&self) {
        let snapshot = self.machine.path(SNAPSHOT);
        self.does(&["snapshot", "save", &snapshot]).await;
    }

    /// Puts the snapshot in the place of what it has now, as etcd's manual says: it is another cluster then.
    pub(crate) async fn restore(&self) {
        self.restore_as(Restored::ADVISED).await;
    }

    pub(crate) async fn restore_as(&self, restored: Restored) {
        restore(&[self], self, restored).await;
    }

    /// Makes a folder of data out of the snapshot, beside what it has now.
    async fn unpack(&self, data: u32, token: &str) {
        let peer = format!("http://{}", self.machine.binds().peer_outside);
        let snapshot = self.machine.path(SNAPSHOT);
        let folder = self.data_folder(data);
        let words = [
            "snapshot",
            "restore",
            &snapshot,
            "--data-dir",
            &folder,
            "--name",
            &self.name,
            "--initial-cluster",
            &self.peers,
            "--initial-advertise-peer-urls",
            &peer,
            "--initial-cluster-token",
            token,
        ];
        self.does(&words).await;
    }
}

/// Restores all `servers` of one cluster from the snapshot that `source` took.
pub(super) async fn restore(servers: &[&EtcdServer], source: &EtcdServer, restored: Restored) {
    let seen = source.revision().await;
    let data = source.data.load(Ordering::Relaxed) + 1;
    let id_from = if restored.keeps_id { source.id_from.load(Ordering::Relaxed) } else { data };
    let token = if id_from == 0 { TOKEN.to_owned() } else { format!("restored-{id_from}") };
    hand_out(servers, source);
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
    if restored.is_raised {
        source.raise_above(seen).await;
    }
    for server in servers {
        server.open();
    }
}

/// Puts the snapshot of `source` beside each of the others.
fn hand_out(servers: &[&EtcdServer], source: &EtcdServer) {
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
    /// What `etcdutl snapshot restore --bump-revision N --mark-compacted` does, which etcd has only since 3.5: here by
    /// as many writes as it takes, before any client can reach the server.
    async fn raise_above(&self, seen: u64) {
        let missing = (seen + ABOVE).saturating_sub(self.revision().await);
        let writes = usize::try_from(missing).expect("it is small");
        let taken = burst(self.operators_address(), writes, 1).await;
        assert_eq!(taken, writes, "the revision is not raised");
        self.delete(super::gateway::KEY).await;
        self.compact().await;
    }
}

/// As references, for what takes servers however they are held.
pub(super) fn borrowed(servers: &[Arc<EtcdServer>]) -> Vec<&EtcdServer> {
    servers.iter().map(Arc::as_ref).collect()
}
