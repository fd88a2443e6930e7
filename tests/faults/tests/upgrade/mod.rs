//! A cluster of the last release is upgraded, rolled back and upgraded again, and loses nothing.
//!
//! `scripts/test.sh upgrade` builds the released member, and passes its path in `POGO_RELEASED_MEMBER`.

#[path = "../../programs/upgrade_member/requests.rs"]
mod requests;
mod wallets;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Output,
};

use pogo_test_support::wait::blocking::eventually;
use rustix::process::Signal;
use serde_json::Value;

use self::{
    requests::TASKS,
    wallets::{GROUP_SIZE, Transfer, expect_balance, open},
};
use crate::cluster::{Backend, Cluster, Settings, WITHIN, built};

const PROGRAM: &str = "upgrade_member";
const MEMBERS: [Settings; 3] = [Settings::WITH_KEY_FILE; 3];
const SHARDED_MEMBERS: [Settings; 3] = [Settings { flags: &["--sharded"], ..Settings::VOTER }; 3];
const OPENING: u64 = 1_000;
const CENTS: u64 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    Released,
    Current,
}

impl Version {
    fn program(self) -> PathBuf {
        match self {
            Self::Released => env::var_os("POGO_RELEASED_MEMBER")
                .expect("run this test with `scripts/test.sh upgrade`")
                .into(),
            Self::Current => built(&format!("examples/{PROGRAM}")),
        }
    }
}

/// Drains `members` together, and starts them with `version`.
fn deploy(cluster: &mut Cluster, members: &[usize], version: Version) {
    cluster.record(format!("{members:?} get the version {version:?}"));
    cluster.program = version.program();
    for &at in members {
        cluster.members[at].signal(Signal::TERM);
    }
    for &at in members {
        let exit = || cluster.members[at].exit_status().ok_or(());
        assert!(eventually("the member exits", WITHIN, exit).success());
    }
    for &at in members {
        cluster.restart(at);
    }
    eventually("all members are ready", WITHIN, || cluster.is_ready().then_some(()).ok_or(()));
}

/// Runs a command that must succeed.
fn run(cluster: &Cluster, at: usize, arguments: &str) -> Output {
    let output = cluster.pogo(at, arguments).wait_with_output().unwrap();
    assert!(output.status.success(), "pogo {arguments}: {output:?}");
    output
}

/// Saves snapshots through member `at` until one is exact.
fn save_exactly(cluster: &Cluster, at: usize, path: &Path) {
    eventually("a snapshot is exact", WITHIN, || {
        let save = format!("snapshot save {} --json", path.display());
        let output = cluster.pogo(at, &save).wait_with_output().unwrap();
        if !output.status.success() {
            return Err(output);
        }

        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        if summary["exact"] == true { Ok(()) } else { Err(output) }
    });
}

/// Waits until every task runs, and checks that none has lost its checkpoint. Returns the lowest number of starts.
fn check_tasks(cluster: &Cluster, at: usize) -> u64 {
    eventually("all tasks run", WITHIN, || {
        let tasks: Vec<Value> = cluster.query(at, "children --kind task");
        let running = tasks.iter().filter(|it| it["status"]["state"] == "running").count();
        if running == TASKS.len() { Ok(()) } else { Err(tasks) }
    });
    let starts = TASKS.map(|name| {
        let path = cluster.directory().join(format!("{name}.starts"));
        let counts: Vec<u64> = eventually("the task has stored a checkpoint", WITHIN, || {
            let text = fs::read_to_string(&path).unwrap_or_default();
            if text.is_empty() {
                return Err(());
            }
            Ok(text.lines().map(|it| it.parse().unwrap()).collect())
        });
        assert!(counts.is_sorted(), "{name} has lost a checkpoint: {counts:?}");
        assert!(!path.with_extension("duplicate").exists(), "{name} has run twice");
        counts[counts.len() - 1]
    });
    starts.into_iter().min().unwrap()
}

/// Waits until the given number of tasks are singletons, which they are by default only in this release.
fn await_singletons(cluster: &Cluster, at: usize, count: usize) {
    eventually("the tasks have the mode of the release", WITHIN, || {
        let specs: Vec<Value> = cluster.query(at, "children --kind task --specs");
        let singletons = specs.iter().filter(|spec| spec["exclusivity"] == "singleton").count();
        if singletons == count { Ok(()) } else { Err(specs) }
    });
}

