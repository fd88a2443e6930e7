//! A peer expels a killed process that runs a singleton, and no live one (R53).

use std::{
    future::ready,
    process::Command,
    time::{Duration, Instant},
};

use pogo::ChildId;
use pogo_conformance::free_address;
use pogo_test_support::{by_tier, record_latency};
use rustix::process::Signal;

use crate::{
    each_store::{Store, on_each_store},
    strict::Process,
    supervisors::owned_by,
    support::{output, program},
    wait::{eventually, throughout},
};

const WITHIN: Duration = Duration::from_secs(30);
/// With this lease, only an expulsion can end a session during a test.
const LONG_LEASE: &str = "ttl=120s";
/// Outlasts the expulsion that would follow a proof.
const VERDICT_TIME: Duration = Duration::from_secs(1);

async fn prints(process: &Process, text: &str) -> Instant {
    let log = || process.since(None).into_iter().filter(|(_, line)| !line.starts_with("acts"));
    let line = || process.last(text).ok_or_else(|| log().collect::<Vec<_>>());
    eventually(text, WITHIN, || ready(line())).await.0
}

/// Returns the monotonic times at which the process's child has acted.
fn acts(process: &Process) -> Vec<u64> {
    let time = |line: &str| line.strip_prefix("acts at ")?.parse().ok();
    process.since(None).iter().filter_map(|(_, line)| time(line)).collect()
}

/// The child runs on `ash`, whose lifeline `birch` watches.
struct Pair {
    ash: Process,
    birch: Process,
    child: ChildId,
}

impl Pair {
    async fn start(ash_url: &str, birch_url: &str) -> Self {
        let [child] = owned_by("ash", &["ash", "birch"]);
        let ash = Process::start("singleton_member", &[ash_url, "ash", child.as_str()]);
        prints(&ash, "acts at").await;

        let birch = Process::start("singleton_member", &[birch_url, "birch", child.as_str()]);
        prints(&birch, "watching a member's lifeline").await;
        Self { ash, birch, child }
    }

    /// Kills `ash`, and returns the time until the child runs on `birch`.
    async fn fail_over(&self) -> Duration {
        let killed_at = Instant::now();
        self.ash.signal(Signal::KILL);

        let started_at = prints(&self.birch, "runs from").await;
        prints(&self.birch, "its kernel has proved").await;
        prints(&self.birch, "acts at").await;
        assert!(acts(&self.ash).iter().max() < acts(&self.birch).first(), "the runs overlap");
        started_at.duration_since(killed_at)
    }
}

async fn singleton_of_a_killed_process_does_not_wait_for_its_lease(store: Store) {
    let server = store.start().await;

    let mut downtimes = Vec::new();
    for trial in 0..by_tier(1, 20) {
        let url = store.url_with_calls(&server.endpoints(), &format!("kill-{trial}"), LONG_LEASE);
        downtimes.push(Pair::start(&url, &url).await.fail_over().await);
    }

    downtimes.sort();
    let what = format!("a singleton's return after a kill on {}", store.scheme());
    record_latency(&what, downtimes[downtimes.len() / 2], Duration::from_millis(500));
}

async fn frozen_process_keeps_its_singleton_until_it_is_killed(store: Store) {
    let server = store.start().await;
    let url = store.url_with_calls(&server.endpoints(), "freeze", LONG_LEASE);
    let pair = Pair::start(&url, &url).await;

    // The longer time includes keepalives and their timeout.
    pair.ash.signal(Signal::STOP);
    throughout("the child stays", by_tier(VERDICT_TIME, Duration::from_secs(12)), || {
        pair.birch.last("expelled").or_else(|| pair.birch.last("runs from")).map_or(Ok(()), Err)
    })
    .await;

    pair.fail_over().await;
}

