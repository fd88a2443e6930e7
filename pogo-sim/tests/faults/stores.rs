//! Tests of partial store failures: a deposed leader, a restore with a bumped revision, a full
//! store.

use pogo_core::id::ChildId;
use pogo_sim::fact::Fact;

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
