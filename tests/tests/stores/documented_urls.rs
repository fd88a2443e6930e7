//! Runs examples with the URLs that the manual gives for them. Only the ports and directories differ.

use std::{future::ready, process::Command, time::Duration};

use pogo::Supervisor;
use pogo_conformance::free_address;
use rustix::process::Signal;

use crate::{
    each_store::{Store, on_each_store},
    postgres::PostgresServer,
    strict::Process,
    support::program,
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(60);
const README: &str = include_str!("../../../README.md");
const CRATE_README: &str = include_str!("../../../pogo/README.md");
const EXAMPLES: &str = include_str!("../../../examples/README.md");
const BACKENDS: &str = include_str!("../../../docs/backends/choosing.md");

/// Replaces the members' addresses in `page` with free ones.
fn with_free_ports(page: &str) -> String {
    (7946..=7948).fold(page.to_owned(), |page, port| {
        page.replace(&format!("127.0.0.1:{port}"), &free_address().unwrap().to_string())
    })
}

fn urls_in<const N: usize>(readme: &str) -> [String; N] {
    let page = with_free_ports(readme);
    let urls = page.lines().filter_map(|it| it.strip_prefix("cargo run -- '")?.strip_suffix('\''));
    urls.map(str::to_owned).collect::<Vec<_>>().try_into().expect("one command for each member")
}

async fn prints(process: &Process, text: &str) {
    eventually(text, WITHIN, || ready(process.last(text).ok_or_else(|| process.since(None)))).await;
}

async fn exits_gracefully(process: &mut Process, signal: Signal) {
    process.signal(signal);
    succeeds(process).await;
}

async fn succeeds(process: &mut Process) {
    let exit = eventually("the member exits", WITHIN, || ready(process.end().ok_or(()))).await;
    assert!(exit.success(), "{exit}: {:#?}", process.since(None));
}

async fn one_relays(members: &[Process; 3]) {
    eventually("a member runs the singleton", WITHIN, || {
        let line = members.iter().find_map(|member| member.last("relaying outbox"));
        ready(line.ok_or_else(|| members.each_ref().map(|member| member.since(None))))
    })
    .await;
}

#[tokio::test]
async fn readme_singleton_starts_with_the_url_of_an_empty_database() {
    let server = PostgresServer::start().await;
    let (_, documented) = README.split_once("export DATABASE_URL=").expect("a database URL");
    let host = format!("@{}/", server.endpoint());
    let url = documented.lines().next().unwrap().replace("@127.0.0.1/", &host);

    one_relays(&[(); 3].map(|()| Process::start("singleton", &[&url]))).await;
}

#[tokio::test]
async fn readme_singleton_starts_with_the_documented_urls() {
    one_relays(&urls_in::<3>(README).map(|url| Process::start("singleton", &[&url]))).await;
}

/// Returns how often `quick_start` has started and stopped the monitor of each service.
fn monitors(member: &Process) -> [(usize, usize); 3] {
    let lines = member.since(None);
    let count = |start: String| lines.iter().filter(|(_, it)| it.starts_with(&start)).count();
    ["billing", "search", "login"]
        .map(|it| (count(format!("monitoring {it} on ")), count(format!("released {it}"))))
}

async fn has_monitored(member: &Process, expected: [(usize, usize); 3]) {
    eventually("the member has started and stopped its monitors", WITHIN, || {
        ready(if monitors(member) == expected { Ok(()) } else { Err(member.since(None)) })
    })
    .await;
}

#[tokio::test]
async fn readme_example_monitors_each_service_once_and_drains_on_either_signal() {
    let [first, second] = urls_in(CRATE_README);
    let mut a = Process::start("quick_start", &[&first]);
    has_monitored(&a, [(1, 0); 3]).await;

    // The names determine the placement, so the same monitors move in every run.
    let mut b = Process::start("quick_start", &[&second]);
    let moves = [1, 1, 0];
    has_monitored(&b, moves.map(|it| (it, 0))).await;
    has_monitored(&a, moves.map(|it| (1, it))).await;

    exits_gracefully(&mut b, Signal::TERM).await;
    has_monitored(&b, moves.map(|it| (it, it))).await;
    has_monitored(&a, moves.map(|it| (1 + it, it))).await;
    exits_gracefully(&mut a, Signal::INT).await;
    has_monitored(&a, moves.map(|it| (1 + it, 1 + it))).await;
}

#[tokio::test]
async fn readme_example_exits_after_an_operator_has_drained_it() {
    let [first, second] = urls_in(CRATE_README);
    let mut a = Process::start("quick_start", &[&first]);
    has_monitored(&a, [(1, 0); 3]).await;
    let operator = Supervisor::builder("shop").backend(second).client().start().await.unwrap();
    operator.drain(&"a".parse().unwrap(), WITHIN).await.unwrap();
    succeeds(&mut a).await;
    has_monitored(&a, [(1, 1); 3]).await;
}

#[tokio::test]
async fn readme_example_prints_the_remedy_for_a_taken_port_or_name() {
    let [first, second] = urls_in(CRATE_README);
    let a = Process::start("quick_start", &[&first]);
    prints(&a, "monitoring billing on a").await;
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
    let [_, second] = urls_in(CRATE_README);
    prints(&Process::start("quick_start", &[&second]), "start those seeds").await;
    let store = format!("etcd://{}", free_address().unwrap());
    prints(&Process::start("quick_start", &[&store]), "is etcd running there").await;
}

/// Returns the highest count that a member has received.
fn visits(member: &Process) -> Option<u64> {
    member.since(None).iter().filter_map(|(_, it)| it.strip_suffix(" visits")?.parse().ok()).max()
}

/// Starts three members with the URLs that `page` gives for `scheme` and with its documented mode, and stops the counter's member.
async fn counter_survives_a_stop(page: &str, scheme: &str) {
    let row = BACKENDS.split_once(&format!("]({scheme}.md) | `")).expect("a row with the mode").1;
    let mode = row.split('`').next().unwrap();
    let urls = page
        .lines()
        .filter(|it| it.starts_with(&format!("{scheme}://")) && it.contains("127.0.0.1"));
    let mut members = Vec::new();
    for url in urls {
        let member = Process::start("counter", &[url, mode]);
        prints(&member, "joined as").await;
        members.push(member);
    }
    assert_eq!(members.len(), 3);
    all_count_beyond(&members, 0).await;

    members.sort_by_cached_key(|it| it.last("counting on"));
    exits_gracefully(&mut members.pop().unwrap(), Signal::TERM).await;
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

async fn counter_runs_without_a_store(scheme: &str) {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("data={}/", directory.path().display());

    counter_survives_a_stop(&with_free_ports(EXAMPLES).replace("data=target/", &data), scheme)
        .await;
}

#[tokio::test]
async fn counter_runs_on_gossip() {
    counter_runs_without_a_store("gossip").await;
}

#[tokio::test]
async fn counter_runs_on_libp2p() {
    counter_runs_without_a_store("libp2p").await;
}

async fn counter_runs_on_a_store(store: Store) {
    let server = store.start().await;
    let [endpoint] = server.endpoints();
    let documented = match store {
        Store::Etcd => "127.0.0.1:2379",
        Store::Redis => "127.0.0.1:6379",
        Store::Postgres => "127.0.0.1:5432",
    };

    counter_survives_a_stop(&EXAMPLES.replace(documented, &endpoint), store.scheme()).await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    counter_runs_on_a_store,
}

#[test]
fn every_path_that_begins_with_a_tilde_is_refused_with_the_remedy() {
    use pogo::backend::{AllBackends, Backends};

    for (url, parameters) in [
        ("gossip://127.0.0.1:0?", "data key psk"),
        ("libp2p://127.0.0.1:0?", "data key psk allow"),
        ("etcds://127.0.0.1?calls=auto&", "ca cert key password_file calls_key psk"),
        ("rediss://127.0.0.1?calls=auto&", "ca cert key password_file calls_key psk"),
        ("postgres://shop@127.0.0.1?", "sslrootcert sslcert sslkey password_file calls_key"),
    ] {
        for parameter in parameters.split(' ') {
            let url = format!("{url}{parameter}=~/x");
            let error = AllBackends::open(&url).unwrap_err().to_string();
            assert!(error.contains(&format!("`{parameter}` begins with `~`")), "{url}: {error}");
        }
    }
}
