//! Snapshots of rows, and restores that change the home of a kind (R49).

use std::{
    convert::identity, future::poll_fn, io::Cursor, pin::pin, sync::atomic::Ordering::Relaxed,
    task::Poll,
};

use futures_util::future::join_all;
use pogo_core::node::Status;
use pogo_runtime::{ClusterSnapshot, RestoreOptions, SnapshotFile, internal::sharding};
use pogo_sim::plan::BackendKind;

use super::{bank, names, operations::counts, timer, timers};
use crate::{
    bank::{Act, Bank, transfer},
    fixture::{MINUTE, SECOND},
    snapshots::{restore, save},
};

/// More than two batches of rows.
const PURSES: usize = 600;

/// Gives each purse 10. Each one then sends 1 to the paused purse `shop`, or to its successor.
fn fill(bank: &mut Bank) {
    bank.pause("shop");
    let writes = (0..PURSES).map(|at| {
        let receiver = if at < 5 { "shop".to_owned() } else { ((at + 1) % PURSES).to_string() };
        let Act::All(mut acts) = transfer(&receiver, 1) else { unreachable!() };
        acts.insert(0, Act::Add(10));
        bank.acting(&at.to_string(), Act::All(acts))
    });
    let results = bank.sim.block_on(join_all(writes)).unwrap();
    assert!(results.iter().all(Result::is_ok));
}

#[track_caller]
fn assert_complete(bank: &mut Bank) {
    assert_eq!(bank.lookup("shop").unwrap().status, Status::Paused);
    bank.resume("shop");
    bank.run_for(SECOND * 30);

    // A read would wake a sender that the restore has left idle.
    assert_eq!(bank.balance("shop"), 5);
    assert_eq!(names(PURSES).map(|it| bank.balance(&it)).sum::<i64>(), 5_995);
}

fn try_restore(bank: &mut Bank, snapshot: &ClusterSnapshot) -> Result<usize, String> {
    let (member, snapshot) = (bank.member(), snapshot.clone());
    let options = RestoreOptions::default();
    let restored = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
    bank.sim.block_on(restored).unwrap().map(|it| it.restored).map_err(|it| it.to_string())
}

#[test]
fn children_become_rows_and_then_children_of_another_backend() {
    let mut children = Bank::new();
    fill(&mut children);

    let mut rows = bank(3, identity);
    assert_eq!(try_restore(&mut rows, &save(&mut children.sim)), Ok(PURSES + 1));
    let snapshot = save(&mut rows.sim);
    assert_eq!(snapshot.why_inexact(), None);
    assert_eq!(counts(&mut rows.sim).entities, 601);
    assert_complete(&mut rows);

    let mut back = Bank::over(BackendKind::Hub);
    assert_eq!(try_restore(&mut back, &snapshot), Ok(PURSES + 1));
    assert_eq!(sharding::sharded_kinds(&back.member()), []);
    assert_complete(&mut back);
}

#[test]
fn interrupted_restore_is_reported_serves_no_entity_and_can_be_continued() {
    let mut source = bank(3, identity);
    fill(&mut source);
    let snapshot = save(&mut source.sim);

    let mut bank = bank(3, identity);
    let (member, saved) = (bank.sim.supervisor("m1").unwrap(), snapshot.clone());
    let options = RestoreOptions::default();
    bank.sim.spawn(async move { member.restore_snapshot(&saved, options, |_| ()).await });
    while counts(&mut bank.sim).entities == 0 {
        assert!(bank.sim.now() < MINUTE);
    }
    bank.sim.crash("m1").unwrap();
    bank.run_for(MINUTE * 2);

    let member = bank.member();
    let unfinished = bank.sim.block_on(async move { member.unfinished_restore().await });
    assert!(unfinished.unwrap().unwrap().is_some());
    assert!(counts(&mut bank.sim).entities < 601);
    assert!(!bank.act("shop", Act::Add(1)).unwrap_err().may_have_applied());
    assert_eq!(bank.provider.turns.load(Relaxed), 0);

    try_restore(&mut bank, &snapshot).unwrap();
    assert_complete(&mut bank);
}

/// Polls a restore `steps` times, and then drops it. Returns whether it has ended before that.
fn cancel_restore(bank: &mut Bank, snapshot: &ClusterSnapshot, mut steps: usize) -> bool {
    let member = bank.member();
    let snapshot = snapshot.clone();

    let attempt = async move {
        let mut restore =
            pin!(member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()));
        poll_fn(|cx| {
            steps -= 1;
            match restore.as_mut().poll(cx) {
                Poll::Pending if steps > 0 => Poll::Pending,
                Poll::Pending => Poll::Ready(false),
                Poll::Ready(_) => Poll::Ready(true),
            }
        })
        .await
    };
    bank.sim.block_on(attempt).unwrap()
}

