//! A member that is frozen or isolated delays no other, and a stalled server expires no lease.

use std::time::Duration;

use pogo_core::membership::{DownReason, ExpelOutcome};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::{CLUSTER, PostgresServer, create, pair, process, quiet_member};
use crate::{
    conformance_harness::SLACK,
    holds::holds,
    members::{Member, TTL, all_are_degraded, all_recover, assert_no_member_lost},
    redis::claim,
    supervisors::{Ledger, member_at, started},
};

/// Encodes a message of the wire protocol.
fn message(tag: &[u8], body: &[u8]) -> Vec<u8> {
    [tag, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

/// Logs in and executes `statement`, but sends no `Sync` and reads nothing.
async fn freeze_during(server: &PostgresServer, statement: &str) -> TcpStream {
    let messages = [
        message(b"", b"\0\x03\0\0user\0shop\0application_name\0frozen\0\0"),
        message(b"P", format!("\0{statement}\0\0\0").as_bytes()),
        message(b"B", &[0; 8]),
        message(b"E", &[0; 5]),
    ];
    let mut stream = TcpStream::connect(server.endpoint()).await.unwrap();
    stream.write_all(&messages.concat()).await.unwrap();
    stream
}

#[tokio::test]
async fn client_that_freezes_during_a_write_holds_no_lock() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "other").await;
    member.writes("large", &"x".repeat(1 << 20)).await;
    let caller = "SELECT format('NULL, %s, %L, %L, NULL', scope, generation, session) FROM pogo.members, pogo.clusters";
    let caller = server.sql(caller).await;
    // Each conflict returns the stored value, and the large ones exceed all buffers.
    for (key, wait) in [("other", "ClientRead"), ("large", "ClientWrite")] {
        let keys = format!("array_fill('{key}'::bytea, '{{40}}')");
        let _frozen = freeze_during(
            &server,
            &format!("CALL pogo.put_v1({caller}, {keys}{})", ", NULL".repeat(8)),
        )
        .await;
        let query = "SELECT wait_event FROM pg_stat_activity WHERE application_name = 'frozen' AND state = 'active'";
        server.shows(query, wait).await;
        create(&member, wait).await.expect("the scope should not be locked");
    }
}

#[tokio::test]
async fn isolated_member_blocks_no_write_and_its_claim_for_one_lease() {
    let server = PostgresServer::start().await;
    let [isolated, other] = pair(&server).await;
    let token = claim(&isolated, "one").await;
    let takeover = async {
        isolated.route.as_ref().expect("member has a route").cut_off();
        create(&other, "meanwhile").await.expect("the first attempt should succeed");
        timeout(TTL + SLACK, claim(&other, "one")).await.expect("the lease should have expired")
    };
    let (_in_flight, next) = tokio::join!(create(&isolated, "in flight"), takeover);
    assert!(next > token && isolated.presence.lease_deadline() <= Some(isolated.now()));
}

#[tokio::test]
async fn migration_that_outlasts_the_leases_expires_none() {
    let server = PostgresServer::start().await;
    let members = pair(&server).await;
    let token = claim(&members[0], "one").await;
    let migration = server.admin().await;
    migration.batch_execute("BEGIN; LOCK pogo.leases IN SHARE MODE").await.unwrap();
    all_are_degraded(&members).await;
    assert_no_member_lost(&members, TTL).await;
    assert!(members[0].presence.lease_deadline() < Some(members[0].now()), "strict children stop");
    drop(migration);
    all_recover(&members).await;
    assert_eq!(claim(&members[0], "one").await, token);
}

/// The stored times are shifted, because a test cannot set the server's clock.
#[tokio::test]
async fn lease_expires_neither_early_nor_late_after_a_step_of_the_clock() {
    let server = PostgresServer::start().await;
    let quiet = quiet_member(&server.endpoint(), "quiet").await;
    server.sql("UPDATE pogo.leases SET renewed_at = now() - interval '2 hours'").await;
    let without_step = "(extract(epoch FROM now() - interval '2 hours') * 1000)::bigint";
    let reply =
        server.sql(&format!("CALL pogo.maintain_v1(NULL, 1, 600000, {without_step})")).await;
    assert!(reply.starts_with("f|"), "no lease should expire: {reply}");
    quiet.presence.leave().await.expect("leave failed");

    let [dies, lives] = pair(&server).await;
    let down = (dies.me.name.clone(), DownReason::Failed);
    drop(dies);
    server.sql("UPDATE pogo.leases SET renewed_at = now() + interval '2 hours'").await;
    server.sql("UPDATE pogo.clusters SET paused_since = now() + interval '2 hours'").await;
    lives.sees("the expiry", |it| it.down.contains(&down)).await;
    claim(&lives, "one").await;
}

/// To a new member, a forward step of the clock looks like a lease that expired long ago.
#[tokio::test]
async fn new_member_does_not_expire_a_live_lease_that_looks_old() {
    let server = PostgresServer::start().await;
    let quiet = quiet_member(&server.endpoint(), "quiet").await;
    server.sql("UPDATE pogo.leases SET renewed_at = now() - interval '2 hours'").await;

    // The other expiry shows that the new member has examined the leases.
    let lives = Member::join(&process(&[server.endpoint()]), CLUSTER, "lives").await;
    let dies = Member::join(&process(&[server.endpoint()]), CLUSTER, "dies").await;
    let down = (dies.me.name.clone(), DownReason::Failed);
    drop(dies);
    lives.sees("the expiry", |it| it.down.contains(&down)).await;

    quiet.presence.leave().await.expect("the session should still exist");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_member_gets_its_name_back_although_that_outlasts_the_join_timeout() {
    let server = PostgresServer::start().await;
    drop(quiet_member(&server.endpoint(), "only").await);
    server.sql("UPDATE pogo.leases SET ttl = '8s'").await;
    let builder = member_at(&server.url(""), "only", &Ledger::default());
    let member = started(builder.join_timeout(Duration::from_secs(3))).await;
    assert_eq!(member.members().await.unwrap().len(), 1);
}

#[tokio::test]
async fn hold_counter_rises_behind_a_blocked_write_and_defeats_a_waiting_expulsion() {
    const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "member").await;
    let guardian = quiet_member(&server.endpoint(), "guardian").await;
    let blocker = server.admin().await;
    blocker.batch_execute("BEGIN; SELECT FROM pogo.scopes FOR UPDATE").await.unwrap();

    let raise = async {
        server.shows(WAITING, "2").await;
        holds(&member).raise(1).await.unwrap();
        blocker.batch_execute("ROLLBACK").await.unwrap();
    };
    let counters = holds(&guardian);
    let (written, outcome, ()) =
        tokio::join!(create(&member, "blocked"), counters.expel(&member.me, 0), raise);

    written.unwrap();
    assert_eq!(outcome.unwrap(), ExpelOutcome::Renewed);
}
