//! What a member with a plain URL does about servers and failovers that can lose commits.

mod false_alarms;
mod refusals;
mod timeline_guard;

use std::{sync::Arc, time::Duration};

use pogo::{Builder, ChildContext, Exit, Supervisor};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{PostgresServer, tables::Wallet};
use crate::{supervisors::SCOPE, wait::eventually};

const WITHIN: Duration = Duration::from_secs(90);
const SYNCHRONOUS: &str = "synchronous_standby_names = '*'";
const SENDERS: &str = "SELECT count(*) FROM pg_stat_replication";

#[derive(Default, Serialize, Deserialize)]
struct Card(u32);

#[pogo::entity(kind = "card", sharded)]
impl Card {
    fn add(&mut self, cents: u32) -> u32 {
        self.0 += cents;
        self.0
    }
}

/// Returns a URL that declares nothing about the servers, except in `query`.
fn url(hosts: &[&str], query: &str) -> String {
    super::url(&hosts.join(","), &format!("ttl=4s&calls=127.0.0.1:0&{query}"))
}

/// A member with an entity of each sort and a singleton.
struct Service {
    member: Supervisor,
    /// Has a receiver while the singleton runs on this member.
    runs: watch::Sender<()>,
}

impl Service {
    async fn start(name: &str, hosts: &[&str], query: &str) -> Self {
        let runs = watch::Sender::default();
        let builder = Supervisor::builder(SCOPE).backend(url(hosts, query)).name(name);
        let builder = with_singleton(builder, &runs).kind(Wallet::kind()).kind(Card::kind());

        let member = builder.start().await.unwrap();
        tokio::time::timeout(WITHIN, member.ready()).await.unwrap().unwrap();
        Self { member, runs }
    }

    fn runs_singleton(&self) -> bool {
        self.runs.receiver_count() > 0
    }

    /// Adds `cents` to both entities, and returns their balances.
    async fn try_add(&self, cents: u32, within: Duration) -> [Result<u32, String>; 2] {
        let wallet = Wallet::named(&self.member, "ada").unwrap();
        let card = Card::named(&self.member, "ada").unwrap();

        let (wallet, card) =
            tokio::join!(wallet.add(cents).within(within), card.add(cents).within(within));
        [wallet.map_err(|error| error.to_string()), card.map_err(|error| error.to_string())]
    }

    async fn add(&self, cents: u32) -> [u32; 2] {
        // A call that reaches a failed member has an unknown outcome, so the first one changes nothing.
        self.balances().await;
        self.try_add(cents, WITHIN).await.map(Result::unwrap)
    }

    async fn balances(&self) -> [u32; 2] {
        eventually("the entities respond", WITHIN, || async {
            let [wallet, card] = self.try_add(0, WITHIN / 10).await;
            Ok::<_, String>([wallet?, card?])
        })
        .await
    }

    /// Returns the kind of each reported loss, and whether that is closed.
    async fn losses(&self) -> Vec<(String, bool)> {
        let losses =
            eventually("the status can be read", WITHIN, || self.member.data_losses()).await;
        losses.iter().map(|loss| (loss.kind().to_string(), loss.is_closed())).collect()
    }
}

fn with_singleton(builder: Builder, runs: &watch::Sender<()>) -> Builder {
    let runs = runs.clone();
    builder.singleton("relay", move |cx: ChildContext| {
        let run = runs.subscribe();
        async move {
            cx.stopping().await;
            drop(run);
            Exit::Ok(())
        }
    })
}

async fn await_singletons(services: &[&Service], expected: usize) {
    eventually("the expected number of singletons runs", WITHIN, || async {
        let count = services.iter().filter(|service| service.runs_singleton()).count();
        if count == expected { Ok(()) } else { Err(count) }
    })
    .await;
}

/// Waits until the standby has all commits so far.
async fn catch_up(primary: &PostgresServer, standby: &PostgresServer) {
    let position = primary.sql("SELECT pg_current_wal_flush_lsn()").await;
    standby.shows(&format!("SELECT pg_last_wal_replay_lsn() >= '{position}'"), "t").await;
}

async fn promote(standby: &PostgresServer) {
    assert_eq!(standby.sql("SELECT pg_promote()").await, "t");
}

/// Returns a primary that a member has used before its asynchronous standby appeared.
async fn servers_with_later_replica() -> [Arc<PostgresServer>; 2] {
    let [primary, standby] = PostgresServer::start_with_standby("").await;
    standby.kill().await;
    primary.shows(SENDERS, "0").await;
    Service::start("first", &[&primary.endpoint()], "").await.member.shutdown().await;

    standby.start_again().await;
    primary.shows("SELECT state FROM pg_stat_replication", "streaming").await;
    [primary, standby]
}
