//! End-to-end tests of `pogo sim`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;

use crate::agent::process::pogo;

/// A plan that fails because its settle time is too short for the cluster to converge.
const BROKEN: &str = "\
# what it once was
seed 3
set settle=1ms
0 boot m0
0 boot m1
2000 terminate m0 c7
3000 start m1 c0,c1,c2 start=4000ms stop=5ms
";

fn sim(args: &[&str]) -> Output {
    pogo(&["sim"]).args(args).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn events(output: &Output) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
    text(output).lines().map(parse).collect()
}

fn in_directory(name: &str, content: &str) -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(name);
    fs::write(&file, content).unwrap();
    (directory, file)
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn seeds_rotate_over_modes_and_backends_and_the_summary_is_last() {
    let directory = tempfile::tempdir().unwrap();
    let save = path(directory.path());
    let args =
        ["--seeds", "0..16", "--nodes", "3", "--children", "4", "--seconds", "5", "--no-shrink"];
    let output = sim(&[&args[..], &["--jobs", "2", "--json", "--save", save]].concat());
    let events = events(&output);
    let summary = events.last().unwrap();
    assert_eq!((&summary["event"], &summary["seeds"]), (&"summary".into(), &16.into()));
    let violations = events.iter().filter(|event| event["event"] == "violation").count();
    assert_eq!(summary["violations"], violations, "{summary}");
    assert_eq!(output.status.code(), Some(i32::from(violations > 0)), "{output:?}");
    assert_eq!(events.len(), violations + 1);
    assert!(summary["cluster_seconds_per_cpu_second"].as_u64().unwrap() > 0, "{summary}");
    let kinds = summary["kinds"].as_array().unwrap();
    let all: Vec<String> =
        kinds.iter().map(|it| format!("{} {}", it["mode"], it["backend"])).collect();
    assert!(all.len() == 8 && all.contains(&r#""available" "gossip""#.to_owned()), "{all:?}");
    assert!(!all.contains(&r#""strict" "gossip""#.to_owned()), "{all:?}");
}

#[test]
fn named_scenario_prints_a_summary_table() {
    let args = ["--scenario", "join", "--backend", "hub", "--seeds", "0..6"];
    let output = sim(&[&args[..], &["--check-determinism"]].concat());
    assert!(output.status.success(), "{output:?}");
    let text = text(&output);
    let heads: Vec<_> = text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(heads[..3], ["mode", "available", "all"], "{text}");
    assert!(output.stderr.is_empty(), "progress should be shown only on a terminal: {output:?}");
}

#[test]
fn printed_plan_replays_deterministically_and_can_trace_one_child() {
    let printed = sim(&["--scenario", "chaos", "--backend", "hub", "--seeds", "7", "--print"]);
    assert!(printed.status.success() && text(&printed).starts_with("seed 7\n"), "{printed:?}");
    let (_folder, file) = in_directory("a.plan", &text(&printed));
    let one = sim(&["--plan", path(&file), "--json"]);
    let two = sim(&["--plan", path(&file), "--json"]);
    assert_eq!(events(&one), events(&two));
    assert_eq!(events(&one)[0]["event"], "ran");
    let traced = text(&sim(&["--plan", path(&file), "--trace", "c1"]));
    assert!(traced.contains("Started") && traced.contains("Booted"), "{traced}");
    assert!(!traced.contains("ChildId(\"c2\")"), "{traced}");
    let all = text(&sim(&["--plan", path(&file), "--trace"]));
    assert!(all.len() > traced.len());
}

#[test]
fn invariant_violation_is_reported_with_a_replay_command() {
    let (_folder, file) = in_directory("broken.plan", BROKEN);
    let output = sim(&["--plan", path(&file)]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let told = text(&output);
    for words in ["seed 3", "set settle=1ms", "3000 start m1 c0,c1,c2", "Started", "pogo 0."] {
        assert!(told.contains(words), "{words}: {told}");
    }
    let replay = told.lines().find_map(|line| line.strip_prefix("repeat: ")).unwrap();
    let again = Command::new("sh").args(["-c", replay]).output().unwrap();
    assert_eq!(again.status.code(), Some(1), "{replay}");
    assert_eq!(text(&again), told);
}

#[test]
fn plan_is_shrunk_and_saved_to_the_given_path() {
    let (directory, file) = in_directory("broken.plan", BROKEN);
    let save = directory.path().join("small plans");
    let output = sim(&["--plan", path(&file), "--shrink", "--save", path(&save), "--json"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let events = events(&output);
    let violation = events.last().unwrap();
    assert_eq!((&violation["event"], &violation["seed"]), (&"violation".into(), &3.into()));
    assert!(violation["law"].as_str().unwrap().starts_with(['L', 'S']), "{violation}");
    assert!(violation["at_ms"].as_u64().is_some(), "{violation}");
    let saved = fs::read_to_string(violation["file"].as_str().unwrap()).unwrap();
    let first = saved.lines().next().unwrap();
    assert!(first.starts_with("# ") && first.contains(violation["law"].as_str().unwrap()));
    assert!(saved.ends_with(violation["plan"].as_str().unwrap()), "{saved}");
    assert!(!saved.contains("terminate") && saved.contains("start m"), "{saved}");
    let replay = violation["replay"].as_str().unwrap();
    let again = Command::new("sh").args(["-c", replay]).output().unwrap();
    assert_eq!(again.status.code(), Some(1), "{replay}: {again:?}");
}

#[test]
fn coverage_reports_states_checks_and_the_matrix() {
    let args = ["--scenario", "chaos", "--backend", "hub", "--seeds", "0..2", "--coverage"];
    let output = sim(&args);
    assert!(output.status.success(), "{output:?}");
    let table = text(&output);
    assert!(table.contains("  two owners at once\n") && table.contains("cells reached"), "{table}");
    assert!(table.contains("  S4 no lost change\n"), "{table}");
    let events = events(&sim(&[&args[..], &["--json"]].concat()));
    assert_eq!(events[0]["event"], "coverage");
    assert!(events[0]["seeds"]["handover completed"].is_u64(), "{events:?}");
    let counts = &events[0]["invariants"]["S13 legal effects"];
    assert!(counts["checked"].as_u64().unwrap() > counts["excused"].as_u64().unwrap(), "{counts}");
}

#[test]
fn time_limit_ends_an_unbounded_batch() {
    let output = sim(&["--scenario", "join", "--backend", "hub", "--minutes", "0.01", "--json"]);
    assert!(output.status.success(), "{output:?}");
    let events = events(&output);
    let summary = events.last().unwrap();
    assert_eq!(summary["ended_early"], true);
    assert!(summary["seeds"].as_u64().unwrap() > 0, "{summary}");
}

/// Uses `/proc` to wait until the SIGINT handler is installed.
#[cfg(target_os = "linux")]
#[test]
fn interrupt_ends_the_batch_with_a_partial_summary() {
    use std::process::Stdio;

    use crate::agent::process::wait_for;

    const SIGINT: u64 = 1 << 1;
    let process = pogo(&["sim", "--scenario", "join", "--minutes", "10", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let status = format!("/proc/{}/status", process.id());
    wait_for("the SIGINT handler is installed", || {
        let status = fs::read_to_string(&status).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        let caught = u64::from_str_radix(caught.trim(), 16).unwrap();
        (caught & SIGINT != 0).then_some(())
    });
    let id = process.id().to_string();
    assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let events = events(&output);
    assert_eq!(events.last().unwrap()["event"], "summary");
    assert_eq!(events.last().unwrap()["ended_early"], true);
}

#[test]
fn invalid_input_is_rejected_with_the_cause() {
    let (_folder, file) = in_directory("no.plan", "seed 1\n5 fly m0\n");
    for (args, words) in [
        (&["--seeds", "5..5"][..], "the range is empty"),
        (&["--seeds", "many"], "A..B (excluding B)"),
        (&["--nodes", "1"], "--nodes must be between 2 and 200"),
        (&["--children", "0..=4"], "--children must be between 1"),
        (&["--seconds", "0"], "--seconds"),
        (&["--minutes", "-1"], "--minutes"),
        (&["--mode", "loose"], "available, quorum, strict"),
        (&["--mode", "strict", "--backend", "gossip"], "gossip does not support strict mode"),
        (&["--backend", "pigeon"], "hub, store, gossip"),
        (&["--scenario", "doom"], "choose one of chaos,"),
        (&["--scenario", "chaos", "--nodes", "3"], "cannot be used with"),
        (&["--plan", "not-there.plan"], "cannot read not-there.plan"),
        (&["--plan", path(&file)], "line 2: cannot read \"fly\""),
        (&["--plan", path(&file), "--seeds", "1"], "cannot be used with"),
        (&["--trace", "c1"], "--plan"),
        (&["--jobs", "0"], "--jobs"),
    ] {
        let output = sim(args);
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{args:?}: {said}");
        assert!(said.contains(words) && output.stdout.is_empty(), "{args:?}: {said}");
    }
}
