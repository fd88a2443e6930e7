//! Calls children while members are killed, drained and disconnected from the store. Each
//! acknowledged call must count exactly once, errors must be of an expected kind, and no call may
//! hang.

use std::{fs, time::Duration};

use pogo_test_support::by_tier;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::{
    etcd::EtcdServer,
    members::{TTL, WITHIN},
    proxy::Route,
    redis::RedisServer,
    strict::Process,
    wait::{eventually, throughout},
};

/// Number of members that make calls. They are never killed.
const CALLING_MEMBERS: usize = 3;
/// Indices of the members that are killed and drained.
const VICTIMS: [usize; 2] = [3, 4];
const MEMBERS: usize = 6;
/// Pause between faults. A crash within a second of a child's start counts toward its quarantine.
const SETTLE_TIME: Duration = Duration::from_millis(2500);

struct Cluster {
    scheme: &'static str,
    members: Vec<Process>,
    /// Each member's route to the store.
    routes: Vec<Route>,
    reports: TempDir,
}

impl Cluster {
    fn start(&self, at: usize) -> Process {
        let [endpoint] = self.routes[at].endpoints().try_into().expect("one server");
        let scheme = self.scheme;
        let ttl = TTL.as_secs();
        let url = format!("{scheme}://{endpoint}/counters?new=yes&ttl={ttl}s&calls=127.0.0.1:0");
        let name = format!("m{at}");
        let clients = CALLING_MEMBERS.to_string();
        let reports = self.reports.path().to_str().expect("a path in UTF-8");
        let asks = if at < CALLING_MEMBERS { &[reports, &clients][..] } else { &[] };
        Process::start("counting_member", &[&[url.as_str(), &name, "strict"][..], asks].concat())
    }

    /// Asserts that the calling members keep running for `duration`.
    async fn assert_callers_survive(&mut self, duration: Duration) {
        let clients = &mut self.members[..CALLING_MEMBERS];
        throughout("the calling members stay alive", duration, || {
            clients.iter_mut().try_for_each(|it| match it.end() {
                None => Ok(()),
                Some(ended) => Err(format!("{ended:?}: {:?}", it.since(None))),
            })
        })
        .await;
    }

    async fn ends(&mut self, at: usize, signal: Signal) {
        self.members[at].signal(signal);
        let member = std::sync::Mutex::new(&mut self.members[at]);
        eventually("the process ends", WITHIN, || async {
            member.lock().expect("no panic under this lock").end().ok_or("it lives")
        })
        .await;
    }
}

async fn count_calls_under_faults(scheme: &'static str, routes: Vec<Route>) {
    let reports = tempfile::tempdir().expect("failed to create directory");
    let mut cluster = Cluster { scheme, members: Vec::new(), routes, reports };
    for at in 0..MEMBERS {
        let member = cluster.start(at);
        cluster.members.push(member);
    }
    for client in &cluster.members[..CALLING_MEMBERS] {
        eventually("the member makes calls", Duration::from_secs(60), || async {
            client.last("has begun to ask").ok_or_else(|| client.since(None))
        })
        .await;
    }
    let rounds = by_tier(2, 4);
    for round in 0..rounds {
        for (victim, signal) in VICTIMS.into_iter().zip([Signal::KILL, Signal::TERM]) {
            cluster.ends(victim, signal).await;
            cluster.assert_callers_survive(TTL).await;
            cluster.members[victim] = cluster.start(victim);
            eventually("the member rejoins", WITHIN, || async {
                cluster.members[victim].last("takes part").ok_or("it does not")
            })
            .await;
            cluster.assert_callers_survive(SETTLE_TIME).await;
        }
        // Alternate between isolating a non-calling and a calling member.
        let cut_off = [5, 2][round % 2];
        cluster.routes[cut_off].cut_off();
        cluster.assert_callers_survive(TTL * 2).await;
        cluster.routes[cut_off].reconnect();
        cluster.assert_callers_survive(SETTLE_TIME).await;
    }
    fs::write(cluster.reports.path().join("stop"), "").expect("failed to write stop file");
    let mut counted = Vec::new();
    for client in &cluster.members[..CALLING_MEMBERS] {
        let line = eventually("all calls are counted", WITHIN * 4, || async {
            client.last("counted:").ok_or_else(|| client.since(None))
        });
        counted.push(line.await.1);
    }
    let line = &counted[0];
    println!("{scheme}, {rounds} rounds: {line}");
}

#[tokio::test]
async fn calls_on_etcd_count_once_despite_kills_drains_and_partitions() {
    let server = EtcdServer::start().await;
    let mut routes = Vec::new();
    for _ in 0..MEMBERS {
        routes.push(server.route().await);
    }
    count_calls_under_faults("etcd", routes).await;
}

#[tokio::test]
async fn calls_on_redis_count_once_despite_kills_drains_and_partitions() {
    let server = RedisServer::start().await;
    let mut routes = Vec::new();
    for _ in 0..MEMBERS {
        routes.push(server.route().await);
    }
    count_calls_under_faults("redis", routes).await;
}
