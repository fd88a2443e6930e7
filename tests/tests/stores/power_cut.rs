//! Kills and restarts all members and servers at once.

use std::time::Duration;

use pogo::Supervisor;
use tempfile::TempDir;

use crate::{
    each_store::{Store, on_each_store, short_ttl},
    etcd::EtcdCluster,
    strict::Process,
    temp_dirs::temp_dir,
    wait::eventually,
};

const MEMBERS: usize = 12;
/// Timeout for twelve processes to rejoin after their old leases expire.
const BACK_WITHIN: Duration = Duration::from_secs(60);

struct Members {
    url: String,
    database: String,
    running: Vec<Process>,
}

impl Members {
    fn new(store: Store, endpoints: &[String], dir: &TempDir) -> Self {
        let url = store.url(endpoints, "power-cut", &short_ttl());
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
    async fn all_take_part(&mut self) {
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

        // On a busy machine, a member can lose its short lease, and is not listed until it has rejoined.
        let client = Supervisor::builder("singleton").backend(&self.url).client();
        let client = client.join_timeout(BACK_WITHIN).start().await.expect("start failed");
        let expected: Vec<_> = (0..MEMBERS).map(|at| format!("member-{at:02}")).collect();

        eventually("all members have their names", BACK_WITHIN, || async {
            let members = client.members().await.expect("members failed");
            let others = members.iter().filter(|member| !member.is_me);
            let mut names: Vec<_> = others.map(|member| member.id.name.to_string()).collect();
            names.sort();
            if names == expected { Ok(()) } else { Err(names) }
        })
        .await;
        client.shutdown().await;
    }
}

async fn members_regain_their_names_after_a_power_failure_with_one_server(store: Store) {
    let server = store.start().await;
    let dir = temp_dir();
    let mut members = Members::new(store, &server.endpoints(), &dir);
    members.start();
    members.all_take_part().await;

    members.running.clear();
    server.kill().await;
    members.start();
    server.start_again().await;
    members.all_take_part().await;
}

/// Only etcd elects a leader after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_regain_their_names_after_a_power_failure_with_three_servers() {
    let cluster = EtcdCluster::start().await;
    let dir = temp_dir();
    let mut members = Members::new(Store::Etcd, &cluster.endpoints(), &dir);
    members.start();
    members.all_take_part().await;

    members.running.clear();
    cluster.kill().await;
    cluster.launch().await;
    members.start();
    members.all_take_part().await;
}

on_each_store! {
    etcd: soak, redis: soak, postgres: default;
    members_regain_their_names_after_a_power_failure_with_one_server,
}
