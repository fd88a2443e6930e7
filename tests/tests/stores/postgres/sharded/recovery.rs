//! A sample of the recovery matrix on real servers, and the events that must not count as a loss (R51).

use std::{
    io::Cursor,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Supervisor,
    entity::Entity,
    snapshot::{RestoreOptions, SnapshotFile},
};
use pogo_membership_postgres::{Epoch, PostgresConfig};
use pogo_test_support::by_tier;

use super::{COUNT, Card, OPENING, PostgresServer, WITHIN, Wallet, add_to_all, start, total};
use crate::{backups::save, wait::eventually};

/// How long a call waits for a closed kind.
const BRIEFLY: Duration = Duration::from_secs(1);

fn url(servers: &[&PostgresServer], promise: &str) -> String {
    let hosts: Vec<_> = servers.iter().map(|server| server.endpoint()).collect();
    format!("postgres://shop@{}/shop?new=yes&ttl=4s&calls=127.0.0.1:0&{promise}", hosts.join(","))
}

async fn member(url: &str, name: &str) -> Supervisor {
    let builder = Supervisor::builder("bank").backend(url).name(name);
    start(builder.kind(Wallet::kind()).kind(Card::kind())).await
}

async fn add_to_cards(member: &Supervisor, cents: i64) -> i64 {
    let add = async |at| Card::named(member, at).unwrap().add(cents).within(WITHIN).await.unwrap();
    join_all((0..COUNT).map(add)).await.into_iter().sum()
}

async fn assert_cards_are_closed(member: &Supervisor) {
    Card::named(member, 0).unwrap().add(1).within(BRIEFLY).await.unwrap_err();
}

/// Waits until the member reports a loss of cards, and returns whether they are closed.
async fn await_report(member: &Supervisor) -> bool {
    eventually("the loss is reported", WITHIN, || async {
        let losses = member.data_losses().await.map_err(|error| error.to_string())?;
        let loss = losses.iter().find(|loss| loss.kind().as_str() == Card::KIND);
        loss.map(pogo::snapshot::DataLoss::is_closed).ok_or_else(String::new)
    })
    .await
}

async fn assert_nothing_is_reported(member: &Supervisor) {
    let read = || async { tokio::try_join!(member.data_losses(), member.count_sharded()) };
    let (losses, kinds) = eventually("the status can be read", WITHIN, read).await;

    assert_eq!(losses, []);
    assert!(kinds.iter().all(|kind| !kind.is_closed && kind.failing == 0), "{kinds:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_kind_stays_closed_until_its_restore() {
    let server = PostgresServer::start().await;
    // The option covers only the latest writes.
    let url = url(&[&server], "accept_lost_rows=yes");
    let first = member(&url, "first").await;
    let expected = add_to_cards(&first, OPENING).await;
    let backup = SnapshotFile::open(Cursor::new(save(&first).await)).unwrap();

    server.wipe().await;
    assert_cards_are_closed(&first).await;
    assert!(await_report(&first).await);
    assert_cards_are_closed(&first).await;

    let later = SnapshotFile::open(Cursor::new(save(&first).await)).unwrap();
    assert!(later.why_inexact().is_some() && later.loss_since(&backup).is_some());

    first.shutdown().await;
    let second = member(&url, "second").await;
    assert!(!second.abandon_restore().await.unwrap());
    assert_cards_are_closed(&second).await;

    second.restore_snapshot_file(backup, RestoreOptions::default(), |_| ()).await.unwrap();
    assert_eq!(add_to_cards(&second, 0).await, expected);
    assert_nothing_is_reported(&second).await;
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asynchronous_failover_is_reported_until_it_is_acknowledged() {
    let [primary, standby] = PostgresServer::start_with_standby("").await;
    let url = url(&[&primary, &standby], "accept_loss=yes&accept_lost_rows=yes");
    let member = member(&url, "one").await;
    let expected = add_to_all(&member, OPENING).await;
    standby.shows("SELECT count(*) FROM pogo.entities", &(2 * COUNT).to_string()).await;

    standby.sql("SELECT pg_promote()").await;
    Card::named(&member, 0).unwrap().pay(0).within(WITHIN).await.unwrap();
    assert_eq!(total(&member).await, expected);
    primary.kill().await;

    assert!(!await_report(&member).await);
    assert_eq!(add_to_cards(&member, 0).await, expected / 2);

    assert_eq!(
        member.accept_loss().await.unwrap(),
        ["@store", Card::KIND].map(|kind| kind.parse::<pogo::child::Kind>().unwrap())
    );
    assert_nothing_is_reported(&member).await;
    member.shutdown().await;
}

/// Restarts the primary, rewrites its tables, raises the epoch and fails over, all during transfers.
async fn survive_harmless_events() {
    let [primary, standby] =
        PostgresServer::start_with_standby("synchronous_standby_names = '*'").await;
    let url = url(&[&primary, &standby], "lossless=yes");
    let members = [member(&url, "one").await, member(&url, "two").await];
    let expected = add_to_all(&members[0], OPENING).await;

    let transfers = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let transfer = async |member: &Supervisor| {
        while !is_over.load(Relaxed) {
            let number = transfers.load(Relaxed) % COUNT;
            let to_wallet = Card::named(member, number).unwrap().pay(0).within(WITHIN).await;
            let to_card = Wallet::named(member, number).unwrap().pay(0).within(WITHIN).await;
            transfers.fetch_add(usize::from(to_wallet.is_ok() && to_card.is_ok()), Relaxed);
        }
    };

    let await_transfers = async || {
        let goal = transfers.load(Relaxed) + COUNT;
        let is_reached = || async { (transfers.load(Relaxed) >= goal).then_some(()).ok_or(()) };
        eventually("the transfers continue", WITHIN, is_reached).await;
        join_all(members.iter().map(assert_nothing_is_reported)).await;
    };

    let events = async {
        await_transfers().await;
        primary.kill().await;
        primary.start_again().await;
        await_transfers().await;

        primary.sql("VACUUM FULL").await;
        await_transfers().await;

        let (config, _) = PostgresConfig::from_url(&url).unwrap();
        Epoch::bump(&config, &"pogo".parse().unwrap(), None).await.unwrap();
        await_transfers().await;

        primary.kill().await;
        standby.sql("SELECT pg_promote()").await;
        await_transfers().await;
        is_over.store(true, Relaxed);
    };
    tokio::join!(events, join_all(members.iter().map(transfer)));

    assert_eq!(total(&members[0]).await, expected);
    join_all(members.iter().map(Supervisor::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_synchronous_failovers_and_vacuums_under_load_close_no_kind() {
    for _ in 0..by_tier(1, 20) {
        Box::pin(survive_harmless_events()).await;
    }
}
