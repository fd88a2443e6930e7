//! An operator replaces the state of an entity (R41).

use std::num::NonZeroU32;

use pogo_core::{node::Status, spec::Exclusivity};
use pogo_runtime::{ChildStateError, ClusterSnapshot, RestoreOptions, StateChoice, Supervisor};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde_json::{Value, json};

use crate::{
    bank::{Act, Bank, transfer},
    fixture::{Account, Cluster, ID, MINUTE, SECOND, Then, id, not_applied},
    homes,
};

const QUORUM: Exclusivity = Exclusivity::Quorum { size: NonZeroU32::new(2).unwrap() };

pub(crate) fn account(sum: u64) -> Value {
    json!({"sum": sum, "alarms": 0, "ratio": 0.0, "text": ""})
}

/// Returns the name of the fork that retains the old state.
pub(crate) fn set(cluster: &mut Cluster, state: Value) -> Result<String, ChildStateError> {
    let member = cluster.member();
    let replaced = cluster.sim.block_on(async move { member.set_state(&id(), &state).await });
    Ok(replaced.unwrap()?.fork.unwrap())
}

pub(crate) fn retained_sum(cluster: &mut Cluster, fork: &str) -> u64 {
    let member = cluster.member();
    let state = cluster.sim.block_on(async move { member.child_state(&id()).await });
    let forks = state.unwrap().unwrap().forks;
    let json = forks.iter().find(|it| it.name == fork).unwrap().state.get();
    json.parse::<Value>().unwrap()["state"]["sum"].as_u64().unwrap()
}

fn save(sim: &mut SimCluster, member: Supervisor<()>, id: &str) -> ClusterSnapshot {
    let snapshot = sim.block_on(async move { member.save_snapshot().await }).unwrap().unwrap();
    snapshot.select(|it, _| it.as_str() == id)
}

fn overwrite(sim: &mut SimCluster, member: Supervisor<()>, snapshot: ClusterSnapshot) {
    let mut options = RestoreOptions::default();
    options.overwrite = true;
    options.allow_inexact = true;
    let restore = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
    assert_eq!(sim.block_on(restore).unwrap().unwrap().restored, 1);
}

#[test]
fn fork_has_every_write_of_a_client_that_never_pauses() {
    for (backend, mode) in [
        (BackendKind::Store, Exclusivity::Available),
        (BackendKind::Gossip, Exclusivity::Available),
        (BackendKind::Gossip, QUORUM),
    ] {
        let mut cluster = Cluster::over(backend);
        cluster.start_with(mode);
        cluster.add(Then::Reply).unwrap();
        let entity = cluster.account();
        let client = cluster.sim.spawn(async move {
            let mut acknowledged = 1;
            loop {
                if entity.write(Account::add, Then::Reply).await.unwrap() > 1e6 {
                    return acknowledged;
                }
                acknowledged += 1;
            }
        });
        let fork = set(&mut cluster, account(1_000_000)).unwrap();
        cluster.run_for(SECOND * 2);
        let acknowledged = cluster.sim.finished(client).unwrap();
        assert_eq!((retained_sum(&mut cluster, &fork), cluster.sum()), (acknowledged, 1_000_001));
    }
}

/// Begins a write through the holder. Its handler keeps the entity from stopping until the gate opens.
fn begin_slow_handler(cluster: &mut Cluster) {
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    drop(cluster.begin_add(Then::Wait, None));
    cluster.run_for(SECOND / 10);
}

/// Begins a replacement through another member, and returns its name.
fn begin_replacement(cluster: &mut Cluster) -> String {
    let operator = if cluster.via == "m0" { "m1" } else { "m0" };
    let member = cluster.sim.supervisor(operator).unwrap();
    drop(cluster.sim.spawn(async move { member.set_state(&id(), &account(100)).await }));
    cluster.run_for(SECOND);
    operator.to_owned()
}

#[test]
fn pause_of_a_crashed_member_expires_and_calls_wait_for_that() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        begin_slow_handler(&mut cluster);
        let operator = begin_replacement(&mut cluster);
        cluster.sim.crash(&operator).unwrap();
        cluster.outside.gate.notify_one();
        assert!(not_applied(cluster.add(Then::Reply), "its state is being replaced"));
        assert_eq!(cluster.add(Then::Reply), Ok(3));
    }
}

