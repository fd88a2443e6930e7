//! Runs each named scenario with many seeds, checking the invariants and the scenario's own
//! assertions.

use std::{num::NonZeroUsize, ops::Range, thread};

use pogo_sim::{
    plan::BackendKind,
    runner::{run_seed, run_seeds},
    scenario,
};
use pogo_test_support::by_tier;

mod crash_suspects;
mod gossip;
mod store;

fn holds_under(name: &str, seeds: u64) {
    holds_on(BackendKind::Hub, name, 0..seeds);
}

/// Runs a scenario with all of `seeds` in the soak tier, and with the first twentieth otherwise.
fn holds_on(backend: BackendKind, name: &str, seeds: Range<u64>) {
    let seeds = seeds.start..seeds.start + (seeds.end - seeds.start).div_ceil(by_tier(20, 1));
    let scenario = scenario::find(name).unwrap();
    let jobs = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let batch = run_seeds(scenario, backend, seeds.clone(), jobs);
    if let Some(failure) = batch.failures.first() {
        panic!("{failure}");
    }
    assert_eq!(batch.seeds, seeds.end - seeds.start);
    println!(
        "{name}: {} cluster-seconds, {} starts, {} inputs",
        batch.virtual_time.as_secs(),
        batch.starts,
        batch.inputs
    );
}

#[test]
fn chaos_ends_with_75_children_exactly() {
    holds_under("chaos", 100);
}

#[test]
fn netsplit_heals_to_one_survivor_everywhere() {
    holds_under("netsplit", 100);
}

#[test]
fn join_moves_children_only_to_the_joiner() {
    holds_under("join", 200);
}

#[test]
fn leave_moves_children_only_from_the_leaver() {
    holds_under("leave", 200);
}

#[test]
fn crash_of_each_member_in_turn_loses_no_child() {
    holds_under("crash-each", 100);
}

#[test]
fn poison_child_is_quarantined_after_three_crashes() {
    holds_under("poison", 100);
}

#[test]
fn repeated_stalls_lead_to_a_probation_and_partitions_do_not() {
    for backend in [BackendKind::Hub, BackendKind::Gossip, BackendKind::Store] {
        holds_on(backend, "stall-loop", 0..40);
        holds_on(backend, "partition-loop", 0..20);
    }
}

#[test]
fn crash_looping_member_is_blamed_instead_of_its_children() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        holds_on(backend, "crash-loop", 0..20);
    }
}

#[test]
fn quorum_survives_the_replacement_and_return_of_a_machine() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        holds_on(backend, "replace-machine", 0..30);
    }
}

#[test]
fn terminated_child_stays_gone_through_a_partition_and_a_crash() {
    holds_under("terminated", 200);
}

#[test]
fn completed_child_never_comes_back_while_every_member_is_replaced() {
    holds_under("completed", 100);
}

#[test]
fn cluster_formation_with_duplicate_requests_runs_each_child_once() {
    holds_under("forming", 100);
}

#[test]
fn idle_cluster_moves_and_starts_nothing_for_an_hour() {
    holds_under("calm", 10);
}

#[test]
fn rolling_update_moves_each_child_twice_at_most() {
    holds_under("rolling", 40);
    holds_on(BackendKind::Store, "rolling", 0..20);
}

#[test]
fn rolling_updates_over_gossip_do_not_split_the_cluster() {
    holds_on(BackendKind::Gossip, "rolling", 0..100);
}

#[test]
fn two_members_that_drain_at_once_leave_nothing_behind() {
    holds_under("drain-two", 40);
    holds_on(BackendKind::Gossip, "drain-two", 0..20);
}

#[test]
fn crash_of_all_but_one_loses_no_child() {
    holds_under("crash-many", 40);
    holds_on(BackendKind::Gossip, "crash-many", 0..20);
}

#[test]
fn strict_children_that_ignore_stop_never_overlap() {
    holds_under("deaf-drain", 20);
    holds_on(BackendKind::Store, "deaf-drain", 0..20);
}

#[test]
fn member_that_cannot_renew_stops_before_its_claims_are_free() {
    holds_under("cut-off", 20);
    holds_on(BackendKind::Store, "cut-off", 0..20);
}

#[test]
fn member_paused_past_its_lease_restarts_its_children_with_new_claims() {
    holds_under("long-pause", 100);
    holds_on(BackendKind::Store, "long-pause", 0..100);
}

#[test]
fn random_faults_satisfy_the_invariants() {
    holds_under("swarm", 400);
}

#[test]
fn racing_operations_satisfy_the_invariants() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        holds_on(backend, "at-once", 0..40);
    }
}

#[test]
fn plan_runs_identically_after_a_text_round_trip() {
    let scenario = scenario::find("swarm").unwrap();
    let plan = (scenario.plan)(3);
    let again = plan.to_string().parse().unwrap();
    assert_eq!(plan, again);
    let outcome = run_seed(scenario, BackendKind::Hub, 3);
    assert_eq!(outcome.trace_hash, pogo_sim::world::run_plan(&again).trace_hash);
}
