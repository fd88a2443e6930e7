//! The events that must neither be refused nor count as a loss.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use pogo_test_support::by_tier;

use super::{
    PostgresServer, SENDERS, SYNCHRONOUS, Service, WITHIN, await_singletons, catch_up, promote,
    servers_with_later_replica,
};
use crate::wait::eventually;

const TIMELINE: &str = "SELECT value FROM pogo.counters WHERE name = 'timeline'";
/// Returns the number of senders. One of a base backup may already have ended with the other.
const END_SENDERS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_replication";

async fn in_rounds(round: impl AsyncFn()) {
    for _ in 0..by_tier(1, 20) {
        Box::pin(round()).await;
    }
}

/// Starts a member, and checks that it serves `cents` without a report.
async fn assert_new_member_serves(server: &PostgresServer, cents: u32) {
    let service = Service::start("new", &[&server.endpoint()], "").await;

    assert_eq!(service.balances().await, [cents; 2]);
    await_singletons(&[&service], 1).await;
    assert_eq!(service.losses().await, []);
    service.member.shutdown().await;
}

/// Has a member add 100, and cuts it off for good.
async fn write_and_crash(server: &PostgresServer) {
    let route = server.route().await;
    let service = Service::start("crashed", &[&route.endpoints()[0]], "").await;

    assert_eq!(service.add(100).await, [100; 2]);
    route.cut_off();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_of_the_server_and_all_members() {
    in_rounds(async || {
        let server = PostgresServer::start().await;
        write_and_crash(&server).await;

        server.kill().await;
        server.start_again().await;

        assert_new_member_serves(&server, 100).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synchronous_failover_that_no_member_survives() {
    in_rounds(async || {
        let [primary, standby] = PostgresServer::start_with_standby(SYNCHRONOUS).await;
        write_and_crash(&primary).await;

        primary.kill().await;
        promote(&standby).await;

        assert_new_member_serves(&standby, 100).await;
        assert_eq!(standby.sql(TIMELINE).await, "2");
    })
    .await;
}

/// Switches to an asynchronous standby during writes. If that `is_slow`, the members lose their sessions meanwhile.
async fn switch_over(is_slow: bool) {
    let [primary, standby] = servers_with_later_replica().await;
    let hosts = [primary.endpoint(), standby.endpoint()];
    let hosts = [&*hosts[0], &*hosts[1]];
    let query = if is_slow { "failover=2s" } else { "" };
    let services =
        [&Service::start("one", &hosts, "").await, &Service::start("two", &hosts, query).await];
    await_singletons(&services, 1).await;

    let acknowledged = [AtomicU32::new(0), AtomicU32::new(0)];
    let is_over = AtomicBool::new(false);
    let write = async |service: &Service| {
        while !is_over.load(Relaxed) {
            let results = service.try_add(1, Duration::from_secs(2)).await;
            for (result, count) in results.iter().zip(&acknowledged) {
                count.fetch_add(result.is_ok().into(), Relaxed);
            }
            if let Ok(losses) = service.member.data_losses().await {
                assert_eq!(losses, []);
            }
        }
    };

    let await_writes = async || {
        let least = || acknowledged.iter().map(|count| count.load(Relaxed)).min().unwrap();
        let goal = acknowledged.iter().map(|count| count.load(Relaxed)).max().unwrap() + 10;
        let is_reached = || async { (least() >= goal).then_some(()).ok_or_else(least) };
        eventually("the writes continue", WITHIN, is_reached).await;
    };

    let events = async {
        await_writes().await;
        primary.shut_down().await;
        if is_slow {
            await_singletons(&services, 0).await;
        }

        promote(&standby).await;
        await_writes().await;
        await_singletons(&services, 1).await;
        is_over.store(true, Relaxed);
    };
    tokio::join!(events, write(services[0]), write(services[1]));

    for (cents, count) in services[0].balances().await.into_iter().zip(&acknowledged) {
        assert!(cents >= count.load(Relaxed), "{cents} < {count:?}");
    }
    assert_eq!(standby.sql(TIMELINE).await, "2");
    tokio::join!(services[0].member.shutdown(), services[1].member.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_switchover() {
    in_rounds(async || switch_over(false).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_switchover_that_outlasts_the_leases() {
    in_rounds(async || switch_over(true).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn base_backup_during_the_first_start() {
    // Both tools fail when their senders are ended.
    const TOOLS: &str = "sh -c 'mkdir wal; pg_receivewal --no-loop --directory=wal & \
        pg_basebackup --pgdata=slow --checkpoint=fast --max-rate=32k; wait'";

    in_rounds(async || {
        let server = PostgresServer::start().await;
        let start = async {
            // A base backup has one sender for the files, and one for the log.
            server.shows(SENDERS, "3").await;
            assert_new_member_serves(&server, 0).await;
            assert_eq!(server.sql(END_SENDERS).await, "3");
        };
        tokio::join!(server.run(TOOLS), start);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_read_replica() {
    in_rounds(async || {
        let [primary, standby] = servers_with_later_replica().await;
        catch_up(&primary, &standby).await;

        assert_new_member_serves(&primary, 0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logical_replication_during_the_first_start() {
    const RECEIVER: &str =
        "pg_recvlogical --dbname=shop --slot=copy --start --no-loop --file=changes || true";

    in_rounds(async || {
        let server = PostgresServer::start().await;
        server.sql("ALTER SYSTEM SET wal_level = logical").await;
        server.kill().await;
        server.start_again().await;
        server.sql("SELECT pg_create_logical_replication_slot('copy', 'test_decoding')").await;

        let start = async {
            server.shows(SENDERS, "1").await;
            assert_new_member_serves(&server, 0).await;
            assert_eq!(server.sql(END_SENDERS).await, "1");
        };
        tokio::join!(server.run(RECEIVER), start);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_to_a_server_with_a_later_timeline() {
    let [source, target] = PostgresServer::start_with_standby("").await;
    promote(&target).await;
    source.shows(SENDERS, "0").await;
    write_and_crash(&source).await;

    target.load_dump(&source.dump().await).await;

    assert_new_member_serves(&target, 100).await;
    assert_eq!(target.sql(TIMELINE).await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pg_upgrade_that_resets_the_timeline() {
    in_rounds(async || {
        let [primary, server] = PostgresServer::start_with_standby("").await;
        primary.kill().await;
        promote(&server).await;
        write_and_crash(&server).await;
        assert_eq!(server.sql(TIMELINE).await, "2");

        server.upgrade().await;

        assert_new_member_serves(&server, 100).await;
        assert_eq!(server.sql(TIMELINE).await, "1");
    })
    .await;
}