async fn thawed_process_logs_its_freeze(store: Store) {
    let server = store.start().await;
    let url = store.url_with_calls(&server.endpoints(), "thaw", LONG_LEASE);
    let pair = Pair::start(&url, &url).await;

    // A member with a run sets a timer at least every 2 s.
    pair.ash.signal(Signal::STOP);
    let is_away = || pair.birch.last("runs from").map_or(Ok(()), Err);
    throughout("the child stays", Duration::from_secs(6), is_away).await;

    pair.ash.signal(Signal::CONT);
    prints(&pair.ash, "this process was frozen or overloaded").await;
}

async fn checkpoint_that_arrives_after_the_expulsion_is_refused(store: Store) {
    let server = store.start().await;
    let route = server.route().await;
    let url = |endpoints: &[String]| store.url_with_calls(endpoints, "late", LONG_LEASE);
    let mut pair = Pair::start(&url(&route.endpoints()), &url(&server.endpoints())).await;
    pair.ash.signal(Signal::USR1);
    prints(&pair.ash, "stored 1").await;

    // The proxy keeps the second checkpoint, which the member has long sent after these further actions.
    route.cut_off();
    pair.ash.signal(Signal::USR1);
    let sent_at = prints(&pair.ash, "stores 2").await;
    eventually("the child keeps acting", WITHIN, || {
        ready(if pair.ash.since(Some(sent_at)).len() > 40 { Ok(()) } else { Err(()) })
    })
    .await;

    pair.fail_over().await;
    prints(&pair.birch, "runs from 1").await;
    let reconnected_at = Instant::now();
    route.reconnect();
    throughout("the successor is not fenced", VERDICT_TIME, || {
        let restart = pair.birch.last("runs from").filter(|(at, _)| *at > reconnected_at);
        restart.map_or(Ok(()), Err)
    })
    .await;

    pair.birch.signal(Signal::TERM);
    eventually("birch exits", WITHIN, || ready(pair.birch.end().ok_or(()))).await;
    let arguments = [&url(&server.endpoints()), "cedar", pair.child.as_str()];
    prints(&Process::start("singleton_member", &arguments), "runs from 1").await;
}

async fn restarted_members_do_not_wait_for_their_leases(store: Store) {
    let server = store.start().await;

    let restarts: [(&str, &[&str], &[&str]); 3] = [
        ("lone", &["ash"], &["ash"]),
        ("renamed", &["ash"], &["birch"]),
        ("three", &["ash", "birch", "cedar"], &["ash", "birch", "cedar"]),
    ];
    for (cluster, before, after) in restarts {
        let url = store.url_with_calls(&server.endpoints(), cluster, LONG_LEASE);
        let start = |name: &&str| Process::start("singleton_member", &[&url, name, "child"]);

        let first: Vec<_> = before.iter().map(start).collect();
        for process in &first {
            prints(process, "this member joined").await;
        }
        any_prints(&first, "acts at").await;

        // Dropping a process waits for its end.
        for process in &first {
            process.signal(Signal::KILL);
        }
        drop(first);

        let started_at = Instant::now();
        let second: Vec<_> = after.iter().map(start).collect();
        let downtime = any_prints(&second, "runs from").await.duration_since(started_at);

        let what =
            format!("a singleton's return after a restart ({cluster}) on {}", store.scheme());
        record_latency(&what, downtime, Duration::from_millis(500));
    }
}

async fn any_prints(processes: &[Process], text: &str) -> Instant {
    let line = || processes.iter().find_map(|process| process.last(text)).ok_or(());
    eventually(text, WITHIN, || ready(line())).await.0
}

