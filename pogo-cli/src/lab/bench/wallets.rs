//! The second half of the `entities` scenario: a client in this process calls real entities.
//!
//! It uses a cluster of its own, so that its quorum and its client change no other result.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use pogo::{ChildError, Supervisor};
use tokio::{task::JoinSet, time::timeout};

use super::{
    BenchError,
    entities::{MAX_PHASE_TIME, SMALL_STATE},
    report::WalletMeasurements,
    trial::{Plan, float},
};
use crate::{
    kinds::{
        entity_load::{CALLERS, until_idle},
        wallet::{
            Wallet, WalletRef,
            audit::{audit, settled},
        },
    },
    lab::local_cluster::Fleet,
};

/// Enough for one transfer of a cent in every call of a phase.
const OPENING_CENTS: u32 = 1_000_000_000;
/// The minimum number of callers that create the idle wallets, which is not timed.
const CREATORS: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The call that each caller repeats during a phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// Creates the next idle wallet.
    Create,
    /// Reads the next idle wallet, and checks its balance.
    Wake,
    /// Reads the caller's own wallet.
    Read,
    /// Deposits a cent in the caller's own wallet.
    Write,
    /// Transfers a cent from the caller's own wallet to that of the next caller.
    Transfer,
}

/// The wallets of one trial.
#[derive(Debug)]
struct Bank {
    client: Supervisor,
    /// One wallet for each caller, and at least two.
    busy: Vec<WalletRef>,
    /// The number of idle wallets.
    idle: u32,
    callers: u32,
    state_bytes: usize,
    /// The duration of a timed phase.
    time: Duration,
}

/// The calls of one phase.
#[derive(Debug, Clone, Copy)]
struct Phase {
    begun: Instant,
    calls: u64,
}

impl Phase {
    /// Returns the rate from the start of the phase until now.
    fn per_second(self) -> f64 {
        (float(self.calls) / self.begun.elapsed().as_secs_f64().max(1e-9)).round()
    }
}

impl Plan {
    /// Measures wallets on the agents `names`.
    pub(super) async fn wallets(
        &self,
        fleet: Fleet,
        names: &[String],
    ) -> Result<WalletMeasurements, BenchError> {
        let mut fleet = fleet.with_wallets(self.nodes);
        fleet.hold_spans(true);
        fleet.start_all(names).await?;
        let client = fleet.join_as_client().await?;
        let callers = self.callers.unwrap_or(CALLERS);
        let busy =
            (0..callers.max(2)).map(|index| Wallet::named(&client, busy_name(index as usize)));
        let bank = Arc::new(Bank {
            busy: busy.collect::<Result<_, _>>().map_err(failed("entity creations"))?,
            client,
            idle: self.children,
            callers,
            state_bytes: self.state_bytes.map_or(SMALL_STATE, |bytes| bytes as usize),
            time: self.looks.min(MAX_PHASE_TIME),
        });
        let results = bank.measure().await?;
        drop(timeout(TIMEOUT, bank.client.shutdown()).await);
        fleet.kill_all().await?;
        Ok(results)
    }
}

impl Bank {
    async fn measure(self: &Arc<Self>) -> Result<WalletMeasurements, BenchError> {
        self.create().await.map_err(failed("entity creations"))?;
        let reads = self.run(Operation::Read).await.map_err(failed("entity reads"))?;
        let reads_per_s = reads.per_second();
        let writes = self.run(Operation::Write).await.map_err(failed("entity writes"))?;
        let writes_per_s = writes.per_second();
        let (transfers_per_s, total) = self.transfer().await.map_err(failed("entity transfers"))?;
        // This phase is last, because its wallets write to the backend when they become idle again.
        let wakes = self.run(Operation::Wake).await.map_err(failed("entity wakes"))?;
        let expected = self.busy.len() as u64 * u64::from(OPENING_CENTS) + writes.calls;
        Ok(WalletMeasurements {
            reads_per_s,
            writes_per_s,
            wakes_per_s: wakes.per_second(),
            transfers_per_s,
            total_error: total.abs_diff(expected),
        })
    }

