//! Runs examples with the URLs that the manual gives for them. Only the ports differ.

use std::{future::ready, process::Command, time::Duration};

use pogo_conformance::free_address;
use rustix::process::Signal;

use crate::{
    etcd::EtcdServer, redis::RedisServer, strict::Process, support::program, wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(60);
const README: &str = include_str!("../../../README.md");
const BACKENDS: &str = include_str!("../../../docs/backends/choosing.md");

/// Replaces the members' addresses in `page` with free ones.
fn with_free_ports(page: &str) -> String {
    (7946..=7948).fold(page.to_owned(), |page, port| {
        page.replace(&format!("127.0.0.1:{port}"), &free_address().unwrap().to_string())
    })
}

fn readme_urls() -> [String; 2] {
    let page = with_free_ports(README);
    let urls = page.lines().filter_map(|it| it.strip_prefix("cargo run -- '")?.strip_suffix('\''));
    urls.map(str::to_owned).collect::<Vec<_>>().try_into().expect("two commands")
}

async fn prints(process: &Process, text: &str) {
    eventually(text, WITHIN, || ready(process.last(text).ok_or_else(|| process.since(None)))).await;
}

async fn exits_gracefully(mut process: Process, signal: Signal) {
    process.signal(signal);
    let exit = eventually("the member exits", WITHIN, || ready(process.end().ok_or(()))).await;
    assert!(exit.success(), "{exit}: {:#?}", process.since(None));
}

#[tokio::test]
async fn readme_example_runs_twice_and_drains_on_either_signal() {
    let [first, second] = readme_urls();
    let a = Process::start("quick_start", &[&first]);
    prints(&a, "consuming orders on a").await;
    let b = Process::start("quick_start", &[&second]);
    prints(&b, "consuming orders on b").await;
    let first_run = a.last("consuming");
    exits_gracefully(b, Signal::TERM).await;
    let has_taken_over = || ready((a.last("consuming") > first_run).then_some(()).ok_or(()));
    eventually("the first member takes over", WITHIN, has_taken_over).await;
    exits_gracefully(a, Signal::INT).await;
}

#[tokio::test]
async fn readme_example_prints_the_remedy_for_a_taken_port_or_name() {
    let [first, second] = readme_urls();
    let a = Process::start("quick_start", &[&first]);
    prints(&a, "consuming orders on a").await;
    for (url, remedy) in [
        (first, "choose another port\n"),
        (second.replace("name=b", "name=a"), "set another `name` for this member\n"),
    ] {
        let output = Command::new(program("examples/quick_start")).arg(url).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.ends_with(remedy), "{error}");
    }
}

#[tokio::test]
async fn readme_example_logs_that_it_waits_for_a_seed_or_a_store() {
    let [_, second] = readme_urls();
    prints(&Process::start("quick_start", &[&second]), "start another member").await;
    let store = format!("etcd://{}", free_address().unwrap());
    prints(&Process::start("quick_start", &[&store]), "is etcd running there").await;
}

/// Returns the highest count that a member has received.
fn visits(member: &Process) -> Option<u64> {
    member.since(None).iter().filter_map(|(_, it)| it.strip_suffix(" visits")?.parse().ok()).max()
}

/// Starts three members with the local URLs and the mode that `page` gives for `scheme`, and stops the counter's member.
async fn counter_survives_a_stop(page: &str, scheme: &str) {
    let row = page.split_once(&format!("]({scheme}.md) | `")).expect("a row with the mode").1;
    let mode = row.split('`').next().unwrap();
    let urls = page.lines().filter(|it| it.starts_with(&format!("{scheme}://127.0.0.1")));
    let mut members = Vec::new();
    for url in urls {
        let member = Process::start("counter", &[url, mode]);
        prints(&member, "joined as").await;
        members.push(member);
    }
    assert_eq!(members.len(), 3);
    all_count_beyond(&members, 0).await;

    members.sort_by_cached_key(|it| it.last("counting on"));
    exits_gracefully(members.pop().unwrap(), Signal::TERM).await;
    all_count_beyond(&members, members.iter().filter_map(visits).max().unwrap()).await;
    let (_, successor) = members.iter().filter_map(|it| it.last("counting on")).max().unwrap();
    assert!(!successor.ends_with(" from 0"), "{successor}");
}

async fn all_count_beyond(members: &[Process], count: u64) {
    for member in members {
        eventually("the member calls the counter", WITHIN, || {
            ready(visits(member).filter(|it| *it > count).ok_or_else(|| member.since(None)))
        })
        .await;
    }
}

#[tokio::test]
async fn counter_runs_on_gossip() {
    counter_survives_a_stop(&with_free_ports(BACKENDS), "gossip").await;
}

#[tokio::test]
async fn counter_runs_on_libp2p() {
    counter_survives_a_stop(&with_free_ports(BACKENDS), "libp2p").await;
}

#[tokio::test]
async fn counter_runs_on_etcd() {
    let server = EtcdServer::start().await;
    counter_survives_a_stop(&BACKENDS.replace("127.0.0.1:2379", &server.endpoint()), "etcd").await;
}

#[tokio::test]
async fn counter_runs_on_redis() {
    let server = RedisServer::start().await;
    counter_survives_a_stop(&BACKENDS.replace("127.0.0.1:6379", &server.endpoint()), "redis").await;
}
