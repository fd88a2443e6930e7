//! A recovery ends with the right data despite partitions and early clients, or reports that it has not.

use std::{assert_matches, num::NonZeroU32};

use pogo_runtime::{ClusterSnapshot, RestoreOptions, RestoreReport, SnapshotError, StateChoice};
use pogo_sim::plan::{BackendKind, Op, Options, Plan};
use tokio::sync::mpsc;

use crate::{
    bank::{Act, Bank, transfer},
    fixture::{MINUTE, SECOND},
    snapshots::{id, restore, save},
};

const VOTERS: [&str; 3] = ["m0", "m1", "m2"];

fn with_quorum(members: &[&str]) -> Bank {
    let mut options = Options::default();
    options.backend = BackendKind::Gossip;
    options.quorum = NonZeroU32::new(2);
    options.disks = true;

    let mut plan = Plan::new(2, options);
    for member in members {
        plan.at(0, Op::Boot(member.parse().unwrap()));
    }

    // A test can start only the members that its plan names. No test lasts this long.
    for spare in VOTERS.into_iter().chain(["m3", "m4", "m5", "nonvoter0"]) {
        plan.at(3_600_000, Op::Boot(spare.parse().unwrap()));
    }

    let mut bank = Bank::of_plan(&plan);
    bank.run_for(SECOND * 5);
    bank
}

/// Returns a snapshot in which `a` and `z` have 100, before a pending transfer of 7 from `a` to the paused `z`.
fn with_pending_transfer() -> ClusterSnapshot {
    let mut bank = Bank::new();
    for name in ["a", "z"] {
        bank.act(name, Act::Add(100)).unwrap();
    }
    bank.pause("z");
    bank.act("a", transfer("z", 7)).unwrap();
    save(&mut bank.sim)
}

fn assert_transfer_arrives(bank: &mut Bank) {
    bank.resume("z");
    bank.run_for(SECOND * 20);
    assert_eq!([bank.balance("a"), bank.balance("z")], [93, 107]);
}

fn try_restore(
    bank: &mut Bank,
    snapshot: &ClusterSnapshot,
) -> Result<RestoreReport, SnapshotError> {
    let member = bank.member();
    let snapshot = snapshot.clone();
    let options = RestoreOptions::default();
    bank.sim
        .block_on(async move { member.restore_snapshot(&snapshot, options, |_| ()).await })
        .unwrap()
}

fn is_unfinished(bank: &mut Bank) -> bool {
    let member = bank.member();
    bank.sim.block_on(async move { member.unfinished_restore().await }).unwrap().unwrap().is_some()
}

/// Restores a snapshot, and calls `fault` when the first pass has written the states.
fn restore_with_fault(
    bank: &mut Bank,
    snapshot: &ClusterSnapshot,
    fault: impl FnOnce(&mut Bank),
) -> Option<Result<RestoreReport, SnapshotError>> {
    let member = bank.member();
    let snapshot = snapshot.clone();
    let (sender, reports) = mpsc::unbounded_channel();
    let progress = move |_: &RestoreReport| sender.send(()).unwrap();
    let task = bank.sim.spawn(async move {
        member.restore_snapshot(&snapshot, RestoreOptions::default(), progress).await
    });

    let deadline = bank.sim.now() + MINUTE;
    while reports.len() < 2 {
        assert!(bank.sim.now() < deadline, "the restore makes no progress");
        bank.run_for(SECOND / 1_000);
    }

    fault(bank);
    bank.run_for(MINUTE);
    bank.sim.finished(task)
}

#[test]
fn other_members_report_the_restore_of_a_crashed_one() {
    let snapshot = with_pending_transfer();
    for mut bank in [Bank::new(), with_quorum(&VOTERS)] {
        bank.via = "m1".to_owned();
        restore_with_fault(&mut bank, &snapshot, |it| it.sim.crash("m1").unwrap());
        bank.via = "m0".to_owned();

        assert!(is_unfinished(&mut bank));
        let partial = ClusterSnapshot::from_bytes(&save(&mut bank.sim).to_bytes()).unwrap();
        assert!(partial.summary().during_restore && !partial.summary().exact);

        try_restore(&mut bank, &snapshot).unwrap();
        assert!(!is_unfinished(&mut bank) && save(&mut bank.sim).summary().exact);
        assert_transfer_arrives(&mut bank);
    }
}

#[test]
fn isolated_voter_restores_nothing() {
    let snapshot = with_pending_transfer();
    let selection = snapshot.clone().select(|_, _| true);
    let mut bank = with_quorum(&VOTERS);
    bank.sim.cut(&[&["m0"]]).unwrap();
    bank.run_for(SECOND * 10);

    for snapshot in [selection, snapshot] {
        let result = try_restore(&mut bank, &snapshot);
        assert_matches!(result, Err(SnapshotError::NoQuorum { .. }));
    }

    bank.sim.heal();
    bank.sim.settle().unwrap();
    assert!(!is_unfinished(&mut bank) && bank.stored("a").is_null());
}