    /// Creates the idle wallets and waits until they are idle. Then creates the busy ones.
    async fn create(self: &Arc<Self>) -> Result<(), ChildError> {
        self.run(Operation::Create).await?;
        for index in 0..self.idle {
            timeout(TIMEOUT, until_idle(&self.client, self.idle_wallet(index)?.id())).await??;
        }
        let openings =
            self.busy.iter().map(|it| it.open(OPENING_CENTS, self.state_bytes).within(TIMEOUT));
        let openings: JoinSet<_> = openings.collect();
        Ok(openings.join_all().await.into_iter().collect::<Result<(), _>>()?)
    }

    /// Returns the rate of completed transfers, and the total of the busy wallets afterwards.
    async fn transfer(self: &Arc<Self>) -> Result<(f64, u64), ChildError> {
        let sent = self.run(Operation::Transfer).await?;
        timeout(TIMEOUT, settled(&self.busy)).await??;
        let per_second = sent.per_second();
        let totals = timeout(TIMEOUT, audit(&self.busy)).await??;
        if totals.transfers != sent.calls {
            let received = totals.transfers;
            return Err(
                format!("{} were acknowledged, but {received} were received", sent.calls).into()
            );
        }
        Ok((per_second, totals.cents))
    }

    /// Runs one phase, in which each caller waits for a reply before its next call.
    async fn run(self: &Arc<Self>, operation: Operation) -> Result<Phase, ChildError> {
        let (callers, time) = if operation == Operation::Create {
            (self.callers.max(CREATORS), Duration::MAX)
        } else {
            (self.callers, self.time)
        };
        let next_idle = Arc::new(AtomicU32::new(0));
        let begun = Instant::now();
        let mut tasks = JoinSet::new();
        for caller in 0..callers as usize {
            let bank = Arc::clone(self);
            let next_idle = Arc::clone(&next_idle);
            tasks.spawn(async move {
                let mut calls = 0;
                while begun.elapsed() < time && bank.call(operation, caller, &next_idle).await? {
                    calls += 1;
                }
                Ok::<u64, ChildError>(calls)
            });
        }
        let mut calls = 0;
        while let Some(result) = tasks.join_next().await {
            calls += result??;
        }
        Ok(Phase { begun, calls })
    }

    /// Makes one call. Returns `false` instead if no idle wallet is left for it.
    async fn call(
        &self,
        operation: Operation,
        caller: usize,
        next_idle: &AtomicU32,
    ) -> Result<bool, ChildError> {
        let own = || self.busy.get(caller).ok_or("the caller has no wallet");
        match operation {
            Operation::Create | Operation::Wake => {
                let index = next_idle.fetch_add(1, Relaxed);
                if index >= self.idle {
                    return Ok(false);
                }
                let wallet = self.idle_wallet(index)?;
                if operation == Operation::Create {
                    wallet.open(OPENING_CENTS, self.state_bytes).within(TIMEOUT).await?;
                } else if wallet.balance().within(TIMEOUT).await? != u64::from(OPENING_CENTS) {
                    return Err(format!("{} woke with another balance", wallet.id()).into());
                }
            }
            Operation::Read => _ = own()?.balance().within(TIMEOUT).await?,
            Operation::Write => own()?.deposit(1).within(TIMEOUT).await?,
            Operation::Transfer => {
                let to = busy_name((caller + 1) % self.busy.len());
                own()?.transfer(&to, 1).within(TIMEOUT).await?;
            }
        }
        Ok(true)
    }

    fn idle_wallet(&self, index: u32) -> Result<WalletRef, ChildError> {
        Ok(Wallet::named(&self.client, format_args!("idle-{index}"))?)
    }
}

fn busy_name(index: usize) -> String {
    format!("busy-{index}")
}

/// Returns a function that converts an error of the phase `name`.
fn failed<E: ToString>(name: &str) -> impl FnOnce(E) -> BenchError {
    move |error| BenchError::Workload { name: name.to_owned(), reason: error.to_string() }
}
