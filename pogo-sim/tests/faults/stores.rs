//! Tests of partial store failures: a deposed leader, a restore with a bumped revision, a full
//! store.

use pogo_core::id::ChildId;
use pogo_sim::trace_event::Fact;

use super::*;

fn strict() -> String {
    let plan = three("store", "set lease-ttl=4000ms\nset mode=strict\n");
    format!("{plan}3000 start m0 c0,c1,c2,c3,c4,c5\n")
}

#[test]
fn hung_store_server_moves_no_children() {
    let plan = strict();
    let outcome = run(&format!("{plan}10000 store hang m0\n10000 store hang m1\n20000 heal\n"));
    assert_eq!(starts(&outcome).iter().filter(|(it, _)| *it < at(20_000)).count(), 6);
    assert_eq!(losses(&outcome, "m2"), []);
}

#[test]
fn members_recover_changes_lost_in_a_restore_with_bumped_revision() {
    let plan = strict();
    let outcome = run(&format!(
        "{plan}9000 store back-up\n10000 start m1 d0\n10000 terminate m0 c0\n15000 store restore-above\n30000 heal\n"
    ));
    assert!(!times(&outcome, |fact| matches!(fact, Fact::DataLost { .. })).is_empty());
    let children: Vec<&str> = outcome.running.keys().map(ChildId::as_str).collect();
    assert_eq!(children, ["c1", "c2", "c3", "c4", "c5", "d0"]);
}

#[test]
fn full_store_ends_no_session_though_connections_break() {
    let plan = strict();
    let outcome = run(&format!(
        "{plan}10000 store full\n12000 store outage\n13000 store back\n40000 store room\n41000 heal\n"
    ));
    assert_eq!(starts(&outcome).iter().filter(|(it, _)| *it < at(41_000)).count(), 6);
    assert_eq!(losses(&outcome, "m2"), []);
}

#[test]
fn expulsions_never_stop_a_strict_child() {
    let plan = three("store", "set lease-ttl=4000ms\nset mode=strict\n");
    let expulsions = "10000 store expel m0\n12000 store expel m1\n14000 store expel m2\n";
    let outcome = run(&format!("{plan}3000 start m0 c0\n{expulsions}30000 heal\n"));

    let starts: Vec<_> = starts(&outcome).into_iter().filter(|(it, _)| *it < at(30_000)).collect();
    let [(_, holder)] = &starts[..] else { panic!("expected one start: {starts:?}") };
    assert_eq!(losses(&outcome, holder).len(), 2, "the other members should have been expelled");
}

#[test]
fn children_of_an_expelled_member_do_not_wait_for_its_lease() {
    let plan = three("store", "set lease-ttl=10000ms\n");
    let faults = "20000 crash m2 silent\n20400 store expel m2\n";
    let outcome = run(&format!("{plan}3000 start m0 c0,c1,c2,c3,c4,c5\n{faults}40000 heal\n"));

    let last_start = starts(&outcome).into_iter().map(|(it, _)| it).rfind(|it| *it < at(40_000));
    assert!((at(20_400)..at(21_000)).contains(&last_start.unwrap()), "{last_start:?}");
}

/// Returns a plan in which every member has `failover=2s`, and runs some of the children in `mode`.
fn with_failover(mode: &str) -> String {
    let settings = format!("set lease-ttl=15000ms\nset failover=2000ms\nset mode={mode}\n");
    format!("{}3000 start m0 c0,c1,c2,c3,c4,c5,c6,c7,c8\n", three("store", &settings))
}

#[test]
fn guardian_replaces_a_failed_member_after_its_failover() {
    for mode in ["strict", "available"] {
        for fault in ["crash m2 silent", "pause m2 8000ms", "cut m2"] {
            let outcome = run(&format!("{}6000 {fault}\n30000 heal\n", with_failover(mode)));

            let times = starts(&outcome).into_iter().map(|(time, _)| time);
            let restarts: Vec<_> =
                times.filter(|time| (at(6_000)..at(14_000)).contains(time)).collect();
            let is_timely = |time| (at(7_700)..at(8_300)).contains(time);
            assert!(
                !restarts.is_empty() && restarts.iter().all(is_timely),
                "{fault}: {restarts:?}"
            );
        }
    }
}

#[test]
fn short_faults_stop_no_child_of_a_member_with_failover() {
    for fault in ["6000 pause m2 600ms", "6000 store outage\n12000 store back"] {
        let outcome = run(&format!("{}{fault}\n30000 heal\n", with_failover("strict")));
        assert_eq!(starts(&outcome).iter().filter(|(time, _)| *time < at(30_000)).count(), 9);
    }
}
