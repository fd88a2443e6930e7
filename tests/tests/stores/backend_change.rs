//! One program takes its children through all backends, as `docs/production/snapshots.md` describes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo::{
    Args, Exclusivity,
    cluster::Batch,
    prelude::*,
    snapshot::{ClusterSnapshot, RestoreOptions},
};

use crate::{etcd::EtcdServer, postgres::PostgresServer, redis::RedisServer, wait::eventually};

const COUNTERS: u64 = 1_000;
const WITHIN: Duration = Duration::from_secs(120);

/// The value with which each run of each child began.
type Runs = Arc<Mutex<BTreeMap<ChildId, Vec<u64>>>>;

fn spec(id: &str, first: u64) -> ChildSpec {
    ChildSpec::of_kind(id.parse().unwrap(), "counter".parse().unwrap(), Args::new(&first).unwrap())
}

/// Adds one to its state per run. Even children write a checkpoint, and odd ones hand over.
async fn counter(runs: Runs, first: u64, cx: ChildContext<u64>) -> Exit {
    let count = cx.inherited()?.unwrap_or(first);
    if first.is_multiple_of(2) {
        cx.checkpoint(&(count + 1)).await?;
    }
    runs.lock().unwrap().entry(cx.id().clone()).or_default().push(count);
    if cx.spec().restart != Restart::Temporary {
        cx.stopping().await;
    }
    if !first.is_multiple_of(2) {
        cx.hand_over(&(count + 1))?;
    }
    Ok(())
}

/// Starts the program. Only the URL and the weight vary.
async fn program(url: &str, weight: u16, runs: &Runs) -> Supervisor {
    let runs = Arc::clone(runs);
    let member = Supervisor::builder("shop")
        .backend(url)
        .name(format!("weight-{weight}"))
        .weight(weight)
        .accept_best_effort_claims()
        .kind_fn("counter", move |first, cx| counter(Arc::clone(&runs), first, cx))
        .children([
            spec("0", 0),
            spec("1", 1),
            spec("declared-job", 1).restart(Restart::Temporary),
        ]);
    let member = member.start().await.unwrap();
    member.ready().await.unwrap();
    member
}

/// Returns the token that a new strict child gets.
async fn next_token(member: &Supervisor) -> u64 {
    let strict = spec("strict", 1).exclusivity(Exclusivity::Strict);
    member.start_child(strict.clone()).await.unwrap();
    let token = member.wait_running(&strict.id, WITHIN).await.unwrap().token.unwrap();
    member.terminate_child(&strict.id).await.unwrap();
    token.get()
}

async fn restore(target: &Supervisor, file: &[u8]) -> usize {
    let snapshot = ClusterSnapshot::from_bytes(file).unwrap();
    let report =
        target.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await.unwrap();
    assert_eq!(report.skipped, []);
    report.restored
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_survive_all_backends_and_no_job_runs_again() {
    let (redis, etcd) = tokio::join!(RedisServer::start(), EtcdServer::start());
    let postgres = PostgresServer::start().await;
    let urls = [
        "gossip://127.0.0.1:0?preset=lan&accept_loss=yes".to_owned(),
        postgres.url(""),
        format!("redis://{}/first?new=yes", redis.endpoint()),
        format!("etcd://{}/second?new=yes", etcd.endpoint()),
        "libp2p://127.0.0.1:0?preset=lan&accept_loss=yes".to_owned(),
        // The epoch must also pass through a backend that has no tokens.
        format!("redis://{}/third?accept_loss=yes", redis.endpoint()),
    ];
    let runs = Runs::default();
    let mut file = Vec::new();
    let mut tokens = Vec::new();
    let runs_of = |id: &str| runs.lock().unwrap().get(&id.parse::<ChildId>().unwrap()).cloned();
    for (round, url) in (0..).zip(&urls) {
        let observer = program(url, 0, &runs).await;
        if round == 0 {
            let specs = (2..COUNTERS).map(|n| spec(&n.to_string(), n));
            let specs = specs.chain([spec("job", 1).restart(Restart::Temporary)]);
            assert!(
                observer.start_children(specs, Batch::EachAlone).await.iter().all(Result::is_ok)
            );
        } else {
            assert!(restore(&observer, &file).await > 0);
        }
        let worker = program(&joining(url, &observer).await, 1, &runs).await;
        eventually(&format!("every counter continues on {url}"), WITHIN, || async {
            let counters = (0..COUNTERS).map(|n| (n.to_string(), (n..=n + round).collect()));
            let jobs = ["job", "declared-job"].map(|id| (id.to_owned(), vec![1]));
            let wrong = counters.chain(jobs).find(|(id, it)| runs_of(id).as_ref() != Some(it));
            wrong.map_or(Ok(()), |(id, _)| Err((runs_of(&id), id)))
        })
        .await;
        if round > 0 {
            assert_eq!(restore(&worker, &file).await, 0, "a second restore should write nothing");
        }
        if ["postgres", "redis", "etcd"].iter().any(|it| url.starts_with(it)) {
            tokens.push(next_token(&worker).await);
        }
        worker.shutdown().await;
        eventually("only the observer remains", WITHIN, || async {
            let members = observer.members().await.unwrap();
            if members.len() == 1 { Ok(()) } else { Err(members) }
        })
        .await;
        let snapshot = observer.save_snapshot().await.unwrap();
        file = snapshot.to_bytes();
        assert_eq!(restore(&observer, &file).await, 0);
        assert_eq!(
            observer.save_snapshot().await.unwrap(),
            snapshot,
            "the store should keep its own epoch"
        );
        observer.shutdown().await;
    }
    assert_eq!(["job", "declared-job"].map(runs_of), [Some(vec![1]), Some(vec![1])]);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

/// Returns the URL with which another member joins `first`.
pub(crate) async fn joining(url: &str, first: &Supervisor) -> String {
    let address = first.me().await.unwrap().address.unwrap_or_default();
    match url.split_once(':') {
        Some(("gossip", _)) => format!("{url}&seeds={address}"),
        Some(("libp2p", _)) => {
            // A libp2p member's address is its peer id.
            let mut endpoints = pogo::libp2p::endpoints().into_iter();
            let own = endpoints.find(|it| address.contains(&it.identity.to_string())).unwrap();
            format!("{url}&bootstrap={}", own.addresses[0])
        }
        _ => url.to_owned(),
    }
}
