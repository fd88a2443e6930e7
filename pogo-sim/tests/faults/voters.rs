//! A voter that loses its disk, is cloned, keeps crashing or has a wrong clock (R42).

use std::{env, fmt::Write as _};

use pogo_sim::{
    plan::{BackendKind, Op, Profile},
    scenario::cluster::profiles,
};

use super::*;

/// Returns a plan in which three voters run six children that write checkpoints.
fn voters(has_disks: bool) -> String {
    let mut plan =
        three("gossip", &format!("set mode=quorum:2\nset quorum=2\nset disks={has_disks}\n"));
    plan.push_str("2000 start m0 c0,c1,c2,c3,c4,c5 start=1ms stop=1ms\n");
    (0..6).for_each(|child| writeln!(plan, "3000 checkpoint c{child} 2000ms").unwrap());
    plan
}

fn starts_between(outcome: &Outcome, from: u64, to: u64) -> usize {
    starts(outcome).iter().filter(|(time, _)| (at(from)..at(to)).contains(time)).count()
}

#[test]
fn list_does_not_delay_the_first_start_of_fresh_voters() {
    let first_start = |quorum| {
        let plan = three("gossip", &format!("set mode=quorum:2\nset quorum={quorum}\n"));
        starts(&run(&format!("{plan}1 start m0 c0\n")))[0].0.since(Timestamp::ZERO)
    };
    let without = first_start("none");
    let with = first_start("2");
    assert!(with <= 2 * without, "{with:?} against {without:?}");
}

#[test]
fn crash_loop_of_a_voter_delays_no_start_after_its_probation_has_begun() {
    for has_disks in [true, false] {
        let mut plan = voters(has_disks);
        for time in (10_000..130_000).step_by(5_000) {
            writeln!(
                plan,
                "{time} crash m2 noticed\n{} start m0 new{time}\n{} boot m2",
                time + 1_000,
                time + 3_000
            )
            .unwrap();
        }
        let outcome = run(&plan);
        for time in (25_000..130_000).step_by(5_000) {
            assert_eq!(starts_between(&outcome, time, time + 2_000), 1, "at {time} ms");
        }
    }
}

#[test]
fn voter_gives_up_its_children_while_its_clock_is_ahead() {
    let outcome = run(&format!(
        "{}10000 step m2 +120000ms\n20000 step m2 -120000ms\n30000 heal\n",
        voters(true)
    ));
    let held =
        starts(&outcome).iter().filter(|(time, host)| *time < at(10_000) && host == "m2").count();
    assert!(held > 0);
    assert_eq!(starts_between(&outcome, 10_000, 13_000), held);
    assert_eq!(starts_between(&outcome, 20_000, 23_000), held);
}

#[test]
fn rolling_restart_without_disks_does_not_outrun_the_copies() {
    // Each voter begins to leave when the previous one has only just joined.
    let mut plan = voters(false) + "9000 delay 20ms\n10000 drain m0 20000ms\n13000 boot m0\n";
    let joined =
        times(&run(&plan), |it| matches!(it, Fact::Joined { .. }))[3].since(Timestamp::ZERO);
    writeln!(plan, "{} shutdown m1\n30000 heal", joined.as_millis()).unwrap();
    let outcome = run(&plan);
    assert!(
        starts(&outcome)
            .iter()
            .any(|(time, host)| (at(13_000)..at(30_000)).contains(time) && host == "m0")
    );
}

#[test]
fn random_plans_lose_a_disk_but_no_checkpoint() {
    run_random_plans("lost-disk", |op| matches!(op, Op::ReplaceDisk { .. }));
}

#[test]
fn random_plans_clone_a_disk_but_lose_no_checkpoint() {
    run_random_plans("cloned-disk", |op| matches!(op, Op::CloneDisk { .. }));
}

/// `POGO_SEEDS=FROM..TO` selects the seeds. Each runs the first of its plans that has the fault.
fn run_random_plans(fault: &str, is_fault: fn(&Op) -> bool) {
    let mut failures = 0;
    for seed in pogo_test_support::seeds_or(0..6) {
        let mut plans =
            (seed * 100..).map(|it| profiles::plan(Profile::Core, BackendKind::Gossip, it));
        let plan = plans.find(|it| it.ops.iter().any(|(_, op)| is_fault(op))).unwrap();
        if let Some(violation) = run_plan(&plan).violation {
            let file = env::temp_dir().join(format!("{fault}-{seed}.plan"));
            std::fs::write(&file, plan.to_string()).unwrap();
            eprintln!("{}: {violation:?}", file.display());
            failures += 1;
        }
    }
    assert_eq!(failures, 0);
}

#[test]
fn unacknowledged_checkpoints_of_an_isolated_voter_are_not_reported_as_forks() {
    let plan = voters(true).replace("2000ms", "300ms") + "6000 cut m2\n15000 heal\n";
    let has_fork = |plan: &str| {
        let reports = times(&run(plan), |it| matches!(it, Fact::HandoverLost { .. }));
        reports.last() > Some(&at(15_000))
    };
    assert!(!has_fork(&plan));
    assert!(has_fork(&plan.replace("quorum=2", "quorum=none")));
}
