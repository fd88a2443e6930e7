//! Crashes, failovers and restores.

use pogo::{ChildId, Supervisor};
use pogo_core::record::Key;

use super::{
    PostgresServer,
    access::assert_refused,
    create, pair,
    pooler::{Pooler, Protection},
    quiet_member,
    tables::Wallet,
    url,
};
use crate::{
    fenced_writers::{Table, with_writers},
    members::{Observed, WITHIN},
    redis::claim,
    supervisors::{SCOPE, accepted, owned_by, started, wait_for_members},
    wait::eventually,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_children_never_overlap_in_a_crash_or_a_synchronous_failover() {
    let [primary, standby] =
        PostgresServer::start_with_standby("synchronous_standby_names = '*'").await;
    for user in ["user=shop", "user=postgres"] {
        assert_refused(&standby.url(user), "is a standby").await;
    }
    let table = Table::default();
    let start = |name: &str, hosts: &str| {
        started(with_writers(
            Supervisor::builder(SCOPE).name(name).backend(url(hosts, "ttl=4s")),
            &table,
        ))
    };
    // This member stays with the old primary, as on the smaller side of a partition.
    let ash = start("ash", &primary.endpoint()).await;
    let birch = start("birch", &format!("{},{}", standby.endpoint(), primary.endpoint())).await;
    wait_for_members(&[&ash, &birch]).await;
    let ids: [ChildId; 3] = owned_by("ash", &["ash", "birch"]);
    accepted(&ash, &ids).await;
    let all_write_on = async |name: &str| {
        eventually("all children write", WITHIN * 3, || async {
            table.takes_writes_of(&ids).map_err(|it| format!("{it:?}"))?;
            let mut runs = ids.iter().filter_map(|id| table.of(id).pop());
            runs.find(|it| it.member.as_str() != name).map_or(Ok(()), |it| Err(format!("{it:?}")))
        })
        .await;
    };
    all_write_on("ash").await;

    primary.kill().await;
    primary.start_again().await;
    primary.shows("SELECT sync_state FROM pg_stat_replication", "sync").await;
    let renewed = "SELECT count(*) FROM pogo.leases WHERE renewed_at > pg_postmaster_start_time()";
    primary.shows(renewed, "2").await;
    all_write_on("ash").await;

    standby.sql("SELECT pg_promote()").await;
    all_write_on("birch").await;
    table.assert_strict();
    for id in &ids {
        table.assert_deadlines_respected(id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_repairs_what_an_asynchronous_failover_has_lost() {
    const WALLETS: &str = "SELECT name, state -> 'cents' FROM pogo.entities ORDER BY name";
    let [primary, standby] = PostgresServer::start_with_standby("").await;
    let url = format!(
        "postgres://shop@{},{}/shop?new=yes&ttl=4s&accept_loss=yes",
        primary.endpoint(),
        standby.endpoint()
    );
    let member = started(Supervisor::builder(SCOPE).backend(url).kind(Wallet::kind())).await;
    let [ada, bob] = ["ada", "bob"].map(|it| Wallet::named(&member, it).unwrap());
    ada.add(1).await.unwrap();
    standby.shows(WALLETS, "ada|1").await;

    standby.sql("SELECT pg_promote()").await;
    ada.add(2).await.unwrap();
    bob.add(5).await.unwrap();
    assert_eq!(standby.sql(WALLETS).await, "ada|1");
    primary.kill().await;
    standby.shows(WALLETS, "ada|3\nbob|5").await;
    assert_eq!(ada.add(1).within(WITHIN * 2).await, Ok(4));
}

#[tokio::test]
async fn restore_on_the_running_server_is_detected_even_if_it_loses_only_a_claim() {
    let server = PostgresServer::start().await;
    let members = pair(&server).await;
    let dump = server.dump().await;
    let token = claim(&members[0], "one").await;
    let routes = || members.iter().filter_map(|it| it.route.as_ref());
    // A concurrent request could deadlock with the restore.
    routes().for_each(|it| it.set_held(0, true));
    server.load_dump(&dump).await;
    routes().for_each(|it| it.set_held(0, false));
    // The holder's rejoin starts a new generation, which ends the other session too.
    for (member, key) in members.into_iter().zip(["one", "two"]) {
        member.sees("the end of its session", |it| it.evicted).await;
        let member = member.back().await;
        assert_eq!(member.observed().resets, [true]);
        assert!(claim(&member, key).await >> 48 > token >> 48);
    }
}

#[tokio::test]
async fn restore_behind_a_pooler_is_detected_although_the_log_has_caught_up() {
    let server = PostgresServer::start().await;
    let pooler = Pooler::start(&server, Protection::None).await;
    let route = pooler.route().await;
    let member = quiet_member(&route.endpoints()[0], "pooled").await;
    server.back_up().await;
    member.publishes("report", b"lost").await;
    // The member sends nothing meanwhile, so the pooler keeps its sockets open.
    route.cut_off();
    server.restore().await;
    server.sql("SELECT pogo.append_v1(1, 'another', '{}', '{}') FROM generate_series(1, 9)").await;
    route.reconnect();
    create(&member, "new").await.expect_err("the revived session must not write");
    member.sees("the end of its session", |it| it.evicted).await;
    assert_eq!(member.back().await.observed().resets, [true]);
}

#[tokio::test]
async fn restart_keeps_the_sessions_and_pauses_claims() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    create(&member, "last").await.unwrap();
    server.kill().await;
    server.start_again().await;
    member.sees("the recovery", Observed::is_healthy).await;
    let keys = [Key::new("last")];
    assert!(member.records.get(&keys).await.unwrap()[0].is_some());
    let error = member.claims.as_ref().unwrap().acquire(&keys).await.unwrap_err();
    assert!(error.to_string().contains("delayed"), "{error}");
    assert_eq!(member.observed().lost(), None);
}