#[test]
fn crash_during_the_replacement_of_a_paused_entity_leaves_it_paused_and_replaceable() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        begin_slow_handler(&mut cluster);
        let member = cluster.member();
        drop(cluster.sim.spawn(async move { member.pause_child(&id()).await }));
        cluster.run_for(SECOND);
        let operator = begin_replacement(&mut cluster);
        cluster.sim.crash(&operator).unwrap();
        cluster.outside.gate.notify_one();
        cluster.run_for(cluster.sim.detection());
        cluster.sim.boot(&operator).unwrap();
        cluster.run_for(SECOND);

        let error = set(&mut cluster, account(200)).unwrap_err().to_string();
        assert!(error.contains("another replacement has paused it"), "{error}");
        let fork = set(&mut cluster, account(200)).unwrap();
        cluster.run_for(MINUTE * 2);
        assert_eq!(retained_sum(&mut cluster, &fork), 2);
        assert_eq!(cluster.lookup().unwrap().status, Status::Paused);
    }
}

#[test]
fn pause_by_a_client_during_a_replacement_stays() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        begin_slow_handler(&mut cluster);
        begin_replacement(&mut cluster);
        let member = cluster.member();
        cluster.sim.block_on(async move { member.pause_child(&id()).await }).unwrap().unwrap();
        cluster.outside.gate.notify_one();
        cluster.run_for(MINUTE * 2);
        assert_eq!(cluster.lookup().unwrap().status, Status::Paused);
        let member = cluster.member();
        cluster.sim.block_on(async move { member.resume_child(&id()).await }).unwrap().unwrap();
        assert_eq!(cluster.add(Then::Reply), Ok(101));
    }
}

#[test]
fn overlapping_replacements_take_turns_and_leave_nothing_paused() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        for (delay, second) in (0..12).zip(["m1", "m0"].into_iter().cycle()) {
            cluster.add(Then::Reply).unwrap();
            let tasks = [("m0", 0, 100), (second, delay * delay, 200)].map(|(via, delay, sum)| {
                let member = cluster.sim.supervisor(via).unwrap();
                cluster.sim.spawn(async move {
                    crate::bank::work(SECOND / 2_000 * delay).await;
                    member.set_state(&id(), &account(sum)).await
                })
            });
            cluster.run_for(SECOND * 2);
            for task in tasks {
                assert!(!cluster.sim.finished(task).unwrap().unwrap().is_paused);
            }
            assert_eq!(cluster.lookup().unwrap().status, Status::Running);
            assert!([100, 200].contains(&cluster.sum()));
        }
    }
}

#[test]
fn replacements_of_a_paused_entity_take_turns_and_leave_it_paused() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        cluster.add(Then::Reply).unwrap();
        let member = cluster.member();
        cluster.sim.block_on(async move { member.pause_child(&id()).await }).unwrap().unwrap();
        cluster.run_for(SECOND * 2);
        let tasks = [("m0", 100), ("m1", 200)].map(|(via, sum)| {
            let member = cluster.sim.supervisor(via).unwrap();
            cluster.sim.spawn(async move { member.set_state(&id(), &account(sum)).await })
        });
        cluster.run_for(MINUTE * 2);
        let mut replaced = tasks.map(|task| {
            let result = cluster.sim.finished(task).unwrap().unwrap();
            assert!(result.is_paused);
            retained_sum(&mut cluster, &result.fork.unwrap())
        });
        replaced.sort_unstable();
        assert!(matches!(replaced, [1, 100 | 200]), "{backend:?}: {replaced:?}");
        assert_eq!(cluster.lookup().unwrap().status, Status::Paused);
    }
}

