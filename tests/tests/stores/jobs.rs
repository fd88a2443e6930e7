//! Runs the programs of the guide's chapters on jobs, on memory, gossip and PostgreSQL.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use pogo_conformance::free_address;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::{postgres::PostgresServer, strict::Process, support::program, wait::eventually};

const WITHIN: Duration = Duration::from_secs(90);

/// The processes of one example.
struct Members {
    processes: Vec<Process>,
    directory: TempDir,
}

impl Members {
    fn start(example: &str, urls: &[String]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = program(&format!("examples/{example}"));
        let spawn = |url| Process::spawn(Command::new(&path).arg(url).current_dir(&directory));
        Self { processes: urls.iter().map(spawn).collect(), directory }
    }

    fn lines(&self) -> Vec<String> {
        self.processes.iter().flat_map(|it| it.since(None)).map(|(_, line)| line).collect()
    }

    /// Waits for a line with `text`. Returns the process that has printed the latest one.
    async fn printer_of(&self, text: &str) -> &Process {
        eventually(text, WITHIN, || async {
            let printers = self.processes.iter().filter(|it| it.last(text).is_some());
            printers.max_by_key(|it| it.last(text)).ok_or_else(|| self.lines())
        })
        .await
    }

    /// Terminates the process that prints `text`, and waits for a successor. A single process keeps running.
    async fn replace_printer(&self, text: &str) {
        let first = self.printer_of(text).await;
        if self.processes.len() == 1 {
            return;
        }

        let (printed, _) = first.last(text).unwrap();
        first.signal(Signal::TERM);
        eventually("another member continues", WITHIN, || async {
            let others = self.processes.iter().filter(|it| !std::ptr::eq(*it, first));
            let mut lines = others.flat_map(|it| it.since(Some(printed)));
            lines.find(|(_, line)| line.contains(text)).ok_or_else(|| self.lines())
        })
        .await;
    }
}

async fn workers_follow_the_file(members: Members) {
    let file = members.directory.path().join("feeds.txt");
    members.printer_of("the query has failed").await;

    fs::write(&file, "news").unwrap();
    members.printer_of("consuming news").await;

    fs::write(&file, "sport").unwrap();
    members.printer_of("released news").await;
    members.replace_printer("consuming sport").await;
}

async fn no_digest_is_sent_twice(members: Members) {
    members.replace_printer("sending the digest").await;

    let mut digests = members.lines();
    digests.retain(|it| it.starts_with("sending the digest"));
    assert_eq!(BTreeSet::from_iter(&digests).len(), digests.len(), "{digests:?}");
}

/// Runs each example in its own cluster, whose members have the URLs that `urls` returns.
async fn run_all(urls: impl Fn(&str) -> Vec<String>) {
    let start = |example| Members::start(example, &urls(example));
    let relays = start("singleton");
    tokio::join!(
        relays.replace_printer("relaying outbox"),
        workers_follow_the_file(start("tasks_from")),
        no_digest_is_sent_twice(start("cron")),
    );
}

#[tokio::test]
async fn run_in_memory() {
    run_all(|_| vec!["memory://shop".to_owned()]).await;
}

#[tokio::test]
async fn run_on_gossip() {
    run_all(|_| {
        let addresses = [(); 3].map(|()| free_address().unwrap().to_string());
        let seeds = addresses.join(",");
        let url = |(number, address)| {
            format!("gossip://{address}?name=m{number}&quorum=2&accept_loss=yes&preset=lan&seeds={seeds}")
        };
        addresses.iter().enumerate().map(url).collect()
    })
    .await;
}

#[tokio::test]
async fn run_on_postgres() {
    let server = PostgresServer::start().await;
    // Each example has to create its own schema.
    run_all(|example| {
        let url = |name| server.url(&format!("schema={example}&name={name}"));
        ["a", "b"].map(|name| url(name).replace("new=yes&", "")).into()
    })
    .await;
}
