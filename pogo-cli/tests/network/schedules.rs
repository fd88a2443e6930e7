//! Runs a program scheduled every second while agents are killed. No scheduled run may execute
//! twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, SystemTime},
};

use pogo::schedule::{History, Outcome};
use pogo_test_support::by_tier;
use serde_json::json;

use crate::{
    process_cleanup::{AGENTS, Cluster},
    wait::{eventually, throughout},
};

const BETWEEN_KILLS: Duration = Duration::from_secs(5);
const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn no_scheduled_run_is_duplicated_when_agents_are_killed() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let mut cluster = Cluster::new(dir.path(), "local");
    cluster.wait_for_members();
    let log = dir.path().join("rounds");
    let env = json!({"LOG": log});
    let args = json!({"program": "/bin/sh", "args": ["-c", "echo $POGO_DUE >> $LOG"], "env": env,
        "schedule": "* * * * * *", "retry": false});
    let spec = json!([{"id": "due", "kind": "command", "args": args}]);
    cluster.ask(0, move |it| it.ask("POST", "/v1/children", &spec)).expect("start request failed");
    let rounds = || fs::read_to_string(&log).unwrap_or_default();
    eventually("the first scheduled run", WITHIN, || {
        if rounds().is_empty() { Err("no round") } else { Ok(()) }
    });

    let kills = by_tier(6, 24);
    let mut overlaps = BTreeSet::new();
    for victim in (0..AGENTS).cycle().take(kills) {
        drop(cluster.agents.remove(&victim));
        cluster.start(victim);
        throughout("no due time is run twice", BETWEEN_KILLS, || {
            let twice = counts(&rounds()).into_iter().filter(|(_, count)| *count > 1);
            let twice: Vec<_> = twice.collect();
            if twice.is_empty() { Ok(()) } else { Err(twice) }
        });
        overlaps.extend((0..AGENTS).flat_map(|at| recent_overlaps(&cluster, at)));
    }
    let so_far = rounds().len();
    eventually("the schedule continues after the last kill", WITHIN, || {
        if rounds().len() > so_far { Ok(()) } else { Err("no new run") }
    });
    let counts = counts(&rounds());
    overlaps.extend((0..AGENTS).flat_map(|at| recent_overlaps(&cluster, at)));
    let first = counts.keys().min().expect("no runs recorded");
    let last = counts.keys().max().expect("no runs recorded");
    let missing: Vec<_> = (*first..=*last)
        .filter(|due| !counts.contains_key(due) && !overlaps.contains(due))
        .collect();
    println!(
        "{kills} agents were killed; {} rounds were run, {} are missing",
        counts.len(),
        missing.len()
    );
    // With `retry: false`, an interrupted run is not repeated.
    assert!(missing.len() <= kills, "{missing:?}");
    assert!(
        missing.windows(2).all(|pair| pair[1] > pair[0] + 1),
        "consecutive runs are missing: {missing:?}"
    );
}

/// Counts the runs for each scheduled time, keyed by Unix seconds.
fn counts(rounds: &str) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    for due in rounds.lines() {
        let due = humantime::parse_rfc3339(due).expect("invalid timestamp");
        *counts.entry(unix_seconds(due)).or_default() += 1;
    }
    counts
}

/// Returns the due times that were skipped because a slow or late run was active. An agent that is
/// still starting reports none.
fn recent_overlaps(cluster: &Cluster, at: u16) -> Vec<u64> {
    let response = cluster.ask(at, |it| it.ask("GET", "/v1/children/due/runs", &json!(null)));
    let Ok(history) = response else { return Vec::new() };
    let history: History = serde_json::from_value(history).expect("invalid history");
    history
        .runs
        .iter()
        .filter(|run| run.outcome == Outcome::Skipped)
        .filter(|run| run.reason.as_deref() == Some("the previous run is still active"))
        .flat_map(|run| unix_seconds(run.due)..=unix_seconds(run.last_due.unwrap_or(run.due)))
        .collect()
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs()
}