#[test]
fn isolated_holder_is_fenced_or_the_replacement_is_refused() {
    for (backend, mode, can_fence) in [
        (BackendKind::Store, Exclusivity::Available, true),
        (BackendKind::Gossip, QUORUM, true),
        (BackendKind::Gossip, Exclusivity::Available, false),
    ] {
        let mut cluster = Cluster::over(backend);
        cluster.start_with(mode);
        cluster.add(Then::Reply).unwrap();
        let holder = cluster.holder();
        cluster.via = if holder == "m0" { "m1" } else { "m0" }.to_owned();
        if backend == BackendKind::Store {
            cluster.sim.pause(&holder, cluster.sim.detection() * 3).unwrap();
        } else {
            cluster.sim.cut(&[&[&holder]]).unwrap();
        }
        let result = set(&mut cluster, account(100));
        cluster.sim.heal();
        cluster.run_for(cluster.sim.detection() * 5);
        cluster.via.clone_from(&holder);
        if can_fence {
            assert_eq!(retained_sum(&mut cluster, &result.unwrap()), 1);
            assert_eq!(cluster.add(Then::Reply), Ok(101));
        } else {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(&format!("not changed: the failed member {holder}")), "{error}");
            assert_eq!(cluster.add(Then::Reply), Ok(2));
        }
    }
}

#[test]
fn keys_and_the_alarm_outlast_a_replacement_and_keys_outlast_its_undo() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.add_with("a", Then::SetAlarm(SECOND * 5)), Ok(1));
    let fork = set(&mut cluster, account(100)).unwrap();
    homes::await_edit(&mut cluster.sim);
    assert_eq!(cluster.add_with("a", Then::SetAlarm(SECOND * 5)), Ok(1));
    assert_eq!(cluster.add_with("b", Then::Reply), Ok(101));
    assert_eq!(cluster.get().unwrap().alarms, 0);
    cluster.run_for(SECOND * 6);
    assert_eq!(cluster.get().unwrap().alarms, 1);
    let member = cluster.member();
    let undo = async move { member.choose_state(&id(), StateChoice::Fork(fork)).await };
    cluster.sim.block_on(undo).unwrap().unwrap();
    homes::await_edit(&mut cluster.sim);
    assert_eq!(cluster.add_with("b", Then::Reply), Ok(101));
    cluster.run_for(SECOND);
    let state = cluster.get().unwrap();
    assert_eq!((state.sum, state.alarms), (1, 1));
}

#[test]
fn overwrite_neither_repeats_nor_loses_a_message() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(100)).unwrap();
    bank.pause("b");
    bank.act("a", transfer("b", 1)).unwrap();
    let member = bank.member();
    let sender = bank.lookup("a").unwrap().id;
    let snapshot = save(&mut bank.sim, member.clone(), sender.as_str());
    bank.resume("b");
    bank.run_for(SECOND * 10);
    bank.pause("b");
    bank.act("a", transfer("b", 10)).unwrap();
    overwrite(&mut bank.sim, member, snapshot);
    bank.resume("b");
    bank.run_for(SECOND * 10);
    assert_eq!((bank.balance("a"), bank.balance("b")), (99, 11));
}

#[test]
fn deleted_entity_is_revived_before_and_after_its_child_has_finished() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        cluster.add(Then::Reply).unwrap();
        let member = cluster.member();
        let snapshot = save(&mut cluster.sim, member.clone(), ID);
        for has_finished in [false, true] {
            assert_eq!(cluster.add(Then::Delete), Ok(2));
            cluster.run_for(if has_finished { MINUTE + SECOND * 5 } else { SECOND });
            assert_eq!(cluster.lookup().is_none(), has_finished);
            overwrite(&mut cluster.sim, member.clone(), snapshot.clone());
            cluster.run_for(SECOND);
            assert_eq!(cluster.sum(), 1);
        }
    }
}

#[test]
fn invalid_state_is_refused_without_a_pause() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    let before = cluster.lookup();
    let with = |field: &str, value| {
        let mut state = account(5);
        state[field] = value;
        state
    };
    for (state, reason) in [
        (with("sum", json!("secret")), "`$.sum`: invalid type: string, expected u64"),
        (with("summ", json!(6)), "would not store the field \"summ\""),
        (with("text", json!("x".repeat(1 << 20))), "bytes"),
        (json!({"entity_format": 1, "state": account(5)}), "whole checkpoint"),
    ] {
        let error = set(&mut cluster, state).unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains("secret"), "{error}");
        assert_eq!(cluster.lookup(), before);
    }
    assert_eq!(cluster.sum(), 1);
}

homes::also_in_rows!(
    keys_and_the_alarm_outlast_a_replacement_and_keys_outlast_its_undo,
    overwrite_neither_repeats_nor_loses_a_message,
    deleted_entity_is_revived_before_and_after_its_child_has_finished,
    invalid_state_is_refused_without_a_pause,
);
