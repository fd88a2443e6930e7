//! Failovers that lose acknowledged writes.

use std::{io::Cursor, time::Duration};

use pogo::{entity::EntityError, snapshot::SnapshotFile};

use super::{
    PostgresServer, SYNCHRONOUS, Service, WITHIN, Wallet, await_singletons, catch_up, promote,
    servers_with_later_replica,
};
use crate::{backups::save, wait::eventually};

/// How long a call waits for a withheld entity.
const BRIEFLY: Duration = Duration::from_secs(1);

/// Has `writer` add 50 and create a wallet while the standby is down, and then replaces the primary with that standby.
async fn lose_a_write(writer: &Service, primary: &PostgresServer, standby: &PostgresServer) {
    catch_up(primary, standby).await;
    standby.kill().await;
    assert_eq!(writer.add(50).await, [150; 2]);
    Wallet::named(&writer.member, "lost").unwrap().add(1).within(WITHIN).await.unwrap();

    primary.kill().await;
    standby.start_again().await;
    promote(standby).await;
}

/// Waits until the failover is reported, and returns whether entities are withheld.
async fn await_report(service: &Service) -> bool {
    eventually("the failover is reported", WITHIN, || async {
        let losses = service.losses().await;
        let report = losses.iter().find(|(kind, _)| kind == "@store");
        report.map(|(_, is_closed)| *is_closed).ok_or_else(|| losses.clone())
    })
    .await
}

async fn is_lost_wallet_missing(service: &Service, within: Duration) -> bool {
    let wallet = Wallet::named(&service.member, "lost").unwrap();
    matches!(wallet.cents().within(within).await.unwrap_err(), EntityError::Missing)
}

async fn assert_no_entity_responds(service: &Service) {
    let results = service.try_add(0, BRIEFLY).await;
    assert!(results.iter().all(Result::is_err), "{results:?}");
    assert!(!is_lost_wallet_missing(service, BRIEFLY).await);
}

async fn assert_is_withheld(service: &Service) {
    assert_no_entity_responds(service).await;
    assert!(await_report(service).await);
    assert_no_entity_responds(service).await;
    assert!(!service.runs_singleton());
}

/// Accepts the loss through the first service, and checks that all of them continue with the standby's data.
async fn accept(services: &[&Service]) {
    let accepted = services[0].member.accept_loss().await.unwrap();
    assert!(accepted.iter().any(|kind| kind.as_str() == "@store"), "{accepted:?}");

    for service in services {
        assert_eq!(service.balances().await, [100; 2]);
        assert!(is_lost_wallet_missing(service, WITHIN).await);
        assert_eq!(service.losses().await, []);
    }
    await_singletons(services, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_that_has_missed_the_lost_write_waits_for_an_operator() {
    let [primary, standby] = PostgresServer::start_with_standby("").await;
    let route = primary.route().await;
    let hosts = [&*route.endpoints()[0], &standby.endpoint()].map(str::to_owned);

    // The declaration is no evidence. The survivor runs the entities first, so it has their older states.
    let survivor = Service::start("survivor", &[&hosts[0], &hosts[1]], "lossless=yes").await;
    assert_eq!(survivor.add(100).await, [100; 2]);
    let victim = Service::start("victim", &[&primary.endpoint()], "lossless=yes").await;

    route.cut_off();
    lose_a_write(&victim, &primary, &standby).await;

    assert_is_withheld(&survivor).await;
    accept(&[&survivor]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_is_noticed_although_all_members_restart() {
    let [primary, standby] = servers_with_later_replica().await;
    let victim = Service::start("victim", &[&primary.endpoint()], "").await;
    assert_eq!(victim.add(100).await, [100; 2]);
    lose_a_write(&victim, &primary, &standby).await;

    let first = Service::start("one", &[&standby.endpoint()], "").await;
    assert_is_withheld(&first).await;
    let backup = SnapshotFile::open(Cursor::new(save(&first.member).await)).unwrap();
    assert!(backup.why_inexact().is_some());

    // The report outlasts both the members and the server.
    first.member.shutdown().await;
    standby.kill().await;
    standby.start_again().await;

    let second = Service::start("two", &[&standby.endpoint()], "").await;
    let third = Service::start("three", &[&standby.endpoint()], "").await;
    assert_is_withheld(&third).await;
    accept(&[&second, &third]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_is_noticed_although_the_standby_knows_no_member() {
    let [primary, standby] = servers_with_later_replica().await;
    let first = Service::start("one", &[&primary.endpoint()], "").await;
    assert_eq!(first.add(100).await, [100; 2]);
    first.member.shutdown().await;
    catch_up(&primary, &standby).await;
    standby.kill().await;

    let victim = Service::start("victim", &[&primary.endpoint()], "").await;
    assert_eq!(victim.add(50).await, [150; 2]);
    primary.kill().await;
    standby.start_again().await;
    promote(&standby).await;

    let second = Service::start("two", &[&standby.endpoint()], "").await;
    assert_is_withheld(&second).await;
    accept(&[&second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiver_only_reports_a_loss_after_replication_has_become_asynchronous() {
    let [primary, standby] = PostgresServer::start_with_standby(SYNCHRONOUS).await;
    let victim = Service::start("victim", &[&primary.endpoint()], "").await;
    assert_eq!(victim.add(100).await, [100; 2]);

    primary.set("synchronous_standby_names", "").await;
    standby.shows("SELECT value FROM pogo.counters WHERE name = 'synchronous'", "0").await;
    lose_a_write(&victim, &primary, &standby).await;

    let service = Service::start("one", &[&standby.endpoint()], "accept_loss=yes").await;
    assert_eq!(service.balances().await, [100; 2]);
    await_singletons(&[&service], 1).await;

    assert!(!await_report(&service).await);
    accept(&[&service]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_writes_back_its_states_once_the_loss_is_accepted() {
    let [primary, standby] = servers_with_later_replica().await;
    let service = Service::start("one", &[&primary.endpoint(), &standby.endpoint()], "").await;
    assert_eq!(service.add(100).await, [100; 2]);
    lose_a_write(&service, &primary, &standby).await;

    let expected = [("@store".to_owned(), true), ("card".to_owned(), true)];
    assert!(await_report(&service).await);
    assert_eq!(service.losses().await, expected);
    Wallet::named(&service.member, "ada").unwrap().add(0).within(BRIEFLY).await.unwrap_err();

    // Members have no copy of a sharded entity.
    service.member.accept_loss().await.unwrap();
    assert_eq!(service.balances().await, [150, 100]);
    assert_eq!(service.losses().await, []);
}
