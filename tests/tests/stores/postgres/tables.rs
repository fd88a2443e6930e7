//! Tests the view of entities, notifications, and the size of the tables.

use pogo::{Supervisor, entity::Context};
use pogo_core::record::Key;
use serde::{Deserialize, Serialize};

use super::{MANUAL, PostgresServer, pair, quiet_member};
use crate::{
    members::{Member, all_work},
    state_summaries::checkpoints_of,
    supervisors::{SCOPE, started},
};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Wallet {
    cents: u32,
    note: String,
}

#[pogo::entity(kind = "wallet")]
impl Wallet {
    pub(super) fn add(&mut self, cents: u32) -> u32 {
        self.cents += cents;
        self.cents
    }

    pub(super) fn cents(&self) -> u32 {
        self.cents
    }

    fn replace_note(&mut self, note: String) -> String {
        std::mem::replace(&mut self.note, note)
    }

    fn close(&mut self, cx: &mut Context<Self>) {
        self.cents = 0;
        cx.delete();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn view_shows_each_entity_and_no_state_is_rewritten() {
    let query = MANUAL.lines().find(|it| it.starts_with("SELECT")).expect("a query in the manual");
    let server = PostgresServer::start().await;
    let start = || started(Supervisor::builder(SCOPE).backend(server.url("")).kind(Wallet::kind()));
    let member = start().await;
    let wallet = |name| Wallet::named(&member, name).unwrap();
    for (name, cents) in ["ada", "eu/zoë", "nul", "closed", "stopped"].into_iter().zip(1..) {
        wallet(name).add(cents).await.unwrap();
    }
    wallet("nul").replace_note("\0".to_owned()).await.unwrap();
    wallet("closed").close().await.unwrap();
    member.terminate_child(&"wallet/stopped".parse().unwrap()).await.unwrap();
    let expected = "ada|1\neu/zoë|2\nnul|";
    server.shows(query, expected).await;
    member.shutdown().await;

    server.sql("CREATE ROLE analyst; GRANT USAGE ON SCHEMA pogo TO analyst; GRANT SELECT ON pogo.entities TO analyst").await;
    assert_eq!(server.sql(&format!("SET ROLE analyst; {query}")).await, expected);
    assert!(
        server
            .try_sql("DELETE FROM pogo.entities")
            .await
            .unwrap_err()
            .contains("cannot delete from view")
    );
    let member = start().await;
    assert_eq!(
        Wallet::named(&member, "nul").unwrap().replace_note(String::new()).await.unwrap(),
        "\0"
    );
}

#[tokio::test]
async fn joins_feeds_and_stamps_transfer_no_state() {
    let server = PostgresServer::start().await;
    let writer = quiet_member(&server.endpoint(), "writer").await;
    let keys = ["state/before", "state/after"];
    let puts = checkpoints_of(500_000, &writer, keys.map(str::to_owned).into_iter());
    writer.applies(vec![puts[0].clone()]).await;
    let route = server.route().await;
    route.break_after(400_000);
    let reader = quiet_member(&route.endpoints()[0], "reader").await;
    writer.applies(vec![puts[1].clone()]).await;
    reader.sees("both summaries", |it| it.summaries.len() == 2).await;
    let keys = keys.map(Key::new);
    assert_eq!(reader.records.stamps(&keys).await.unwrap()[1], Some(puts[1].record.stamp));
    reader
        .records
        .get(&keys)
        .await
        .expect_err("this read should be the first to exceed the budget");
}

#[tokio::test]
async fn failing_notifications_lose_no_change_and_fail_no_write() {
    let server = PostgresServer::start().await;
    let members = pair(&server).await;
    all_work(&members).await;
    server.sql("REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC").await;
    let [writer, reader] = &members;
    for key in ["first", "second"] {
        super::create(writer, key).await.unwrap();
        reader.sees(key, |it| it.shared.contains_key(&Key::new(key))).await;
    }
}

#[tokio::test]
async fn log_keeps_unread_entries_and_loses_old_ones_even_if_nothing_follows() {
    let server = PostgresServer::start().await;
    let route = server.route().await;
    let reader = quiet_member(&route.endpoints()[0], "reader").await;
    let writer =
        Member::join(&super::process(&[server.endpoint()]), super::CLUSTER, "writer").await;
    route.cut_off();
    for number in 0..11 {
        writer.writes(&format!("record/{number}"), &"x".repeat(100_000)).await;
    }
    server.shows("SELECT max(read_up_to) = pogo.newest_v1(1) FROM pogo.leases", "t").await;
    server.sql("SELECT pogo.trim_v1(1)").await;
    route.reconnect();
    server.shows("SELECT count(*) <= 3 FROM pogo.log", "t").await;
    reader.sees("all records", |it| it.shared.len() == 12).await;

    server.sql("UPDATE pogo.log SET at = at - interval '10 minutes'").await;
    server.shows("SELECT payloads FROM pogo.log", "{}").await;
    let members = [reader, writer];
    all_work(&members).await;
    assert!(
        members.iter().all(|it| it.observed().resets.len() == 1),
        "no member needed a second snapshot"
    );
}

mod soak {
    use std::{future::ready, process::Command, time::Duration};

    use tokio::time::interval;

    use super::{PostgresServer, checkpoints_of};
    use crate::{
        members::{Member, WITHIN},
        postgres::{CLUSTER, backend},
        strict::Process,
        support::program,
        wait::eventually,
    };

    #[tokio::test]
    async fn member_warns_of_a_snapshot_that_blocks_vacuum() {
        let server = PostgresServer::start().await;
        let report = server.admin().await;
        report.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
        server
            .sql(
                "DO 'BEGIN FOR i IN 0..1000000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END'",
            )
            .await;
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$0\" agent --http 127.0.0.1:0 --backend \"$1\" 2>&1"]);
        let agent = Process::spawn(command.arg(program("pogo")).arg(server.url("")));
        eventually("the agent warns", WITHIN, || {
            ready(agent.last("blocks vacuum").ok_or_else(|| agent.since(None)))
        })
        .await;
    }

    /// Overwrites 1,000 states of 500 bytes, at 200 a second. Autovacuum has its default settings.
    #[tokio::test]
    async fn table_sizes_level_off_under_ten_minutes_of_writes() {
        const SIZE: &str =
            "SELECT sum(pg_total_relation_size(relid))::bigint >> 10 FROM pg_stat_user_tables";
        let server = PostgresServer::start().await;
        let member = Member::join(&backend(&server.url("")), CLUSTER, "writer").await;
        let mut keys = (0..1_000).cycle().map(|it| format!("state/{it}"));
        let mut pace = interval(Duration::from_millis(100));
        let mut sizes: Vec<u64> = Vec::new();
        for _minute in 0..10 {
            for _ in 0..600 {
                pace.tick().await;
                member.applies(checkpoints_of(500, &member, keys.by_ref().take(20))).await;
            }
            sizes.push(server.sql(SIZE).await.parse().unwrap());
        }
        println!("KiB in all tables after each minute: {sizes:?}");
        assert!(sizes[9] <= sizes[4] + sizes[4] / 5, "{sizes:?}");
    }
}
