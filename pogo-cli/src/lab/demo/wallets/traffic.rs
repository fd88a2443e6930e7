//! Calls the wallets at a steady rate. A call that waits for a failover delays no other.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use pogo::entity::EntityError;
use pogo_core::random::Rng;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{MissedTickBehavior, interval},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    names::name,
    scoreboard::{Outcome, Scoreboard},
};
use crate::kinds::wallet::WalletRef;

const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// No further call starts while this many wait for their reply.
const MAX_OPEN_CALLS: u32 = 500;
/// The other calls read a balance.
const TRANSFER_PERCENT: usize = 60;
const LARGEST_TRANSFER_CENTS: usize = 10_000;

/// The task that starts the calls.
#[derive(Debug)]
pub(super) struct Traffic {
    /// Each open call holds one permit.
    permits: Arc<Semaphore>,
    task: AbortOnDropHandle<()>,
}

impl Traffic {
    /// Starts calling `wallets`, of which there must be at least two.
    pub(super) fn start(wallets: Vec<WalletRef>, scoreboard: Scoreboard) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_OPEN_CALLS as usize));
        let task = tokio::spawn(generate(wallets, scoreboard, Arc::clone(&permits)));
        Self { permits, task: AbortOnDropHandle::new(task) }
    }

    /// Waits for the open calls. No call starts until the returned value is dropped.
    pub(super) async fn pause(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is fair, so later calls queue behind this request. It is never closed.
        self.permits.acquire_many(MAX_OPEN_CALLS).await.ok()
    }

    /// Starts no further call. The open ones continue.
    pub(super) fn stop(&self) {
        self.task.abort();
    }
}

async fn generate(wallets: Vec<WalletRef>, scoreboard: Scoreboard, permits: Arc<Semaphore>) {
    let mut rng = Rng::new(std::process::id().into());
    let mut ticks = interval(CALL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let index = skewed_index(&mut rng, wallets.len());
        let Some(wallet) = wallets.get(index).cloned() else { return };
        let transfer = (rng.below(100) < TRANSFER_PERCENT)
            .then(|| random_transfer(&mut rng, index, wallets.len()));
        let scoreboard = scoreboard.clone();
        tokio::spawn(async move {
            scoreboard.begin_call();
            let begun = Instant::now();
            let outcome = call(&wallet, transfer).await;
            scoreboard.end_call(index, begun.elapsed(), outcome);
            drop(permit);
        });
        ticks.tick().await;
    }
}

/// Transfers the given cents to the named wallet, or else reads the balance. It never retries.
async fn call(wallet: &WalletRef, transfer: Option<(String, u32)>) -> Outcome {
    match transfer {
        Some((to, cents)) => match wallet.transfer(&to, cents).await {
            Ok(balance) => Outcome::Transferred { balance },
            Err(EntityError::Rejected(_)) => Outcome::Rejected,
            Err(error) => Outcome::Failed(error.to_string()),
        },
        None => match wallet.balance().await {
            Ok(balance) => Outcome::Read { balance },
            Err(error) => Outcome::Failed(error.to_string()),
        },
    }
}

/// Picks an amount, and the name of one of `count` wallets other than `sender`.
fn random_transfer(rng: &mut Rng, sender: usize, count: usize) -> (String, u32) {
    let mut receivers = std::iter::repeat_with(|| skewed_index(rng, count));
    let receiver = receivers.find(|it| *it != sender).unwrap_or_default();
    let cents = 1 + rng.below(LARGEST_TRANSFER_CENTS);
    (name(receiver), u32::try_from(cents).unwrap_or_default())
}

/// Picks an index below `count` by Zipf's law: the probability of `i` is proportional to `1 / (i + 1)`.
fn skewed_index(rng: &mut Rng, count: usize) -> usize {
    loop {
        let index = rng.below(count);
        if rng.below(index + 1) == 0 {
            return index;
        }
    }
}