fn upgrade_and_rollback_lose_nothing(backend: Backend, members: &[Settings]) {
    let mut cluster = Cluster::start_program(backend, Version::Released.program(), members);
    for group in ["payer", "payee", "paused"] {
        open(&cluster, 0, group, OPENING);
    }
    check_tasks(&cluster, 0);
    if members[0].flags.contains(&"--sharded") {
        let rows = cluster.sql("SELECT count(*) FROM pogo.entity_rows");
        assert_eq!(rows, Ok((3 * GROUP_SIZE).to_string()), "the wallets are not stored as rows");
    }
    let snapshot = cluster.directory().join("released.snapshot");
    save_exactly(&cluster, 0, &snapshot);

    // These messages stay in their outboxes until the end.
    for number in 0..GROUP_SIZE {
        run(&cluster, 0, &format!("pause wallet/paused{number} --wait"));
    }
    let pending =
        Transfer { from: "payer", to: "paused", cents: CENTS, remaining: OPENING - CENTS };
    pending.send(&cluster, 0);

    let mut paid = 0;
    let upgrade = [0, 1, 2].map(|at| (at, Version::Current));
    let rollback = [2, 1, 0].map(|at| (at, Version::Released));
    for (at, version) in upgrade.into_iter().chain(rollback) {
        deploy(&mut cluster, &[at], version);
        paid += CENTS;
        let transfer = Transfer { to: "payee", remaining: pending.remaining - paid, ..pending };
        // Every member after the first repeats the key.
        for member in cluster.all() {
            transfer.send(&cluster, member);
            expect_balance(&cluster, member, "payee", OPENING + paid);
        }
        open(&cluster, at, "payer", OPENING);
        match (at, version) {
            (2, Version::Current) => await_singletons(&cluster, at, TASKS.len()),
            (0, Version::Released) | (_, Version::Current) => await_singletons(&cluster, at, 0),
            (_, Version::Released) => {}
        }
        check_tasks(&cluster, at);
        save_exactly(&cluster, at, &cluster.directory().join("mixed.snapshot"));
    }

    let starts = check_tasks(&cluster, 0);
    assert!(starts > 1, "a task has never inherited its checkpoint");
    deploy(&mut cluster, &[0, 1, 2], Version::Current);
    pending.send(&cluster, 1);
    for number in 0..GROUP_SIZE {
        run(&cluster, 1, &format!("resume wallet/paused{number}"));
    }
    expect_balance(&cluster, 2, "paused", OPENING + CENTS);
    expect_balance(&cluster, 2, "payee", OPENING + paid);
    expect_balance(&cluster, 2, "payer", pending.remaining - paid);
    eventually("every task counts another start", WITHIN, || {
        (check_tasks(&cluster, 2) > starts).then_some(()).ok_or(starts)
    });

    restore_into_new_cluster(backend, members, &snapshot);
}

fn restore_into_new_cluster(backend: Backend, members: &[Settings], snapshot: &Path) {
    let fresh = Cluster::start(backend, PROGRAM, members);
    run(&fresh, 0, &format!("snapshot restore {}", snapshot.display()));
    // A read comes first, because the deposit would also return this balance from an empty wallet.
    expect_balance(&fresh, 1, "payer", OPENING);
    open(&fresh, 1, "payer", OPENING);
}

#[test]
fn upgrade_and_rollback_lose_nothing_on_gossip() {
    upgrade_and_rollback_lose_nothing(Backend::Gossip, &MEMBERS);
}

#[test]
fn upgrade_and_rollback_lose_nothing_on_libp2p() {
    upgrade_and_rollback_lose_nothing(Backend::Libp2p, &MEMBERS);
}

#[test]
fn upgrade_and_rollback_lose_nothing_on_etcd() {
    upgrade_and_rollback_lose_nothing(Backend::Etcd, &MEMBERS);
}

#[test]
fn upgrade_and_rollback_lose_nothing_on_redis() {
    upgrade_and_rollback_lose_nothing(Backend::Redis, &MEMBERS);
}

#[test]
fn upgrade_and_rollback_lose_nothing_on_postgres() {
    upgrade_and_rollback_lose_nothing(Backend::Postgres, &MEMBERS);
}

#[test]
fn upgrade_and_rollback_lose_no_sharded_entity_on_postgres() {
    upgrade_and_rollback_lose_nothing(Backend::Postgres, &SHARDED_MEMBERS);
}
