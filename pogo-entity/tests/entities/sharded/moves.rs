//! Moves and crashes of shards.

use std::{convert::identity, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use pogo_core::spec::{ChildSpec, Shutdown};
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_runtime::ChildKinds;
use pogo_sim::kit::SimCluster;
use serde::{Deserialize, Serialize};

use super::{bank, names, neighbour};
use crate::{
    bank::{Act, Purse, transfer, work},
    fixture::{MINUTE, SECOND},
};

#[test]
fn slow_handler_delays_only_its_own_entity_and_the_drain() {
    for has_row in [true, false] {
        let mut bank = bank(3, identity);
        if has_row {
            bank.act("a", Act::Add(0)).unwrap();
        }
        let holder = bank.avoid_holder("a");
        let other = neighbour(&bank, "a");
        let write = |act| {
            let purse = Purse::named(&bank.member(), "a").unwrap();
            async move { purse.write(Purse::act, act).within(MINUTE).await }
        };
        let queued = write(Act::Add(1));
        let slow = bank.sim.spawn(write(Act::All(vec![Act::Wait(SECOND * 20), Act::Add(1)])));
        bank.run_for(SECOND / 2);
        let queued = bank.sim.spawn(queued);
        let turns = bank.provider.turns.load(Relaxed);

        bank.sim.drain(&holder, MINUTE).unwrap();
        for _ in 0..60 {
            let began = bank.sim.now();
            bank.act(&other, Act::Add(1)).unwrap();
            assert!(bank.sim.now() < began + SECOND);
            bank.run_for(SECOND / 5);
        }
        assert_ne!(bank.sim.holders("purse/a").unwrap()[0].as_str(), holder);
        assert_eq!(bank.sim.members().len(), 3);

        bank.run_for(SECOND * 9);
        assert_eq!([slow, queued].map(|it| bank.sim.finished(it).unwrap().unwrap()), ["1", "2"]);
        assert_eq!(bank.provider.turns.load(Relaxed), turns + 61, "no handler ran twice");
        assert_eq!(bank.sim.members().len(), 2);
    }
}

#[test]
fn hung_handler_does_not_keep_a_member_from_leaving() {
    let mut bank = bank(3, identity);
    let holder = bank.avoid_holder("a");
    bank.act_within(SECOND, "a", Act::Wait(MINUTE * 60)).unwrap_err();

    bank.sim.drain(&holder, SECOND * 5).unwrap();
    bank.run_for(SECOND * 25);
    assert_eq!(bank.sim.members().len(), 2);
    assert_eq!(bank.act_within(SECOND, "a", Act::Add(1)).unwrap(), "1");
}

#[test]
fn rolling_restart_under_load_fails_no_call_and_repeats_no_handler_or_effect() {
    const ROUNDS: usize = 30;
    let mut bank = bank(4, identity);
    let callers = names(10).map(|name| {
        let act = Act::All(vec![Act::Wait(SECOND / 4), Act::Charge(SECOND / 2)]);
        let calls: Vec<_> = (0..ROUNDS).map(|_| bank.acting(&name, act.clone())).collect();
        async move {
            for call in calls {
                call.await.unwrap();
                work(SECOND / 4).await;
            }
        }
    });
    let callers = bank.sim.spawn(join_all(callers));

    for member in ["m1", "m2", "m3"] {
        bank.run_for(SECOND * 2);
        bank.sim.drain(member, MINUTE).unwrap();
        bank.run_for(SECOND * 3);
        assert_eq!(bank.sim.members().len(), 3);
        bank.sim.boot(member).unwrap();
    }
    bank.run_for(SECOND * 10);

    bank.sim.finished(callers).unwrap();
    assert_eq!(bank.provider.turns.load(Relaxed) as usize, 10 * ROUNDS);
    assert_eq!(bank.provider.attempts.lock().unwrap().len(), 10 * ROUNDS);
    assert!(names(10).all(|it| bank.results(&it).len() == ROUNDS));
}

#[test]
fn outbox_is_delivered_as_soon_as_its_shard_runs_again() {
    let mut bank = bank(3, identity);
    bank.act("a", Act::Add(5)).unwrap();
    let holder = bank.avoid_holder("a");
    let other = std::mem::replace(&mut bank.via, holder.clone());
    bank.act("a", transfer("b", 5)).unwrap();
    bank.sim.crash(&holder).unwrap();

    bank.via = other;
    assert!(bank.stored("a")["outbox"].is_array());
    bank.sim.settle().unwrap();
    bank.run_for(Duration::from_millis(1_500));
    assert!(bank.stored("a")["outbox"].is_null());
    assert_eq!(bank.balance("b"), 5);
}

#[derive(Default, Serialize, Deserialize)]
struct Slow(u32);

impl Slow {
    async fn add(&mut self, time: Duration, _: &mut Context<Self>) -> Reply<u32> {
        work(time).await;
        self.0 += 1;
        Ok(self.0)
    }
}

impl Entity for Slow {
    const KIND: &str = "slow";
    const SHARDED: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        spec.shutdown(Shutdown::Grace(SECOND * 30))
    }
}

#[test]
fn stopping_member_gives_a_handler_its_grace_period() {
    let mut sim = SimCluster::new(1, 1, || ChildKinds::default().kind(Slow::kind(()))).unwrap();
    let add = |sim: &SimCluster, time| {
        let entity = Slow::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
        async move { entity.write(Slow::add, time).within(MINUTE).await }
    };
    assert_eq!(sim.block_on(add(&sim, SECOND)).unwrap(), Ok(1));
    let _call = sim.spawn(add(&sim, SECOND * 20));
    sim.run_for(SECOND).unwrap();

    sim.drain("m0", Duration::ZERO).unwrap();
    sim.run_for(SECOND * 25).unwrap();
    sim.boot("m0").unwrap();
    sim.settle().unwrap();
    assert_eq!(sim.block_on(add(&sim, SECOND)).unwrap(), Ok(3));
}
