//! The workload of `pogo demo --wallets`: entities that transfer money to each other.
//!
//! This process joins the cluster as a client, so no kill interrupts a caller. All measurements are
//! those of that client.

mod event;
mod names;
mod scoreboard;
mod table;
mod traffic;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, future::join_all, stream};
use pogo::{ChildError, Listing, Status, Supervisor};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::{event::WalletEvent, scoreboard::Scoreboard, table::WalletsFrame};
use self::{
    event::{Audit, Failover, Ready, Summary},
    traffic::Traffic,
};
use super::{
    DemoError,
    event::{Event, Millis, Spread},
    runner::Plan,
    workload::{LOST_AFTER, Workload},
};
use crate::{
    kinds::wallet::{Wallet, WalletRef, audit::audit},
    lab::local_cluster::Fleet,
    run_tracker::Ledger,
};

/// The number of wallets without `--children`.
pub(crate) const DEFAULT_COUNT: usize = 100;
const OPENING_CENTS: u32 = 100_000;
const CONCURRENT_OPENINGS: usize = 64;
const AUDIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest interval between listings of the running wallets.
const LISTING_INTERVAL: Duration = Duration::from_millis(200);

/// Rejects a plan that the wallets cannot follow.
pub(crate) fn check_plan(plan: &Plan) -> Result<(), DemoError> {
    if !(2..=10_000).contains(&plan.children) {
        return Err(DemoError::Flags("--wallets needs --children from 2 to 10000"));
    }
    if plan.kill_every.is_some() && plan.members.len() < 3 {
        return Err(DemoError::Flags(
            "--wallets needs a majority of the members after a kill: use --kill-every 0, or --nodes 3 or more",
        ));
    }
    Ok(())
}

/// The open wallets and their callers.
#[derive(Debug)]
pub(crate) struct Wallets {
    client: Supervisor,
    all: Vec<WalletRef>,
    traffic: Traffic,
    scoreboard: Scoreboard,
    ledger: Ledger,
    /// The duration of each failover, or `None` if it timed out.
    failovers: Vec<Option<Millis>>,
    wrong_totals: usize,
    _listings: AbortOnDropHandle<()>,
}

impl Workload<Fleet> for Wallets {
    type Settings = Scoreboard;

    async fn start(
        settings: Scoreboard,
        cluster: &mut Fleet,
        plan: &Plan,
        dashboard: Option<String>,
    ) -> Result<(Self, Event), DemoError> {
        let scoreboard = settings;
        let client = cluster.join_as_client().await?;
        let opened = open(&client, plan.children).await;
        let all = opened.map_err(|error| DemoError::Wallets { reason: error.to_string() })?;
        let listings = tokio::spawn(follow_listings(client.clone(), scoreboard.clone()));
        let mut wallets = Self {
            traffic: Traffic::start(all.clone(), scoreboard.clone()),
            client,
            all,
            scoreboard,
            ledger: cluster.ledger().clone(),
            failovers: Vec::new(),
            wrong_totals: 0,
            _listings: AbortOnDropHandle::new(listings),
        };
        let ready = Ready {
            backend: plan.backend.clone(),
            nodes: plan.members.len(),
            children: plan.children,
            dashboard,
            audit: wallets.audit().await,
        };
        Ok((wallets, Event::Wallets(WalletEvent::Ready(ready))))
    }

    async fn before_kill(&mut self, victim: &str) -> BTreeSet<String> {
        let running = running(&self.client).await.into_iter();
        running.filter(|(_, member)| member == victim).map(|(id, _)| id).collect()
    }

