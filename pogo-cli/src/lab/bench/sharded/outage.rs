//! Measures a healthy transfer beside failing effects, and the memory of running entities. Each cluster has one agent.

use std::time::{Duration, Instant};

use pogo::{
    ChildError, Supervisor,
    entity::{Cause, Entity},
};
use tokio::time::{sleep, timeout};

use super::{
    Trial,
    callers::{self, Limit},
};
use crate::{
    kinds::payer::Payer,
    lab::{
        bench::{report::ms, trial::float},
        local_cluster::{Fleet, Usage},
    },
    run_tracker::Ledger,
};

const FLAG: &str = "--tallies=payers";
const AGENT: &str = "pogo-1";
/// More than an agent has places.
const MAX_FAILING: u32 = 30_000;
/// Fewer than an agent has places.
const MAX_RUNNING: u32 = 15_000;
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Trial<'_> {
    /// Uses at most `rows` entities.
    pub(super) async fn compare_outage(&mut self, rows: u32) -> Result<(), ChildError> {
        let mut healthy = self.start_bank("healthy").await?;
        let without = healthy.transfer_across_restart().await?;
        let kilobytes = healthy.kilobytes_per_entity(rows.min(MAX_RUNNING)).await?;
        healthy.stop().await?;

        let mut failing = self.start_bank("failing").await?;
        failing.start_failing_effects(rows.min(MAX_FAILING)).await?;
        let beside = failing.transfer_across_restart().await?;
        failing.stop().await?;

        self.table.add("transfer_ms_beside_outage", [beside, without].map(ms), "no failing effect");
        self.table.add("rss_kb_per_running_entity", [kilobytes, 0.0], "nothing");
        Ok(())
    }

    async fn start_bank(&self, name: &str) -> Result<Bank, ChildError> {
        let mut fleet = self.plan.fleet(&format!("{}-{name}", self.number), Ledger::default())?;
        fleet.flags.push(FLAG.to_owned());
        fleet.hold_spans(true);
        fleet.start(AGENT).await?;

        let client = fleet.join_as_client().await?;
        Ok(Bank { fleet, client, callers: self.callers })
    }
}

struct Bank {
    fleet: Fleet,
    client: Supervisor,
    callers: u32,
}

impl Bank {
    async fn stop(mut self) -> Result<(), ChildError> {
        drop(timeout(TIMEOUT, self.client.shutdown()).await);
        Ok(self.fleet.kill_all().await?)
    }

    fn callers(&self) -> Vec<Supervisor> {
        vec![self.client.clone(); self.callers as usize]
    }

    async fn start_failing_effects(&self, count: u32) -> Result<(), ChildError> {
        let pay = |client: Supervisor, number: u32| async move {
            let payer = Payer::named(&client, number)?;
            loop {
                // The retries of the earlier effects can fill all places for a moment.
                match payer.write(Payer::pay, ()).within(TIMEOUT).await {
                    Err(error) if error.cause() == Some(Cause::Busy) => {}
                    result => return Ok(result?),
                }
            }
        };
        callers::run(self.callers(), Limit::Calls(count), pay).await.map(drop)
    }

    /// Restarts the agent while a transfer is pending. Returns the time from its start until the credit.
    async fn transfer_across_restart(&mut self) -> Result<Duration, ChildError> {
        let receiver = Payer::named(&self.client, "shop")?;
        receiver.write(Payer::add, 0).within(TIMEOUT).await?;
        self.client.pause_child(receiver.id()).await?;

        // Its name follows those of the failing payers.
        let sender = Payer::named(&self.client, "zoe")?;
        sender.write(Payer::transfer, "shop".to_owned()).within(TIMEOUT).await?;
        self.fleet.shut_down(AGENT).await?;
        self.client.resume_child(receiver.id()).await?;

        let began = Instant::now();
        self.fleet.start(AGENT).await?;
        while receiver.read(Payer::balance, ()).within(TIMEOUT).await? == 0 {
            if began.elapsed() > TIMEOUT {
                return Err(format!("the transfer has not arrived after {TIMEOUT:?}").into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(began.elapsed())
    }

    /// Creates `count` entities, and returns the growth of the agent's resident memory for each.
    async fn kilobytes_per_entity(&self, count: u32) -> Result<f64, ChildError> {
        let agent = self.fleet.member(AGENT).ok_or("the agent has exited")?.pid;
        let before = Usage::of(agent)?.resident;

        let create = |client: Supervisor, number: u32| async move {
            Ok(Payer::named(&client, number)?.write(Payer::add, 1).within(TIMEOUT).await?)
        };
        callers::run(self.callers(), Limit::Calls(count), create).await?;

        let growth = Usage::of(agent)?.resident.saturating_sub(before);
        Ok(float(growth) / 1e3 / f64::from(count))
    }
}
