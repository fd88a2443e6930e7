//! A cluster starts with `calls=auto`, or changes to it from a key file, as docs/backends/choosing.md describes.

use std::{fs, time::Duration};

use pogo_test_support::{lan::Lan, wait::blocking::eventually};
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Role, Settings, WITHIN, built},
    fault::{self, Workload},
};

const STEPS: [&str; 2] = ["calls=auto&calls_key=pogo.key&calls_trust=store", "calls=auto"];

fn key_file_is_removed_without_a_failed_call(backend: Backend) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[Settings::WITH_KEY_FILE; 3]);

    // With this rate and timeout, a busy machine causes no failures.
    let mut clients = Clients::new(12, 0);
    clients.interval = Duration::from_millis(40);
    clients.timeout = Duration::from_secs(30);

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        for calls in STEPS {
            for at in cluster.all() {
                restart(cluster, clients, at, calls);
                clients.advance(cluster, &cluster.all());
            }
        }

        clients.await_responses(cluster);
        let failed: Vec<_> = clients.calls.iter().filter(|it| it.items().is_none()).collect();
        assert!(failed.is_empty(), "{} calls failed, first: {:?}", failed.len(), failed[0]);
    });
}

fn restart(cluster: &mut Cluster, clients: &mut Clients, at: usize, calls: &'static str) {
    cluster.members[at].stop_serving();
    clients.run_until(cluster, "its calls have ended", |it| it.members[at].pending() == 0);
    fault::stop(cluster, clients, &[at], Signal::TERM);

    cluster.settings[at].calls = calls;
    cluster.restart(at);
    clients.run_until(cluster, "all members are ready", Cluster::is_ready);
}

#[test]
fn key_file_is_removed_without_a_failed_call_on_postgres() {
    key_file_is_removed_without_a_failed_call(Backend::Postgres);
}

#[test]
fn migrated_database_runs_entities_and_singletons_with_two_parameters_and_refuses_plaintext() {
    let settings = [Settings { flags: &["--strict"], ..Settings::VOTER }; 3];
    let program = built(&format!("examples/{PROGRAM}"));
    let mut cluster = Cluster::without_members(Backend::Postgres, program, &settings);
    cluster.migrate();

    // The members need names, because network namespaces share the host name.
    let server = Lan::address(cluster.server_machine);
    let url =
        |at| format!("postgres://postgres@{server}/postgres?lossless=yes&calls=auto&name=m{at}");
    cluster.members = (0..3).map(|at| cluster.spawn_with_url(at, &url(at))).collect();
    eventually("all members are ready", WITHIN, || cluster.is_ready().then_some(()).ok_or(()));

    carts::run(&mut cluster, &mut Clients::new(12, 0), |_, _| {});
    let runs = eventually("the singleton runs", WITHIN, || {
        let runs = fs::read_to_string(cluster.directory().join("singleton.runs"));
        runs.ok().filter(|it| !it.is_empty()).ok_or(())
    });
    assert!(!runs.contains("overlaps"), "{runs}");

    assert_plaintext_is_refused_and_reported(&mut cluster);
}

fn assert_plaintext_is_refused_and_reported(cluster: &mut Cluster) {
    const CAUSE: &str = "the member expects a key from the store";

    let client =
        cluster.add(Settings { role: Role::Client, calls: "calls=127.0.0.1", ..Settings::VOTER });
    eventually("the client is ready", WITHIN, || cluster.is_ready().then_some(()).ok_or(()));

    eventually("the caller's error and another member's status name the cause", WITHIN, || {
        let call =
            cluster.pogo(client, "call singleton/one null --within 3s").wait_with_output().unwrap();
        assert!(!call.status.success(), "{call:?}");

        let status: Value = cluster.query(0, "status");
        let is_report =
            |it: &Value| it["status"] == "unreachable" && it["reason"].to_string().contains(CAUSE);
        let is_reported = status["healthy"] == false
            && status["problems"].as_array().unwrap().iter().any(is_report);

        let is_explained = String::from_utf8_lossy(&call.stderr).contains(CAUSE);
        if is_explained && is_reported { Ok(()) } else { Err((call, status)) }
    });
}

/// All stores share the code for calls.
mod soak {
    use super::{Backend, key_file_is_removed_without_a_failed_call};

    #[test]
    fn key_file_is_removed_without_a_failed_call_on_etcd() {
        key_file_is_removed_without_a_failed_call(Backend::Etcd);
    }

    #[test]
    fn key_file_is_removed_without_a_failed_call_on_redis() {
        key_file_is_removed_without_a_failed_call(Backend::Redis);
    }
}
