//! An operator counts, lists, pauses, repairs and deletes rows.

use std::{
    convert::identity,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use pogo_core::node::{ChildInfo, Status, Terminated};
use pogo_entity::Entity;
use pogo_runtime::{
    ChildKinds, ChildStateError, ShardedKind, StateChoice,
    internal::sharding::{self, RowListing},
};
use pogo_sim::{
    kit::SimCluster,
    plan::{Op, StoreOp},
};
use serde_json::{Value, json};

use super::{bank, names, neighbour, purse_id, timer, timers};
use crate::{
    bank::{Act, Bank, Purse, work},
    fixture::{Account, Cluster, MINUTE, SECOND, Then, id},
    homes,
    replacement::{account, retained_sum, set},
};

/// Returns the counts of the only sharded kind.
pub(super) fn counts(sim: &mut SimCluster) -> ShardedKind {
    let member = sim.supervisor(sim.members()[0].as_str()).unwrap();
    sim.block_on(async move { member.count_sharded().await }).unwrap().unwrap().remove(0)
}

/// Returns all pages of the listing of purses.
fn list(bank: &mut Bank, is_flagged: bool) -> Vec<ChildInfo> {
    let member = bank.member();
    let (kind, prefix) = ("purse".parse().unwrap(), "purse/".to_owned());
    let mut listing = RowListing { kind, prefix, after: None, is_flagged };

    let pages = async move {
        let mut rows = Vec::new();
        while let (Some(last), page) = sharding::list(&member, listing.clone()).await.unwrap() {
            listing.after = Some(last);
            rows.extend(page);
        }
        rows
    };
    bank.sim.block_on(pages).unwrap()
}

fn set_balance(bank: &mut Bank, name: &str, balance: i64) {
    let state = json!({"balance": balance, "results": [], "padding": ""});
    bank.on_child(name, async move |it, id| it.set_state(&id, &state).await).unwrap();
}

fn fork_count(bank: &mut Bank, name: &str) -> Result<usize, ChildStateError> {
    bank.on_child(name, async |it, id| Ok(it.child_state(&id).await?.forks.len()))
}

#[test]
fn pause_outlasts_a_restart_of_all_members_and_spares_the_shard() {
    let mut bank = bank(3, identity);
    let other = neighbour(&bank, "a");
    bank.pause("a");

    bank.restart_all_after(MINUTE);
    bank.run_for(MINUTE);
    let error = bank.act("a", Act::Add(1)).unwrap_err();
    assert!(!error.may_have_applied() && error.to_string().contains("paused"), "{error}");
    assert_eq!(bank.act(&other, Act::Add(1)).unwrap(), "1");
    assert_eq!(bank.lookup("a").unwrap().status, Status::Paused);

    bank.resume("a");
    assert_eq!(bank.act("a", Act::Add(1)).unwrap(), "1");
}

#[test]
fn alarm_waits_for_the_end_of_a_pause() {
    let (mut sim, alarms) = timers(2, identity);
    let entity = timer(&sim, "m0", 0);
    sim.block_on(entity.set(SECOND * 5)).unwrap().unwrap();

    let (member, id) = (sim.supervisor("m1").unwrap(), entity.id().clone());
    let pause = (member.clone(), id.clone());
    sim.block_on(async move { pause.0.pause_child(&pause.1).await }).unwrap().unwrap();
    sim.run_for(MINUTE * 3).unwrap();
    let paused = counts(&mut sim);
    assert_eq!((alarms.begun.load(Relaxed), paused.paused, paused.overdue), (0, 1, 0));

    sim.block_on(async move { member.resume_child(&id).await }).unwrap().unwrap();
    sim.run_for(SECOND * 3).unwrap();
    assert_eq!(alarms.ended.load(Relaxed), 1);
}

#[test]
fn restart_ends_a_hung_alarm_handler() {
    let (mut sim, alarms) = timers(2, identity);
    let entity = timer(&sim, "m0", 0);
    alarms.hangs.store(true, Relaxed);
    sim.block_on(entity.set(SECOND)).unwrap().unwrap();
    sim.run_for(MINUTE * 2).unwrap();
    assert_eq!((alarms.begun.load(Relaxed), alarms.ended.load(Relaxed)), (1, 0));

    let (member, id) = (sim.supervisor("m1").unwrap(), entity.id().clone());
    assert!(sim.block_on(async move { member.restart_child(&id).await }).unwrap().unwrap());
    sim.run_for(SECOND * 20).unwrap();
    assert_eq!((alarms.begun.load(Relaxed), alarms.ended.load(Relaxed)), (2, 1));
}

#[test]
fn commands_create_no_entity() {
    let mut bank = bank(1, identity);
    let found = bank.on_child("absent", async |it, id| {
        assert_eq!(it.terminate_child(&id).await.unwrap(), Terminated::NotFound);
        [it.pause_child(&id).await, it.resume_child(&id).await, it.restart_child(&id).await]
    });

    assert_eq!(found.map(Result::unwrap), [false; 3]);
    assert!(matches!(fork_count(&mut bank, "absent"), Err(ChildStateError::NotFound { .. })));
    assert_eq!(counts(&mut bank.sim).entities, 0);
}

#[test]
fn repair_succeeds_while_clients_write_without_a_pause() {
    let mut cluster = homes::with_rows(Cluster::new);
    cluster.add(Then::Reply).unwrap();

    let clients = [(); 8].map(|()| {
        let entity = cluster.account();
        cluster.sim.spawn(async move {
            let mut acknowledged = 0;
            loop {
                match entity.write(Account::add, Then::Reply).await {
                    Ok(sum) if sum > 1e6 => return acknowledged,
                    Ok(_) => acknowledged += 1,
                    Err(error) => assert!(!error.may_have_applied(), "{error}"),
                }
            }
        })
    });
    cluster.run_for(SECOND / 5);

    let fork = set(&mut cluster, account(1_000_000)).unwrap();
    cluster.run_for(SECOND * 5);
    let acknowledged: u64 = clients.into_iter().map(|it| cluster.sim.finished(it).unwrap()).sum();
    assert_eq!((retained_sum(&mut cluster, &fork), cluster.sum()), (1 + acknowledged, 1_000_008));
}

#[test]
fn overlapping_repairs_both_succeed_and_retain_each_replaced_state() {
    let mut cluster = homes::with_rows(Cluster::new);
    cluster.add(Then::Reply).unwrap();

    let repairs = [("m0", 100), ("m1", 200)].map(|(via, sum)| {
        let member = cluster.sim.supervisor(via).unwrap();
        cluster.sim.spawn(async move { member.set_state(&id(), &account(sum)).await })
    });
    cluster.run_for(SECOND * 5);

    let mut sums = vec![cluster.sum()];
    for repair in repairs {
        let fork = cluster.sim.finished(repair).unwrap().unwrap().fork.unwrap();
        sums.push(retained_sum(&mut cluster, &fork));
    }
    sums.sort_unstable();
    assert_eq!(sums, [1, 100, 200]);
}

#[test]
fn pause_on_a_full_store_fails_and_says_whether_it_may_have_applied() {
    let mut bank = bank(3, identity);
    for name in names(10) {
        bank.act(&name, Act::Add(1)).unwrap();

        // The simulated store applies some of the writes for which it has no space.
        bank.sim.happen(Op::Store(StoreOp::Full(true))).unwrap();
        let error = bank.on_child(&name, async |it, id| it.pause_child(&id).await).unwrap_err();
        bank.sim.happen(Op::Store(StoreOp::Full(false))).unwrap();
        bank.run_for(SECOND * 5);

        assert_eq!(counts(&mut bank.sim).paused == 1, error.may_have_applied(), "{error}");
        bank.on_child(&name, async |it, id| it.resume_child(&id).await).unwrap();
        assert_eq!(bank.balance(&name), 1);
    }
}

#[test]
fn repair_does_not_wait_for_a_gap_between_writes() {
    let mut cluster = homes::with_rows(Cluster::new);
    cluster.add(Then::Reply).unwrap();

    // The entity begins each write as soon as the previous one has ended.
    cluster.store(StoreOp::Slow(20));
    for client in 0..16 {
        let entity = cluster.account();
        cluster.sim.spawn(async move {
            for round in 0..u32::MAX {
                work(SECOND / 1_000 * ((client + round) % 40)).await;
                drop(entity.write(Account::add, Then::Reply).await);
            }
        });
    }

    // A repair that only repeats its attempt takes about 0.3 s on average.
    let deadline = cluster.sim.now() + (SECOND * 2 + SECOND * 22 / 100) * 10;
    for _ in 0..10 {
        cluster.run_for(SECOND * 2);
        set(&mut cluster, account(0)).unwrap();
    }
    assert!(cluster.sim.now() < deadline);
}

#[test]
fn listing_pages_through_the_entities_and_omits_their_forks() {
    let mut bank = bank(2, identity);
    let mut ids: Vec<_> = names(600).map(|it| purse_id(&it)).collect();
    let writes = futures_util::future::join_all(names(600).map(|it| bank.acting(&it, Act::Add(1))));
    assert!(bank.sim.block_on(writes).unwrap().iter().all(Result::is_ok));
    set_balance(&mut bank, "7", 5);
    bank.pause("9");

    ids.sort();
    assert_eq!(list(&mut bank, false).into_iter().map(|it| it.id).collect::<Vec<_>>(), ids);
    assert_eq!(
        list(&mut bank, true).into_iter().map(|it| it.id).collect::<Vec<_>>(),
        [purse_id("9")]
    );

    let counts = counts(&mut bank.sim);
    assert_eq!(counts.to_string(), "purse: 600 entities, 8 of 8 shards running, 1 paused");
    assert_eq!(counts.forks, 1);
}

#[test]
fn stop_erases_the_state_and_the_forks_and_ends_the_run() {
    let mut bank = bank(2, identity);
    bank.act("a", Act::Add(1)).unwrap();
    set_balance(&mut bank, "a", 5);
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::Charge(SECOND / 10)).unwrap();

    bank.on_child("a", async |it, id| it.terminate_child(&id).await).unwrap();
    assert_eq!(bank.stored("a"), Value::Null);
    assert!(matches!(fork_count(&mut bank, "a"), Err(ChildStateError::NotFound { .. })));

    bank.run_for(SECOND * 5);
    assert_eq!(homes::runners(&bank.sim, &purse_id("a")), [""; 0]);
    let counts = counts(&mut bank.sim);
    assert_eq!((counts.entities, counts.forks), (0, 0));
    assert_eq!(bank.act("a", Act::Add(2)).unwrap(), "2");
}

#[test]
fn fork_is_deleted_on_request_or_after_the_retention() {
    let plan = "seed 1\nset backend=store\nset retention=300000ms\n0 boot m0".parse().unwrap();
    let kinds = || ChildKinds::default().kind(Purse::kind(Arc::default())).map(sharding::shard_all);
    let sim = SimCluster::of_plan(&plan, kinds).unwrap();
    let mut bank = Bank { sim, provider: Arc::default(), via: "m0".to_owned() };
    bank.run_for(SECOND * 5);
    bank.act("a", Act::Add(1)).unwrap();

    set_balance(&mut bank, "a", 5);
    bank.on_child("a", async |it, id| it.choose_state(&id, StateChoice::Current).await).unwrap();
    assert_eq!(counts(&mut bank.sim).forks, 0);

    set_balance(&mut bank, "a", 6);
    bank.run_for(MINUTE * 4);
    assert_eq!(counts(&mut bank.sim).forks, 1);
    bank.run_for(MINUTE * 3);
    assert_eq!((counts(&mut bank.sim).forks, bank.balance("a")), (0, 6));
}
