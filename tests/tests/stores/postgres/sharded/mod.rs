//! Backups and erasure of sharded entities, with complete members.

mod recovery;

use std::{
    io::Cursor,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Builder, ChildId, Supervisor,
    entity::Context,
    snapshot::{RestoreOptions, SnapshotFile},
};
use pogo_runtime::internal;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::PostgresServer;
use crate::{backups::save, wait::eventually};

/// The number of entities of each kind.
const COUNT: usize = 12;
const OPENING: i64 = 1_000;
/// The two directions move different amounts, so that their errors do not cancel out.
const TO_CARD: i64 = 1;
const TO_WALLET: i64 = 1_000;
const WITHIN: Duration = Duration::from_secs(120);

#[derive(Default, Serialize, Deserialize)]
struct Wallet(i64);

#[pogo::entity(kind = "wallet")]
impl Wallet {
    fn add(&mut self, cents: i64) -> i64 {
        self.0 += cents;
        self.0
    }

    fn pay(&mut self, to: usize, cx: &mut Context<Self>) {
        self.0 -= TO_CARD;
        _ = cx.send(Card::named(cx.supervisor(), to).unwrap().add(TO_CARD));
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Card(i64);

#[pogo::entity(kind = "card", sharded)]
impl Card {
    fn add(&mut self, cents: i64) -> i64 {
        self.0 += cents;
        self.0
    }

    fn pay(&mut self, to: usize, cx: &mut Context<Self>) {
        self.0 -= TO_WALLET;
        _ = cx.send(Wallet::named(cx.supervisor(), to).unwrap().add(TO_WALLET));
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Profile(String);

#[pogo::entity(kind = "profile", sharded)]
impl Profile {
    fn store(&mut self, text: String) {
        self.0 = text;
    }

    /// Returns the length of the deleted text.
    fn close(&mut self, cx: &mut Context<Self>) -> usize {
        cx.delete();
        self.0.len()
    }
}

fn builder(server: &PostgresServer, cluster: &str, name: &str) -> Builder {
    let url = server.url(&format!("cluster={cluster}&ttl=10s&calls=127.0.0.1:0"));
    Supervisor::builder("bank").backend(url).name(name)
}

async fn start(builder: Builder) -> Supervisor {
    let member = builder.start().await.unwrap();
    member.ready().await.unwrap();
    member
}

async fn bank(server: &PostgresServer, cluster: &str, name: &str) -> Supervisor {
    start(builder(server, cluster, name).kind(Wallet::kind()).kind(Card::kind())).await
}

/// Adds `cents` to every wallet and card, and returns the sum of their balances.
async fn add_to_all(member: &Supervisor, cents: i64) -> i64 {
    let add = async |at| {
        let wallet = Wallet::named(member, at).unwrap().add(cents).within(WITHIN).await.unwrap();
        wallet + Card::named(member, at).unwrap().add(cents).within(WITHIN).await.unwrap()
    };
    join_all((0..COUNT).map(add)).await.into_iter().sum()
}

/// Returns the sum of the balances once every transfer has been delivered. No call wakes a sender.
async fn total(member: &Supervisor) -> i64 {
    for id in (0..COUNT).flat_map(|at| [format!("wallet/{at}"), format!("card/{at}")]) {
        let id: ChildId = id.parse().unwrap();
        eventually(&format!("the outbox of {id} is empty"), WITHIN, || async {
            let state =
                internal::stored_state(member, &id).await.ok().flatten().ok_or(Value::Null)?;
            let state: Value = serde_json::from_slice(&state).unwrap();
            if state["outbox"][0].is_null() { Ok(()) } else { Err(state) }
        })
        .await;
    }
    add_to_all(member, 0).await
}

/// Returns ten snapshots and a `pg_dump`, each taken during transfers in both directions.
async fn back_up_under_load(
    server: &PostgresServer,
    members: &[Supervisor],
) -> (Vec<Vec<u8>>, Vec<u8>) {
    let transfers = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);

    let transfer = async |member: &Supervisor| {
        while !is_over.load(Relaxed) {
            let number = transfers.fetch_add(1, Relaxed);
            let (from, to) = (number % COUNT, number / COUNT % COUNT);
            Wallet::named(member, from).unwrap().pay(to).within(WITHIN).await.unwrap();
            Card::named(member, from).unwrap().pay(to).within(WITHIN).await.unwrap();
        }
    };

    let back_up = async {
        let mut files = Vec::new();
        for member in members.iter().cycle().take(10) {
            let goal = transfers.load(Relaxed) + COUNT;
            eventually("the transfers continue", WITHIN, || async {
                (transfers.load(Relaxed) >= goal).then_some(()).ok_or(())
            })
            .await;
            files.push(save(member).await);
        }

        let dump = server.dump().await;
        is_over.store(true, Relaxed);
        (files, dump)
    };

    tokio::join!(back_up, join_all(members.iter().cycle().take(4).map(transfer))).0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_under_transfers_between_both_homes_restore_the_exact_total() {
    let server = PostgresServer::start().await;
    let members = [bank(&server, "source", "one").await, bank(&server, "source", "two").await];
    let expected = add_to_all(&members[0], OPENING).await;
    let rows = server.sql("SELECT kind, count(*) FROM pogo.entity_rows GROUP BY kind").await;
    assert_eq!(rows, format!("card|{COUNT}"));

    let (files, dump) = Box::pin(back_up_under_load(&server, &members)).await;
    assert_eq!(total(&members[0]).await, expected, "the source");
    join_all(members.iter().map(Supervisor::shutdown)).await;

    for (at, file) in files.into_iter().enumerate() {
        let file = SnapshotFile::open(Cursor::new(file)).unwrap();
        assert_eq!(file.why_inexact(), None);

        let member = bank(&server, &format!("copy{at}"), "one").await;
        let report = member.restore_snapshot_file(file, RestoreOptions::default(), |_| ());
        let report = report.await.unwrap();
        assert_eq!(report.restored, 2 * COUNT, "snapshot {at}: {report:?}");
        assert_eq!(total(&member).await, expected, "snapshot {at}");
        member.shutdown().await;
    }

    server.load_dump(&dump).await;
    let member = bank(&server, "source", "three").await;
    assert_eq!(total(&member).await, expected, "pg_dump");
    member.shutdown().await;
}

/// Returns the names of the tables that contain `text`, as a string or as bytes. This includes the statistics.
async fn tables_with(server: &PostgresServer, text: &str) -> String {
    let tables =
        server.sql("SELECT 'pogo.' || tablename FROM pg_tables WHERE schemaname = 'pogo'").await;
    let search = |table| {
        format!(
            "SELECT '{table}' FROM {table} r WHERE r::text ~ ('{text}|' || encode('{text}', 'hex'))"
        )
    };

    let searches: Vec<_> = tables.lines().chain(["pg_stats"]).map(search).collect();
    server.sql(&searches.join(" UNION ")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_table_has_a_state_after_its_deletion_or_the_retirement_of_its_kind() {
    let server = PostgresServer::start().await;
    let host = start(builder(&server, "erasure", "host").kind(Profile::kind())).await;
    let profile = |name| Profile::named(&host, name).unwrap();
    for name in ["ada", "bob", "eve"] {
        profile(name).store(format!("secret-of-{name}")).within(WITHIN).await.unwrap();
    }

    // A replacement retains the old state in another row.
    for name in ["ada", "eve"] {
        let state = format!("new-secret-of-{name}");
        assert!(host.set_state(profile(name).id(), &state).await.unwrap().fork.is_some());
    }
    server.sql("ANALYZE pogo.entity_rows").await;
    for secret in ["secret-of-ada", "secret-of-bob", "secret-of-eve"] {
        assert_eq!(tables_with(&server, secret).await, "pogo.entity_rows");
    }

    host.terminate_child(profile("ada").id()).await.unwrap();
    assert_eq!(tables_with(&server, "secret-of-ada").await, "");
    assert_eq!(profile("bob").close().within(WITHIN).await.unwrap(), "secret-of-bob".len());
    assert_eq!(tables_with(&server, "secret-of-bob").await, "");
    assert_eq!(tables_with(&server, "secret-of-eve").await, "pogo.entity_rows");

    host.shutdown().await;
    let operator = start(builder(&server, "erasure", "operator")).await;
    operator.retire_kind(&"profile".parse().unwrap(), Some(3), |_| ()).await.unwrap();
    assert_eq!(tables_with(&server, "secret-of").await, "");
    assert_eq!(
        server.sql("SELECT id FROM pogo.entity_rows UNION SELECT kind FROM pogo.homes").await,
        ""
    );
    operator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_refuses_a_row_beyond_the_limit_of_a_checkpoint() {
    const LIMIT: usize = 1 << 20;
    let server = PostgresServer::start().await;
    let source = bank(&server, "source", "a").await;
    let target = bank(&server, "target", "a").await;
    Card::named(&source, 0).unwrap().add(1).within(WITHIN).await.unwrap();

    let restore_with_size = async |bytes: usize| {
        let padding = format!("convert_to(repeat(' ', {bytes}), 'UTF8')");
        server
            .sql(&format!(
                "UPDATE pogo.entity_rows SET value = substr(value || {padding}, 1, {bytes})"
            ))
            .await;
        let file =
            SnapshotFile::open(Cursor::new(source.save_snapshot().await.unwrap().to_bytes()));
        target.restore_snapshot_file(file.unwrap(), RestoreOptions::default(), |_| ()).await
    };

    let error = restore_with_size(LIMIT + 1).await.unwrap_err().to_string();
    assert!(error.contains("\"card/0\": its checkpoint has 1048577 bytes"), "{error}");
    assert_eq!(target.unfinished_restore().await.unwrap(), None);

    assert_eq!(restore_with_size(LIMIT).await.unwrap().restored, 1);
}
