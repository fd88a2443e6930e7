//! Runs seeded random sequences of faults against three etcd servers and members with strict
//! children.
//!
//! After each fault heals, every accepted child must run exactly once and write successfully. Set
//! `POGO_OUTAGE_SEEDS=0..100` to run 100 sequences.
//!
//! The faults need a leader and its followers. The failovers of the other stores are in `redis` and `postgres`.

use std::{env, ops::Range, sync::Arc, time::Duration};

use futures_util::future::join_all;
use pogo::{ChildId, Supervisor, cluster::Batch, monitor::Health};
use pogo_runtime::internal;
use pogo_test_support::by_tier;
use tokio::time::Instant;

use crate::{
    etcd::{EtcdCluster, EtcdServer, Restored, Settings},
    fenced_writers::{Table, writing},
    members::TTL,
    proxy::Route,
    supervisors::{health, owned_by, spec, started, wait_for_members},
    wait::{eventually, throughout},
};

const SEEDS: &str = "POGO_OUTAGE_SEEDS";
const FAULTS: usize = 4;
const CHILDREN: usize = 50;
const NAMES: [&str; 5] = ["ash", "birch", "cedar", "elm", "fir"];
const QUOTA: u64 = 16 << 20;
/// Recovery timeout after a fault. It covers lease expiry, rejoining and waiting for other members.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// A seeded random number generator (`SplitMix64`).
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, count: usize) -> usize {
        let count = u64::try_from(count).expect("value out of range");
        usize::try_from(self.next() % count).expect("value out of range")
    }

    fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// A fault that is injected and later healed.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The leader's disk hangs.
    Hung,
    /// The leader is killed.
    Killed,
    /// This many servers are paused.
    Paused(usize),
    /// A member is cut off from all servers.
    Cut(usize),
    /// No server takes writes, and a member loses its connections.
    Full(usize),
    /// The servers are restored from the snapshot taken during setup.
    Restored(Restored),
}

impl Fault {
    fn draw(draw: &mut Rng, members: usize) -> Self {
        match draw.below(6) {
            0 => Self::Hung,
            1 => Self::Killed,
            2 => Self::Paused(1 + draw.below(3)),
            3 => Self::Cut(draw.below(members)),
            4 => Self::Full(draw.below(members)),
            _ => Self::Restored(draw.of(&Restored::ALL)),
        }
    }
}

struct Plan {
    cluster: EtcdCluster,
    /// The server that took the snapshot.
    source: Arc<EtcdServer>,
    members: Vec<Supervisor>,
    routes: Vec<Route>,
    table: Table,
    accepted: Vec<ChildId>,
}

impl Plan {
    async fn begin(seed: u64, count: usize) -> Self {
        let settings = Settings { quota_bytes: Some(QUOTA), ..Settings::default() };
        let cluster = EtcdCluster::start_with(settings).await;
        let name = format!("plan-{seed}");
        let table = Table::default();
        let mut routes = Vec::new();
        for _ in 0..count {
            routes.push(cluster.route().await);
        }
        let members = NAMES.iter().zip(&routes);
        let members =
            members.map(|(it, route)| started(writing(&route.endpoints(), &name, it, &table)));
        let members = join_all(members).await;
        wait_for_members(&members.iter().collect::<Vec<_>>()).await;
        let source = cluster.leader().await;
        let mut plan = Self { cluster, source, members, routes, table, accepted: Vec::new() };
        let ids: [ChildId; CHILDREN] = owned_by("any", &["any"]);
        let (before, after) = ids.split_at(CHILDREN / 2);
        plan.start(before).await;
        plan.settles("the begin").await;
        plan.source.back_up().await;
        plan.start(after).await;
        plan.settles("the begin").await;
        plan
    }

    async fn start(&mut self, ids: &[ChildId]) {
        let specs = ids.iter().map(spec);
        for result in self.members[0].start_children(specs, Batch::EachAlone).await {
            result.expect("start failed");
        }
        self.accepted.extend_from_slice(ids);
    }

    /// Tries to start a child during a fault, and tracks it if the start is acknowledged.
    async fn tries_to_start(&mut self, by: usize, number: usize) {
        let id = ChildId::new(format!("during-{number}")).expect("valid id");
        if self.members[by].start_child(spec(&id)).await.is_ok() {
            self.accepted.push(id);
        }
    }

