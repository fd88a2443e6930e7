//! End-to-end tests of `pogo bench`.

use std::process::Output;

use pogo_test_support::by_tier;
use serde_json::Value;

use crate::{agent::process::pogo, one_cluster};

fn bench(args: &[&str]) -> Output {
    pogo(&["bench"]).args(args).output().unwrap()
}

/// Runs a benchmark, checks that no child was lost or duplicated, and returns its trials.
fn trials(args: &[&str]) -> Vec<Value> {
    let _alone = one_cluster();
    let output = bench(&[args, &["--json"]].concat());
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    let trials: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(!trials.is_empty());
    for trial in &trials {
        assert_eq!((&trial["lost"], &trial["duplicates"]), (&0.into(), &0.into()), "{trial}");
        assert_eq!(trial["backend"], "gossip");
    }
    trials
}

fn figure(trial: &Value, name: &str) -> f64 {
    trial[name].as_f64().unwrap_or_else(|| panic!("{name} in {trial}"))
}

#[test]
fn start_reports_running_and_visible_times() {
    let trials = trials(&["--scenario", "start", "--children", "60", "--trials", "2"]);
    assert_eq!(trials.len(), 2);
    for (trial, number) in trials.iter().zip(1..) {
        assert_eq!(trial["trial"], number);
        assert_eq!((&trial["nodes"], &trial["children"]), (&3.into(), &60.into()));
        assert!(figure(trial, "all_running_ms") > 0.0, "{trial}");
        assert!(figure(trial, "all_visible_ms") > 0.0, "{trial}");
        assert!(figure(trial, "list_ms") > 0.0, "{trial}");
        let list = trial["list_ms"].to_string();
        assert!(list.split('.').nth(1).is_none_or(|digits| digits.len() <= 3), "{trial}");
        assert_eq!(trial.get("moved"), None, "it does not apply");
    }
}

#[test]
fn idle_reports_resource_usage() {
    let trials =
        trials(&["--scenario", "idle", "--children", "60", "--trials", "1", "--for", "2s"]);
    let [trial] = &trials[..] else { panic!("{trials:?}") };
    assert!((0.0..100.0).contains(&figure(trial, "cpu_percent_per_node")), "{trial}");
    assert!((1.0..500.0).contains(&figure(trial, "rss_mb_per_node")), "{trial}");
    assert!((1.0..1e6).contains(&figure(trial, "bytes_per_s_per_node")), "{trial}");
    assert!((1.0..1e6).contains(&figure(trial, "received_bytes_per_s_per_node")), "{trial}");
    assert_eq!(trial.get("messages_per_s_per_node"), None, "only stores count them");
}

#[test]
fn idle_needs_no_children() {
    let trials = trials(&["--scenario", "idle", "--children", "0", "--trials", "1", "--for", "1s"]);
    assert!((1.0..1e6).contains(&figure(&trials[0], "bytes_per_s_per_node")), "{trials:?}");
}

#[test]
fn rolling_restart_loses_no_state_and_fails_no_call() {
    let size = ["--nodes", by_tier("3", "10"), "--children", by_tier("30", "1000")];
    let trial = &trials(&[&size[..], &["--scenario", "rolling", "--trials", "1"]].concat())[0];
    assert_eq!((&trial["state_lost"], &trial["calls_failed"]), (&0.into(), &0.into()), "{trial}");
    assert!(figure(trial, "moves_per_child") >= 1.0 && figure(trial, "calls") > 30.0, "{trial}");
}

#[test]
fn entities_wake_with_their_state_and_every_cost_is_reported() {
    let _alone = one_cluster();
    let size = ["--nodes=3", "--children=20", "--state-bytes=300", "--for=1s", "--trials=1"];
    let backend = "--backend=gossip://127.0.0.1:0?preset=lan";
    let output =
        bench(&[&size[..], &["--scenario=entities", "--callers=60", backend, "--json"]].concat());
    assert!(output.status.success(), "{output:?}");
    let trial: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(trial["scenario"], "entities");
    assert_eq!((&trial["lost"], &trial["state_lost"]), (&0.into(), &0.into()), "{trial}");
    for name in ["creations_per_s", "wakes_per_s", "checkpoints_per_s", "join_ms"] {
        assert!(figure(&trial, name) > 0.0, "{trial}");
    }
    for name in ["reads", "writes", "wakes", "transfers"] {
        assert!(figure(&trial, &format!("entity_{name}_per_s")) > 0.0, "{trial}");
    }
    assert_eq!(trial["entity_total_error"], 0, "{trial}");
    // Gossip replicates every state, and compression removes at most a quarter of it.
    assert!(figure(&trial, "join_bytes") > 10_000.0, "{trial}");
    assert!(figure(&trial, "bytes_per_checkpoint") > 7_000.0, "{trial}");
    assert_eq!(trial.get("rss_mb_per_node").is_some(), cfg!(target_os = "linux"), "{trial}");
    assert_eq!(trial.get("checkpoint_ratio"), None, "gossip has no store");
}

