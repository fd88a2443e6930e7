//! Wallets transfer money on each backend while snapshots are saved. Each snapshot restores the same total on another backend.

use std::{
    io::Cursor,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Supervisor,
    entity::{Context, Entity, EntityRef, Handlers, Reply},
    snapshot::{RestoreOptions, SnapshotFile},
};
use pogo_conformance::free_address;
use pogo_runtime::internal;
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::{
    each_store::{Store, on_each_store},
    etcd::EtcdServer,
    postgres::PostgresServer,
    redis::RedisServer,
    wait::eventually,
};

const BACKENDS: [&str; 5] = ["gossip", "postgres", "redis", "libp2p", "etcd"];
const OPENING: i64 = 1_000;
const WITHIN: Duration = Duration::from_secs(120);
/// The number of transfers that are requested at the same time.
const CUSTOMERS: usize = 8;

#[derive(Default, Serialize, Deserialize)]
struct Wallet(i64);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Wallet {
    async fn add(&mut self, cents: i64, _: &mut Context<Self>) -> Reply<i64> {
        self.0 += cents;
        Ok(self.0)
    }

    async fn pay(&mut self, to: usize, cx: &mut Context<Self>) -> Reply<()> {
        self.0 -= 1;
        let receiver = Self::named(cx.supervisor(), to).unwrap();
        _ = cx.send(receiver.write(Self::add, 1));
        Ok(())
    }
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).write("pay", Self::pay)
    }
}

fn wallet(member: &Supervisor, at: usize) -> EntityRef<Wallet> {
    Wallet::named(member, at).unwrap()
}

fn count() -> usize {
    by_tier(24, 200)
}

struct Servers {
    redis: Arc<RedisServer>,
    etcd: Arc<EtcdServer>,
    postgres: Arc<PostgresServer>,
}

impl Servers {
    async fn start() -> Self {
        let (redis, etcd, postgres) =
            tokio::join!(RedisServer::start(), EtcdServer::start(), PostgresServer::start());
        Self { redis, etcd, postgres }
    }

    /// Starts three members of a new cluster.
    async fn cluster(&self, backend: &str, name: &str) -> Vec<Supervisor> {
        let seed = free_address().unwrap();
        let store = |endpoint| format!("{backend}://{endpoint}/{name}?new=yes&calls=127.0.0.1:0");
        let seeds = if backend == "gossip" { "seeds" } else { "bootstrap" };
        let mut members = Vec::new();
        for at in 0..3 {
            let url = match (backend, at) {
                ("redis", _) => store(self.redis.endpoint()),
                ("etcd", _) => store(self.etcd.endpoint()),
                ("postgres", _) => {
                    self.postgres.url(&format!("cluster={name}&ttl=5s&calls=127.0.0.1:0"))
                }
                (_, 0) => format!("{backend}://{seed}?preset=lan&quorum=2&accept_loss=yes"),
                // Members with equal URLs would share one endpoint.
                _ => {
                    let own = free_address().unwrap();
                    format!("{backend}://{own}?preset=lan&quorum=2&accept_loss=yes&{seeds}={seed}")
                }
            };
            let builder = Supervisor::builder("bank").backend(&url).name(format!("m{at}"));
            members.push(builder.kind(Wallet::kind(())).start().await.unwrap());
        }
        for member in &members {
            member.ready().await.unwrap();
        }
        members
    }
}

#[derive(Default)]
struct Load {
    transfers: AtomicUsize,
    is_over: AtomicBool,
}

impl Load {
    async fn transfer(self: Arc<Self>, member: Supervisor) {
        while !self.is_over.load(Relaxed) {
            let number = self.transfers.fetch_add(1, Relaxed);
            let from = number % count();
            let to = (from + 1 + number / count() % (count() - 1)) % count();
            let paid = wallet(&member, from).write(Wallet::pay, to).within(WITHIN).await;
            paid.expect("no call should fail during a save");
        }
    }
}