#[test]
fn restore_that_is_interrupted_at_any_step_is_continued_only_by_its_own_snapshot() {
    // Members with equal names have equal boot ids in both clusters, so a saved ticket would match a new request.
    let mut source = Bank { via: "m1".to_owned(), ..bank(2, identity) };
    source.act("a", Act::Add(100)).unwrap();
    let monday = save(&mut source.sim);
    source.act("a", transfer("b", 30)).unwrap();
    source.run_for(SECOND * 5);
    let tuesday = save(&mut source.sim);

    let mut open_but_unfinished = 0;
    for steps in 1.. {
        let mut bank = bank(1, identity);
        if cancel_restore(&mut bank, &tuesday, steps) {
            break;
        }
        bank.run_for(SECOND);

        let member = bank.member();
        let unfinished = bank.sim.block_on(async move { member.unfinished_restore().await });
        if unfinished.unwrap().unwrap().is_none() {
            let is_empty = counts(&mut bank.sim).entities == 0;
            assert!(is_empty || bank.balance("b") == 30, "step {steps}");
            continue;
        }

        let error = try_restore(&mut bank, &monday).unwrap_err();
        assert!(error.contains("a part of another snapshot"), "step {steps}: {error}");

        let deposit = i64::from(bank.act_within(SECOND, "a", Act::Add(1)).is_ok());
        open_but_unfinished += deposit;
        try_restore(&mut bank, &tuesday).unwrap();
        assert_eq!([bank.balance("a"), bank.balance("b")], [70 + deposit, 30], "step {steps}");
    }
    assert!(open_but_unfinished > 0);
}

#[test]
fn whole_snapshot_is_refused_by_a_kind_that_has_entities() {
    let mut bank = bank(1, identity);
    bank.act("a", Act::Add(1)).unwrap();
    let snapshot = save(&mut bank.sim);
    bank.act("a", Act::Add(1)).unwrap();

    let error = try_restore(&mut bank, &snapshot).unwrap_err();
    assert!(error.contains("already has entities"), "{error}");
    assert_eq!(bank.act("a", Act::Add(1)).unwrap(), "3");
}

#[test]
fn restored_alarm_rings() {
    let (mut source, _) = timers(1, identity);
    source.block_on(timer(&source, "m0", 0).set(MINUTE)).unwrap().unwrap();
    let snapshot = save(&mut source);

    let (mut sim, alarms) = timers(2, identity);
    assert_eq!(restore(&mut sim, &snapshot, |it| it.dry_run = true).restored, 1);
    assert_eq!(counts(&mut sim).entities, 0);
    assert_eq!(restore(&mut sim, &snapshot, |_| ()).restored, 1);

    sim.run_for(SECOND * 30).unwrap();
    assert_eq!(alarms.begun.load(Relaxed), 0);
    sim.run_for(SECOND * 40).unwrap();
    assert_eq!(alarms.ended.load(Relaxed), 1);
}

fn open(snapshot: &ClusterSnapshot) -> SnapshotFile<Cursor<Vec<u8>>> {
    SnapshotFile::open(Cursor::new(snapshot.to_bytes())).unwrap()
}

#[test]
fn much_larger_backup_is_kept_in_either_home() {
    for mut bank in [Bank::new(), bank(1, identity)] {
        for name in names(4) {
            bank.act(&name, Act::Grow(10_000)).unwrap();
        }
        let backup = save(&mut bank.sim);
        let loss = |new: &ClusterSnapshot| open(new).loss_since(&open(&backup));
        let without = |lost: &[&str]| {
            backup.clone().select(|id, _| !lost.contains(&id.as_str().trim_start_matches("purse/")))
        };

        assert_eq!(loss(&backup), None);
        assert_eq!(loss(&without(&["0"])), None);
        assert!(loss(&without(&["0", "1"])).unwrap().ends_with("children has fallen from 4 to 2"));

        // The entities exist, but are empty.
        for name in names(4) {
            bank.act(&name, Act::Grow(0)).unwrap();
        }
        assert!(loss(&save(&mut bank.sim)).unwrap().contains("stored bytes"));
    }
}

#[test]
fn loss_of_one_kind_counts_unless_it_is_negligible() {
    let mut purses = bank(1, identity);
    for name in names(20) {
        purses.act(&name, Act::Grow(1_000)).unwrap();
    }
    let without_timers = save(&mut purses.sim);

    for (count, is_kept) in [(1, false), (3, true)] {
        let (mut sim, _) = timers(1, identity);
        for index in 0..count {
            sim.block_on(timer(&sim, "m0", index).add()).unwrap().unwrap();
        }
        restore(&mut sim, &without_timers, |options| options.allow_pending = true);

        let loss = open(&without_timers).loss_since(&open(&save(&mut sim)));
        assert_eq!(loss.is_some_and(|reason| reason.contains("kind \"timer\"")), is_kept);
    }
}