#[test]
fn load_bound_gives_a_new_agent_exactly_its_share() {
    let trial = &trials(&["--scenario=join", "--children=6", "--trials=1", "--max-load=1"])[0];
    assert_eq!((&trial["moved"], &trial["moved_minimum"]), (&2.into(), &2.into()), "{trial}");
}

// The next three tests are shorter versions of the benchmarks in docs/production/benchmarks.md.

#[test]
fn no_child_is_lost_or_doubled_when_one_of_three_processes_is_killed() {
    for trial in
        trials(&["--scenario", "failover", "--children", "1000", "--trials", by_tier("1", "3")])
    {
        let detected = figure(&trial, "detected_ms");
        let all_running = figure(&trial, "all_running_ms");
        assert!(0.0 < detected && detected <= all_running, "{trial}");
        assert!(figure(&trial, "max_gap_ms") <= all_running, "{trial}");
        assert!(figure(&trial, "restarting_ms") <= all_running - detected + 0.01, "{trial}");
    }
}

#[test]
fn acknowledged_starts_outlive_the_process_that_took_them() {
    for trial in
        trials(&["--scenario", "acknowledged", "--children", "1000", "--trials", by_tier("1", "3")])
    {
        assert!(figure(&trial, "all_running_ms") > 0.0, "{trial}");
    }
}

#[test]
fn only_the_newcomer_gains_by_a_join() {
    for trial in
        trials(&["--scenario", "join", "--children", "1000", "--trials", by_tier("1", "5")])
    {
        assert_eq!(trial["moved"], trial["moved_minimum"], "{trial}");
        assert!(figure(&trial, "moved") > 200.0, "{trial}");
    }
}

#[test]
fn children_of_an_agent_that_comes_back_run_once_again() {
    for trial in trials(&["--scenario", "heal", "--children", "300", "--trials", "1"]) {
        assert!(figure(&trial, "doubled") > 50.0, "{trial}");
        assert!(figure(&trial, "healed_ms") > 0.0, "{trial}");
    }
}

#[test]
fn missing_binary_is_named_in_the_error() {
    let output = bench(&["--scenario", "start", "--program", "./no-such-pogo"]);
    assert!(!output.status.success());
    assert!(String::from_utf8(output.stderr).unwrap().contains("no-such-pogo"));
}

#[test]
fn table_for_people_ends_with_medians() {
    let _alone = one_cluster();
    let output =
        bench(&["--scenario", "start", "--nodes", "1", "--children", "9", "--trials", "1"]);
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(text.starts_with("start on gossip: 1 agents, 9 children\n"), "{text}");
    let heads: Vec<_> = text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(heads, ["start", "trial", "1", "median", "worst"], "{text}");
    assert!(text.contains("all_running_ms"), "{text}");
}

#[test]
fn invalid_options_are_rejected() {
    for (args, words) in [
        (&["--scenario", "heal", "--nodes", "1"][..], "needs --nodes 2 or more"),
        (&["--scenario", "start", "--state-bytes", "9"], "needs --scenario rolling"),
        (&["--scenario", "start", "--callers", "9"], "needs --scenario entities"),
        (&["--scenario", "rest"], "invalid value 'rest' for '--scenario"),
        (&["--scenario", "join", "--nodes", "1"], "needs --nodes 2 or more"),
        (&["--scenario", "idle", "--for", "10ms"], "--for must be at least 1s"),
        (&["--scenario", "start", "--children", "0"], "needs --children 1 or more"),
        (&["--scenario", "start", "--backend", "memory://x"], "all in one process"),
        (&["--scenario", "start", "--backend", "gossip://127.0.0.1:7946"], "port 0"),
        (&["--scenario", "start", "--backend", "carrier://pigeon"], "\"carrier\""),
        (&["--scenario", "start", "--backend", "gossip://127.0.0.1:0?colour=blue"], "\"colour\""),
    ] {
        let output = bench(args);
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{args:?}: {message}");
        assert!(message.contains(words) && output.stdout.is_empty(), "{args:?}: {message}");
    }
}
