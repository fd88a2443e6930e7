//! What only sharded entities do. The other modules repeat their tests with rows through `also_in_rows!`.

mod backups;
mod commits;
mod crashes;
mod data;
mod faults;
mod limits;
mod moves;
mod operations;
mod retirement;
mod rollouts;
mod start_up;
mod stuck_senders;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::id::ChildId;
use pogo_entity::{Context, Entity};
use pogo_runtime::{ChildKinds, internal::sharding};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};

use crate::{
    bank::{Act, Bank, Provider, Purse, work},
    fixture::SECOND,
    homes, pogo,
};

/// Counts the alarm handlers of all timers.
#[derive(Default)]
struct Alarms {
    /// Makes the next handler hang.
    hangs: AtomicBool,
    begun: AtomicUsize,
    ended: AtomicUsize,
}

#[derive(Default, Serialize, Deserialize)]
struct Timer(u32);

#[pogo::entity(kind = "timer", sharded, shared = Arc<Alarms>)]
impl Timer {
    fn add(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }

    fn count(&self) -> u32 {
        self.0
    }

    fn set(&mut self, delay: Duration, cx: &mut Context<Self>) {
        self.0 = 0;
        cx.set_alarm(delay);
    }

    fn get_stuck(&mut self, cx: &mut Context<Self>) {
        self.0 = 0;
        let purse = Purse::named(cx.supervisor(), "of a kind that no member runs").unwrap();
        cx.send(purse.write(Purse::act, Act::Add(1)));
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) {
        cx.shared().begun.fetch_add(1, Relaxed);
        work(if cx.shared().hangs.swap(false, Relaxed) { SECOND * 3_600 } else { SECOND / 2 })
            .await;
        cx.shared().ended.fetch_add(1, Relaxed);
        self.add();
    }
}

type Settings = fn(ChildKinds) -> ChildKinds;

fn timers(members: usize, settings: Settings) -> (SimCluster, Arc<Alarms>) {
    let alarms = Arc::<Alarms>::default();
    let shared = Arc::clone(&alarms);
    let kinds = move || ChildKinds::default().kind(Timer::kind(Arc::clone(&shared))).map(settings);
    (homes::with_rows(|| homes::cluster(BackendKind::Store, members, kinds)), alarms)
}

fn timer(sim: &SimCluster, via: &str, name: usize) -> TimerRef {
    Timer::named(&sim.supervisor(via).unwrap(), name).unwrap()
}

fn bank(members: usize, settings: Settings) -> Bank {
    let provider = Arc::<Provider>::default();
    let shared = Arc::clone(&provider);
    let kinds = move || ChildKinds::default().kind(Purse::kind(Arc::clone(&shared))).map(settings);
    let sim = homes::with_rows(|| homes::cluster(BackendKind::Store, members, kinds));
    Bank { sim, provider, via: "m0".to_owned() }
}

fn purse_id(name: &str) -> ChildId {
    format!("purse/{name}").parse().unwrap()
}

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|it| it.to_string())
}

/// Returns another purse in the shard of `name`.
fn neighbour(bank: &Bank, name: &str) -> String {
    let shard = |name: &str| sharding::placed_child(&bank.member(), &purse_id(name));
    names(1_000).find(|it| shard(it) == shard(name)).unwrap()
}
