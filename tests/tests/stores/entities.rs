//! Wallets under load go through a rolling restart and a kill of each member, on every backend.

#[path = "../../programs/wallet_member/wallet.rs"]
pub(crate) mod wallet;

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo::{
    Supervisor,
    entity::{Entity, EntityRef},
};
use pogo_conformance::free_address;
use rustix::process::Signal;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use self::wallet::Wallet;
use crate::{
    each_store::{Store, on_each_store},
    strict::Process,
    wait::eventually,
};

const WALLETS: usize = 40;
const WITHIN: Duration = Duration::from_secs(90);
const PACE: Duration = Duration::from_millis(300);

struct Load {
    /// The acknowledged deposits of each wallet.
    acknowledged: [AtomicU64; WALLETS],
    is_over: AtomicBool,
}

impl Load {
    async fn deposit(self: Arc<Self>, at: usize, wallet: EntityRef<Wallet>) {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.is_over.load(Relaxed) {
            let number = self.acknowledged[at].load(Relaxed) + 1;
            let deposits = loop {
                pace.tick().await;
                match wallet.write(Wallet::deposit, ()).key(number).await {
                    Ok(deposits) => break deposits,
                    Err(error) => assert!(error.is_retryable(), "wallet {at}: {error}"),
                }
            };
            assert_eq!(deposits, number, "wallet {at} has lost or repeated a deposit");
            self.acknowledged[at].store(number, Relaxed);
        }
    }

    /// Waits until every wallet has acknowledged `count` more deposits.
    async fn advance(&self, count: u64, callers: &mut JoinSet<()>) {
        let goals = self.acknowledged.each_ref().map(|it| it.load(Relaxed) + count);
        eventually("every wallet takes deposits", WITHIN, || {
            callers.try_join_next().transpose().unwrap();
            let behind = goals
                .iter()
                .zip(&self.acknowledged)
                .position(|(goal, it)| it.load(Relaxed) < *goal);
            ready(behind.map_or(Ok(()), Err))
        })
        .await;
    }
}

async fn start(url: &str, at: usize) -> Process {
    let process = Process::start("wallet_member", &[&format!("{url}&name=m{at}")]);
    eventually("the member is ready", WITHIN, || ready(process.last("ready").ok_or(()))).await;
    process
}

async fn deposits_and_alarms_count_once(caller_url: &str, member_url: &str) {
    // This member has no kinds, so it only sends requests.
    let caller =
        Supervisor::builder("bank").backend(caller_url).name("caller").start().await.unwrap();
    let mut members = Vec::new();
    for at in 0..3 {
        members.push(start(member_url, at).await);
    }
    let wallets: Vec<_> = (0..WALLETS).map(|at| Wallet::named(&caller, at).unwrap()).collect();
    let acknowledged = std::array::from_fn(|_| AtomicU64::new(0));
    let load = Arc::new(Load { acknowledged, is_over: AtomicBool::new(false) });
    let deposits =
        wallets.iter().enumerate().map(|(at, it)| Arc::clone(&load).deposit(at, it.clone()));
    let mut callers: JoinSet<_> = deposits.collect();

    for signal in [Signal::TERM, Signal::KILL] {
        for (at, member) in members.iter_mut().enumerate() {
            // A crash within a second of a child's start would count toward its quarantine.
            load.advance(if signal == Signal::KILL { 6 } else { 2 }, &mut callers).await;
            member.signal(signal);
            eventually("the member exits", WITHIN, || ready(member.end().ok_or(()))).await;
            load.advance(2, &mut callers).await;
            *member = start(member_url, at).await;
        }
    }
    load.is_over.store(true, Relaxed);
    callers.join_all().await;

    for (wallet, acknowledged) in wallets.iter().zip(&load.acknowledged) {
        let counts = eventually("each alarm is handled once", WITHIN, || async {
            let counts = wallet.read(Wallet::counts, ()).await.map_err(|it| it.to_string())?;
            if counts.alarms_set == counts.alarms_handled {
                Ok(counts)
            } else {
                Err(format!("{counts:?}"))
            }
        })
        .await;
        assert_eq!(counts.deposits, acknowledged.load(Relaxed));
        assert!(counts.alarms_handled > 3, "{counts:?}");
    }
    caller.shutdown().await;
}

async fn between_peers(scheme: &str, seeds: &str) {
    let seed = free_address().unwrap();
    let members = format!("{scheme}://127.0.0.1:0?preset=lan&accept_loss=yes&{seeds}={seed}");
    deposits_and_alarms_count_once(&format!("{scheme}://{seed}?preset=lan"), &members).await;
}

async fn wallets_survive_restarts_and_kills(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "bank", "ttl=3s&calls=127.0.0.1:0");
    deposits_and_alarms_count_once(&url, &url).await;
}

/// The fault tests restart and kill members on these backends too.
mod soak {
    use super::between_peers;

    #[tokio::test]
    async fn wallets_survive_restarts_and_kills_on_gossip() {
        between_peers("gossip", "seeds").await;
    }

    #[tokio::test]
    async fn wallets_survive_restarts_and_kills_on_libp2p() {
        between_peers("libp2p", "bootstrap").await;
    }
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    wallets_survive_restarts_and_kills,
}