#[test]
fn restore_that_loses_its_quorum_fails_and_its_repetition_survives_the_member() {
    let snapshot = with_pending_transfer();
    let mut bank = with_quorum(&VOTERS);
    let result = restore_with_fault(&mut bank, &snapshot, |it| it.sim.cut(&[&["m0"]]).unwrap());
    assert_matches!(result, Some(Err(SnapshotError::Backend(_))));

    bank.sim.heal();
    try_restore(&mut bank, &snapshot).unwrap();
    bank.sim.crash("m0").unwrap();

    bank.via = "m1".to_owned();
    bank.run_for(MINUTE);
    assert_transfer_arrives(&mut bank);
}

#[test]
fn observer_restores_before_any_voter_exists() {
    let mut bank = with_quorum(&["nonvoter0"]);
    bank.via = "nonvoter0".to_owned();

    let member = bank.member();
    let snapshot = with_pending_transfer();
    let mut options = RestoreOptions::default();
    options.allow_pending = true;
    let restore = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
    assert_eq!(bank.sim.block_on(restore).unwrap().unwrap().restored, 2);

    for voter in VOTERS {
        bank.sim.boot(voter).unwrap();
    }
    bank.run_for(MINUTE);
    assert_transfer_arrives(&mut bank);
}

#[test]
fn only_names_that_are_neither_live_nor_listed_are_forgotten() {
    let mut source = with_quorum(&VOTERS);
    source.act("a", Act::Add(100)).unwrap();
    for (old, new) in [("m1", "m3"), ("m2", "m4"), ("m3", "m5")] {
        source.sim.crash(old).unwrap();
        source.sim.boot(new).unwrap();
        source.run_for(SECOND * 10);
        let forget = Op::ForgetMember { via: "m0".parse().unwrap(), member: old.parse().unwrap() };
        source.sim.happen(forget).unwrap();
        source.run_for(SECOND * 10);
    }
    let snapshot = save(&mut source.sim);
    assert_eq!(snapshot.summary().cordons, 3);

    let mut bank = with_quorum(&VOTERS);
    bank.sim.crash("m2").unwrap();
    bank.run_for(SECOND * 20);
    assert_eq!(try_restore(&mut bank, &snapshot).unwrap().forgotten, ["m3".parse().unwrap()]);
    assert_eq!((bank.balance("a"), save(&mut bank.sim).summary().cordons), (100, 1));
}

#[test]
fn choosing_the_named_forks_keeps_a_pending_transfer() {
    let snapshot = with_pending_transfer();
    for early in [&["a"][..], &["z"], &["a", "z"]] {
        for mut bank in [Bank::new(), with_quorum(&VOTERS)] {
            // Both simulations can have the same boot ids, so the calls of `m0` would look like repetitions.
            bank.via = "m1".to_owned();
            bank.run_for(SECOND * 20);
            for name in early {
                bank.act(name, Act::Add(0)).unwrap();
            }

            let paused = Vec::from_iter(early.contains(&"z").then(|| id("z")));
            for is_dry_run in [true, false] {
                assert_eq!(
                    restore(&mut bank.sim, &snapshot, |it| it.dry_run = is_dry_run).paused,
                    paused
                );
            }
            let repeated = restore(&mut bank.sim, &snapshot, |_| ());
            assert_eq!(repeated.paused, paused);
            assert!(!is_unfinished(&mut bank));

            for name in early {
                bank.run_for(SECOND * 5);
                let choice = StateChoice::Fork(repeated.forks[&id(name)].clone());
                bank.on_child(name, async |it, id| it.choose_state(&id, choice).await).unwrap();
            }
            assert_transfer_arrives(&mut bank);

            let last = restore(&mut bank.sim, &snapshot, |_| ());
            assert!(last.recreated.is_empty() && last.paused.is_empty(), "{last:?}");
        }
    }
}

/// Returns whether a non-voter that joins after `before` saves an exact snapshot after `after`.
fn observer_saves_exactly(before: fn(&mut Bank), after: fn(&mut Bank)) -> bool {
    let mut bank = with_quorum(&VOTERS);
    bank.act("a", Act::Add(1)).unwrap();
    before(&mut bank);
    bank.run_for(SECOND * 20);

    bank.sim.boot("nonvoter0").unwrap();
    bank.run_for(SECOND * 10);
    after(&mut bank);
    bank.run_for(SECOND * 30);

    let observer = bank.sim.supervisor("nonvoter0").unwrap();
    let saved = bank.sim.block_on(async move { observer.save_snapshot().await });
    saved.unwrap().unwrap().summary().exact
}

#[test]
fn lone_non_voter_saves_exactly_only_if_it_has_seen_every_voter_leave() {
    fn shut_down(bank: &mut Bank) {
        for voter in VOTERS {
            bank.sim.happen(Op::Shutdown(voter.parse().unwrap())).unwrap();
            bank.run_for(SECOND * 5);
        }
    }

    assert!(observer_saves_exactly(|_| (), shut_down));
    assert!(!observer_saves_exactly(|_| (), |it| it.sim.cut(&[&["nonvoter0"]]).unwrap()));
    assert!(!observer_saves_exactly(|it| it.sim.crash("m2").unwrap(), shut_down));
}
