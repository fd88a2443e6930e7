//! Voters, non-voters and clients behave as docs/production/voters.md describes.

mod client;
mod cloned_disk;
mod lost_voter;
mod mode_changes;
mod non_voters;
mod replacements;

use std::{fmt::Debug, thread, time::Duration};

use pogo_test_support::wait::blocking::eventually_with;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    carts::{Clients, history::Call},
    cluster::{Cluster, WITHIN},
    fault::{self, Workload},
};

/// Returns clients with a low rate, whose calls do not time out on a busy machine.
fn light_load(carts: usize) -> Clients {
    let mut clients = Clients::new(carts, 0);
    clients.interval = Duration::from_millis(80);
    clients.timeout = Duration::from_secs(30);
    clients
}

/// Polls slowly, because each attempt starts a process.
fn poll<S: Debug>(what: &str, condition: impl FnMut() -> Result<(), S>) {
    eventually_with(|| thread::park_timeout(Duration::from_millis(300)), what, WITHIN, condition);
}

/// Lets the member's own calls finish, and then stops it.
fn stop(cluster: &mut Cluster, clients: &mut Clients, at: usize, signal: Signal) {
    cluster.record(format!("m{at} stops with {signal:?}"));
    cluster.members[at].stop_serving();
    clients.run_until(cluster, "its calls have ended", |it| it.members[at].pending() == 0);
    fault::stop(cluster, clients, &[at], signal);
}

fn restart(cluster: &mut Cluster, clients: &mut Clients, at: usize, signal: Signal) {
    stop(cluster, clients, at, signal);
    cluster.restart(at);
    clients.run_until(cluster, "all members are ready", Cluster::is_ready);
}

/// Runs `pogo wait` under load.
fn wait(cluster: &mut Cluster, clients: &mut Clients, at: usize) {
    // Some cart wakes or becomes idle in almost every second.
    let mut wait = cluster.pogo(at, "wait --timeout 90s --healthy-for 0s");
    clients.run_until(cluster, "`pogo wait` exits", |_| wait.try_wait().unwrap().is_some());
    let output = wait.wait_with_output().unwrap();
    assert!(output.status.success(), "pogo wait: {}", String::from_utf8_lossy(&output.stderr));
}

/// Waits until `pogo status` lists exactly the running members, and no problem.
fn await_clean_status(cluster: &Cluster) {
    poll("`pogo status` is clean", || {
        let mut status: Value = cluster.query(0, "status");
        status["members"].as_object_mut().unwrap().remove("left");
        let is_clean = status["healthy"] == true
            && status["members"] == json!({"active": cluster.members.len()});
        is_clean.then_some(()).ok_or(status)
    });
}

fn assert_none_failed(cluster: &mut Cluster, clients: &mut Clients) {
    let count = clients.calls.len();
    clients.await_responses(cluster);
    let calls = &clients.calls;
    let slowest = calls.iter().filter_map(|it| it.ended?.checked_sub(it.began)).max();
    cluster.record(format!("the slowest of {count} calls took {:.1?}", slowest.unwrap()));
    let failed: Vec<&Call> = calls.iter().filter(|it| it.items().is_none()).collect();
    assert!(failed.is_empty(), "{} of {count} calls failed, first: {:?}", failed.len(), failed[0]);
}