    async fn fail_over(
        &mut self,
        victim: &str,
        children: &BTreeSet<String>,
        killed_at: Duration,
    ) -> Event {
        let orphans = self.all.iter().filter(|it| children.contains(it.id().as_str()));
        let replies = join_all(orphans.map(|it| it.balance().within(LOST_AFTER))).await;
        let lost = replies.iter().filter(|it| it.is_err()).count();
        let all_running = (lost == 0).then(|| Millis(self.ledger.now().saturating_sub(killed_at)));
        // A kill that interrupts no wallet says nothing about the duration of a failover.
        let all_running = all_running.filter(|_| !children.is_empty());
        self.failovers.push(all_running);
        Event::Wallets(WalletEvent::Failover(Failover {
            member: victim.to_owned(),
            children: children.len(),
            all_running,
            lost,
        }))
    }

    async fn check(&mut self) -> Option<Event> {
        Some(Event::Wallets(WalletEvent::Audit(self.audit().await)))
    }

    async fn finish(mut self, plan: &Plan) -> Event {
        let elapsed = Millis(self.ledger.now());
        self.traffic.stop();
        let audit = self.audit().await;
        drop(timeout(LOST_AFTER, self.client.shutdown()).await);
        let times: Vec<_> = self.failovers.iter().flatten().copied().collect();
        let spread = Spread::of(&times);
        Event::Wallets(WalletEvent::Summary(Summary {
            elapsed,
            nodes: plan.members.len(),
            children: plan.children,
            kills: self.failovers.len(),
            failover_median: spread.map(|spread| spread.median),
            failover_max: spread.map(|spread| spread.longest),
            wrong_totals: self.wrong_totals,
            audit,
        }))
    }
}

impl Wallets {
    /// Pauses the callers, lets their transfers settle, and adds up the balances.
    async fn audit(&mut self) -> Audit {
        let totals = timeout(AUDIT_TIMEOUT, async {
            let _pause = self.traffic.pause().await;
            let totals = audit(&self.all).await.map_err(|error| error.to_string());
            // Read the counts during the pause, so that they describe the same transfers.
            (totals, self.scoreboard.calls())
        });
        let (totals, calls) = totals.await.unwrap_or_else(|_| {
            let problem = format!("the transfers have not settled within {AUDIT_TIMEOUT:?}");
            (Err(problem), self.scoreboard.calls())
        });
        let audit = Audit {
            expected_cents: self.all.len() as u64 * u64::from(OPENING_CENTS),
            total_cents: totals.as_ref().ok().map(|it| it.cents),
            transfers_received: totals.as_ref().ok().map(|it| it.transfers),
            problem: totals.err(),
            calls,
        };
        self.wrong_totals += usize::from(audit.total_cents.is_some() && !audit.is_exact());
        self.scoreboard.record_audit(self.ledger.now(), audit.clone());
        audit
    }
}

/// Creates `count` wallets with the opening balance.
async fn open(client: &Supervisor, count: usize) -> Result<Vec<WalletRef>, ChildError> {
    let wallets = (0..count).map(|index| Wallet::named(client, names::name(index)));
    let wallets = wallets.collect::<Result<Vec<_>, _>>()?;
    let openings: Vec<_> =
        wallets.iter().map(|it| it.open(OPENING_CENTS, 0).within(LOST_AFTER)).collect();
    stream::iter(openings).buffer_unordered(CONCURRENT_OPENINGS).try_collect::<()>().await?;
    Ok(wallets)
}

/// Returns the id and the member of each running wallet.
async fn running(client: &Supervisor) -> Vec<(String, String)> {
    let children = client.which_children(Listing::Global).await.unwrap_or_default().into_iter();
    children
        .filter(|child| child.status == Status::Running && child.kind.as_str() == names::KIND)
        .filter_map(|child| Some((child.id.to_string(), child.member?.to_string())))
        .collect()
}

async fn follow_listings(client: Supervisor, scoreboard: Scoreboard) {
    loop {
        let begun = Instant::now();
        scoreboard.record_running(running(&client).await);
        // With many wallets, listing them must leave the client time for its calls.
        sleep(LISTING_INTERVAL.max(begun.elapsed() * 10)).await;
    }
}