    async fn run_fault(&mut self, fault: Fault, duration: Duration, by: usize, number: usize) {
        let leader = self.cluster.leader().await;
        let affected = self.inject(fault, leader).await;
        self.check_during_fault(duration, by, number).await;
        self.heal(fault, &affected).await;
        self.cluster.ready().await;
    }

    /// Injects `fault`. Returns the affected server, or else the leader.
    async fn inject(&self, fault: Fault, leader: Arc<EtcdServer>) -> Arc<EtcdServer> {
        match fault {
            Fault::Hung => return self.cluster.hang_leader().await,
            Fault::Killed => leader.kill().await,
            Fault::Paused(count) => {
                join_all(self.first(count).iter().map(|server| server.pause())).await;
            }
            Fault::Cut(member) => self.routes[member].cut_off(),
            Fault::Full(member) => {
                leader.fill().await;
                self.routes[member].break_connections();
            }
            Fault::Restored(restored) => self.cluster.restore_as(&self.source, restored).await,
        }
        leader
    }

    async fn heal(&self, fault: Fault, affected: &EtcdServer) {
        match fault {
            Fault::Hung => affected.release_disk(),
            Fault::Killed => affected.launch().await,
            Fault::Paused(count) => {
                join_all(self.first(count).iter().map(|server| server.unpause())).await;
            }
            Fault::Cut(member) => self.routes[member].reconnect(),
            Fault::Full(_) => self.cluster.free_space().await,
            Fault::Restored(_) => {}
        }
    }

    fn first(&self, count: usize) -> &[Arc<EtcdServer>] {
        &self.cluster.servers()[..count]
    }

    async fn check_during_fault(&mut self, duration: Duration, by: usize, number: usize) {
        let end = Instant::now() + duration;
        self.tries_to_start(by, number).await;
        let table = self.table.clone();
        let left = end.saturating_duration_since(Instant::now());
        throughout("no child runs twice", left, || {
            table.assert_strict();
            Ok::<_, ()>(())
        })
        .await;
    }

    /// Waits until all members are healthy and every accepted child is listed and runs once.
    async fn settles(&self, after: &str) {
        let begun = Instant::now();
        eventually(&format!("all is well after {after}"), SETTLED_WITHIN, || async {
            for member in &self.members {
                let health = health(member).await;
                if health != Health::Healthy {
                    return Err(format!("{health:?}"));
                }
                for id in &self.accepted {
                    if internal::lookup_child(member, id).await.expect("lookup failed").is_none() {
                        return Err(format!("{id} is lost"));
                    }
                }
            }
            self.table.takes_writes_of(&self.accepted).map_err(|missing| format!("{missing:#?}"))
        })
        .await;
        self.table.assert_strict();
        println!("    all is well after {:.1?}", begun.elapsed());
    }
}

async fn run(seed: u64) {
    let mut draw = Rng(seed);
    let count = 3 + draw.below(3);
    println!("seed {seed}: {count} members. `{SEEDS}={seed}..{}` repeats it", seed + 1);
    let mut plan = Plan::begin(seed, count).await;
    for number in 0..FAULTS {
        let fault = Fault::draw(&mut draw, count);
        let duration = TTL / 2 * u32::try_from(1 + draw.below(5)).expect("value out of range");
        let by = draw.below(count);
        println!("  seed {seed}: {fault:?} for {duration:?}");
        plan.run_fault(fault, duration, by, number).await;
        plan.settles(&format!("{fault:?} for {duration:?}, seed {seed}")).await;
    }
    join_all(plan.members.iter().map(Supervisor::shutdown)).await;
}

fn seeds() -> Range<u64> {
    let Ok(chosen) = env::var(SEEDS) else { return 0..by_tier(1, 3) };
    let range =
        chosen.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.unwrap_or_else(|| panic!("{SEEDS} is {chosen:?}: expected FROM..TO"))
}

/// Runs the seeds sequentially to limit machine load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_accepted_child_runs_once_after_each_fault_of_a_random_plan() {
    for seed in seeds() {
        run(seed).await;
    }
}