pub(crate) async fn save(member: &Supervisor) -> Vec<u8> {
    let mut stream = member.stream_snapshot().await.unwrap().allow_inexact();
    let mut file = Vec::new();
    while let Some(chunk) = stream.next_chunk().await.unwrap() {
        file.extend_from_slice(&chunk);
    }
    file
}

async fn save_under_load(
    members: &[Supervisor],
    save: impl AsyncFn(&Supervisor) -> Vec<u8>,
) -> Vec<Vec<u8>> {
    for at in 0..count() {
        wallet(&members[0], at).write(Wallet::add, OPENING).within(WITHIN).await.unwrap();
    }
    let load = Arc::<Load>::default();
    let customer = |member: &Supervisor| Arc::clone(&load).transfer(member.clone());
    let customers: JoinSet<_> = members.iter().cycle().take(CUSTOMERS).map(customer).collect();
    let mut files = Vec::new();
    for member in members.iter().cycle().take(by_tier(2, 10)) {
        let goal = load.transfers.load(Relaxed) + count();
        eventually("the transfers continue", WITHIN, || async {
            (load.transfers.load(Relaxed) >= goal).then_some(()).ok_or(())
        })
        .await;
        files.push(save(member).await);
    }
    load.is_over.store(true, Relaxed);
    customers.join_all().await;
    files
}

/// Returns the sum of the balances once every transfer has been delivered.
async fn total(member: &Supervisor) -> i64 {
    for at in 0..count() {
        let id = wallet(member, at).id().clone();
        eventually("the outbox is empty", WITHIN, || async {
            let state =
                internal::stored_state(member, &id).await.ok().flatten().ok_or("no state")?;
            let state: Value = serde_json::from_slice(&state).unwrap();
            let Some(to) = state["outbox"][0]["to"]["entity"]["id"].as_str() else { return Ok(()) };
            let receiver = member.lookup(&to.parse().unwrap()).await;
            Err(format!("from {:?} to {receiver:?}", member.lookup(&id).await))
        })
        .await;
    }
    let mut total = 0;
    for at in 0..count() {
        total += wallet(member, at).write(Wallet::add, 0).within(WITHIN).await.unwrap();
    }
    total
}

async fn restores_elsewhere(source: &str) {
    let servers = Box::pin(Servers::start()).await;
    let members = servers.cluster(source, "source").await;
    let files = save_under_load(&members, save).await;
    join_all(members.iter().map(Supervisor::shutdown)).await;

    let later = BACKENDS.iter().cycle().skip_while(|it| **it != source);
    let targets = later.filter(|it| **it != source);
    for (at, (file, target)) in files.into_iter().zip(targets).enumerate() {
        let file = SnapshotFile::open(Cursor::new(file)).unwrap();
        assert_eq!(file.why_inexact(), None);
        let members = servers.cluster(target, &format!("copy{at}")).await;
        let report = members[0].restore_snapshot_file(file, RestoreOptions::default(), |_| ());
        let report = report.await.unwrap();
        assert_eq!(report.restored, count(), "on {target}: {report:?}");
        let expected = OPENING * i64::try_from(count()).unwrap();
        assert_eq!(total(&members[0]).await, expected, "snapshot {at} on {target}");
        join_all(members.iter().map(Supervisor::shutdown)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_gossip_under_load_are_exact() {
    restores_elsewhere("gossip").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_libp2p_under_load_are_exact() {
    restores_elsewhere("libp2p").await;
}

async fn snapshots_under_load_are_exact(store: Store) {
    restores_elsewhere(store.scheme()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pg_dump_of_postgres_under_load_restores_the_exact_total() {
    let servers = Box::pin(Servers::start()).await;
    let members = servers.cluster("postgres", "bank").await;
    let files = save_under_load(&members, async |_| servers.postgres.dump().await).await;
    join_all(members.iter().map(Supervisor::shutdown)).await;
    for file in files {
        servers.postgres.load_dump(&file).await;
        let members = servers.cluster("postgres", "bank").await;
        assert_eq!(total(&members[0]).await, OPENING * i64::try_from(count()).unwrap());
        join_all(members.iter().map(Supervisor::shutdown)).await;
    }
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    snapshots_under_load_are_exact,
}
