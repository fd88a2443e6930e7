//! Kills and restarts all members and etcd servers at once.

use std::time::Duration;

use tempfile::TempDir;

use crate::{
    etcd::{EtcdCluster, EtcdServer},
    strict::Process,
    temp_dirs::temp_dir,
    wait::eventually,
};

const MEMBERS: usize = 12;
/// Timeout for twelve processes to rejoin after their old leases expire.
const BACK_WITHIN: Duration = Duration::from_secs(60);

/// Key prefix of the member records in etcd.
const PRESENCES: &str = "/pogo/power-cut/v1/singleton/m/";

struct Members {
    url: String,
    database: String,
    running: Vec<Process>,
}

impl Members {
    fn new(endpoints: &[String], dir: &TempDir) -> Self {
        let url = format!("etcd://{}/power-cut?new=yes&ttl=3s", endpoints.join(","));
        let database = dir.path().join("ledger.db").display().to_string();
        Self { url, database, running: Vec::new() }
    }

    fn start(&mut self) {
        let start = |at| {
            let name = format!("member-{at:02}");
            Process::start("strict_singleton", &[&self.url, &name, &self.database])
        };
        self.running = (0..MEMBERS).map(start).collect();
    }

    /// Waits until all members have joined, and asserts that none has exited.
    async fn all_take_part(&mut self, server: &EtcdServer) {
        let running = std::sync::Mutex::new(&mut self.running);
        eventually("all members are active", BACK_WITHIN, || async {
            let mut away = Vec::new();
            for (at, member) in
                running.lock().expect("no panic under this lock").iter_mut().enumerate()
            {
                let end = member.end();
                assert!(end.is_none(), "member {at} exited with {end:?}; see its log above");
                if member.last("takes part").is_none() {
                    away.push(at);
                }
            }
            if away.is_empty() { Ok(()) } else { Err(away) }
        })
        .await;
        let names = (0..MEMBERS).map(|at| format!("{PRESENCES}member-{at:02}"));
        assert_eq!(server.keys(PRESENCES).await, names.collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_regain_their_names_after_a_power_failure_with_one_server() {
    let server = EtcdServer::start().await;
    let dir = temp_dir();
    let mut members = Members::new(&[server.endpoint()], &dir);
    members.start();
    members.all_take_part(&server).await;

    members.running.clear();
    server.kill().await;
    server.launch().await;
    members.start();
    members.all_take_part(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_regain_their_names_after_a_power_failure_with_three_servers() {
    let cluster = EtcdCluster::start().await;
    let dir = temp_dir();
    let mut members = Members::new(&cluster.endpoints(), &dir);
    members.start();
    members.all_take_part(&cluster.servers()[0]).await;

    members.running.clear();
    cluster.kill().await;
    cluster.launch().await;
    members.start();
    members.all_take_part(&cluster.servers()[0]).await;
}
