//! Runs a program scheduled every second while agents are killed. No scheduled run may execute
//! twice.

use std::{collections::BTreeMap, fs, time::Duration};

use pogo_test_support::by_tier;
use serde_json::json;

use crate::{
    process_cleanup::{AGENTS, Cluster},
    wait::{eventually, throughout},
};

const BETWEEN_KILLS: Duration = Duration::from_secs(5);
const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn each_due_time_is_run_once_however_many_agents_die() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::new(dir.path(), "local");
    cluster.wait_for_members();
    let log = dir.path().join("rounds");
    let env = json!({"LOG": log});
    let args = json!({"program": "/bin/sh", "args": ["-c", "echo $POGO_DUE >> $LOG"], "env": env,
        "schedule": "* * * * * *"});
    let spec = json!([{"id": "due", "kind": "command", "args": args}]);
    cluster.ask(0, move |it| it.ask("POST", "/v1/children", &spec)).expect("a start");
    let rounds = || fs::read_to_string(&log).unwrap_or_default();
    eventually("it runs", WITHIN, || if rounds().is_empty() { Err("no round") } else { Ok(()) });

    let kills = by_tier(6, 24);
    for victim in (0..AGENTS).cycle().take(kills) {
        drop(cluster.agents.remove(&victim));
        cluster.start(victim);
        throughout("no due time is run twice", BETWEEN_KILLS, || {
            let twice = counts(&rounds()).into_iter().filter(|(_, count)| *count > 1);
            let twice: Vec<_> = twice.collect();
            if twice.is_empty() { Ok(()) } else { Err(twice) }
        });
    }
    let so_far = rounds().len();
    eventually("the schedule continues after the last kill", WITHIN, || {
        if rounds().len() > so_far { Ok(()) } else { Err("no new run") }
    });
    let counts = counts(&rounds());
    let (first, last) = (counts.keys().min().expect("some"), counts.keys().max().expect("some"));
    let missing: Vec<_> = (*first..=*last).filter(|due| !counts.contains_key(due)).collect();
    println!(
        "{kills} agents were killed; {} rounds were run, {} are missing",
        counts.len(),
        missing.len()
    );
    // An interrupted run is not retried, because its progress is unknown.
    assert!(missing.len() <= kills, "{missing:?}");
    assert!(missing.windows(2).all(|pair| pair[1] > pair[0] + 1), "one at a time: {missing:?}");
}

/// Counts the runs for each scheduled time, keyed by Unix seconds.
fn counts(rounds: &str) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    for due in rounds.lines() {
        let due = humantime::parse_rfc3339(due).expect("a time");
        let due = due.duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs();
        *counts.entry(due).or_default() += 1;
    }
    counts
}