/// A fast failover must not let one child end one member after another without limit (R11).
async fn singleton_that_crashes_each_member_is_quarantined(store: Store) {
    let server = store.start().await;
    let url = store.url_with_calls(&server.endpoints(), "fatal", LONG_LEASE);
    let start = |name| Process::start("singleton_member", &[&url, name, "fatal"]);

    // The members are restarted under their names, as by a service manager.
    let names = ["ash", "birch", "cedar", "dogwood", "elm", "fir"];
    let mut members = names.map(start);
    let mut crashes = 0;

    eventually("the child is quarantined", WITHIN * 3, || {
        let report = members.iter().find_map(|member| member.last("child quarantined"));
        for (member, name) in members.iter_mut().zip(names) {
            if member.end().is_some() {
                crashes += 1;
                *member = start(name);
            }
        }
        ready(report.ok_or(crashes))
    })
    .await;
    println!("the child has crashed {crashes} members");
}

async fn status_says_that_agents_offer_no_proof(store: Store) {
    let server = store.start().await;
    let url = store.url_with_calls(&server.endpoints(), "agents", "");
    let addresses = [(); 2].map(|()| free_address().unwrap().to_string());
    let start = |name, http| {
        let arguments = ["agent", "--name", name, "--http", http, "--backend", &url];
        Process::spawn(Command::new(program("pogo")).args(arguments))
    };
    let _agents = [start("a", &addresses[0]), start("b", &addresses[1])];

    // The command fails if the cluster has a problem, and not only a notice.
    eventually("the status has the notice", WITHIN, || async {
        let mut command = tokio::process::Command::new(program("pogo"));
        command.args(["status", "--http", &addresses[0]]);
        let status = output(command).await?;

        let is_explained = status.contains("a kill of a, b,") && status.contains("can outlive it");
        if is_explained { Ok(()) } else { Err(status) }
    })
    .await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    singleton_of_a_killed_process_does_not_wait_for_its_lease,
    frozen_process_keeps_its_singleton_until_it_is_killed,
    thawed_process_logs_its_freeze,
    checkpoint_that_arrives_after_the_expulsion_is_refused,
    restarted_members_do_not_wait_for_their_leases,
}

on_each_store! {
    etcd: soak, redis: default, postgres: soak;
    status_says_that_agents_offer_no_proof,
}

on_each_store! {
    etcd: soak, redis: soak, postgres: soak;
    singleton_that_crashes_each_member_is_quarantined,
}

/// Without a proof, the preset `wan` needs longer than `WITHIN`.
#[tokio::test(flavor = "multi_thread")]
async fn singleton_of_a_killed_voter_needs_no_takeover_wait_on_gossip() {
    let names = ["ash", "birch", "cedar"];
    let [child] = owned_by("ash", &names);

    let mut downtimes = Vec::new();
    for _ in 0..by_tier(1, 20) {
        let addresses = names.map(|_| free_address().unwrap().to_string());
        let parameters =
            format!("preset=wan&quorum=2&accept_loss=yes&seeds={}", addresses.join(","));
        let start = |(name, address): (&&str, &String)| {
            let url = format!("gossip://{address}?{parameters}");
            Process::start("singleton_member", &[&url, name, child.as_str()])
        };
        let members: Vec<_> = names.iter().zip(&addresses).map(start).collect();
        let (ash, others) = members.split_first().unwrap();

        prints(ash, "acts at").await;
        eventually("both peers watch ash", WITHIN, || {
            let lines = ash.since(None).into_iter();
            let count = lines.filter(|(_, line)| line.contains("a lifeline is confirmed")).count();
            ready(if count >= 2 { Ok(()) } else { Err(count) })
        })
        .await;

        let killed_at = Instant::now();
        ash.signal(Signal::KILL);
        let restart = || {
            others
                .iter()
                .find_map(|member| member.last("runs from").filter(|(at, _)| *at > killed_at))
        };
        let (started_at, _) =
            eventually("the child restarts", WITHIN, || ready(restart().ok_or(()))).await;
        downtimes.push(started_at.duration_since(killed_at));
    }

    downtimes.sort();
    let what = "a singleton's return after a kill on gossip";
    record_latency(what, downtimes[downtimes.len() / 2], Duration::from_millis(500));
}
