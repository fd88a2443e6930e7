//! The default log of the guide's service explains a deploy, a crash and an outage of the database.

use std::{future::ready, process::Command, time::Duration};

use rustix::process::Signal;

use super::PostgresServer;
use crate::{strict::Process, support::program, wait::eventually};

const MIGRATION: &str = include_str!("../../../../examples/shop/migration.sql");
const WITHIN: Duration = Duration::from_secs(90);

struct Member(Process);

impl Member {
    async fn start(server: &PostgresServer, name: &str) -> Self {
        let database = format!("postgres://shop@{}/shop", server.endpoint());
        let mut command = Command::new(program("examples/shop"));
        command.arg(format!("{database}?name={name}&calls=127.0.0.1:0&new=yes&ttl=10s")).envs([
            ("DATABASE_URL", &*database),
            ("LISTEN", "127.0.0.1:0"),
            ("NO_COLOR", "1"),
        ]);

        let member = Self(Process::spawn(&mut command));
        member.logs("this member joined the cluster").await;
        member
    }

    fn log(&self) -> Vec<String> {
        self.0.since(None).into_iter().map(|(_, line)| line).collect()
    }

    async fn logs(&self, words: &str) {
        eventually(words, WITHIN, || ready(self.0.last(words).ok_or_else(|| self.log()))).await;
    }

    #[track_caller]
    fn has_logged_once(&self, events: &[&str]) {
        let log = self.log();
        for words in events {
            let count = log.iter().filter(|line| line.contains(words)).count();
            assert_eq!(count, 1, "{words}: {log:#?}");
        }
    }
}

#[tokio::test]
async fn log_has_each_event_once() {
    let server = PostgresServer::start().await;
    server.sql("ALTER ROLE shop RESET ALL").await;
    server.sql(&format!("SET ROLE shop; {MIGRATION}")).await;
    server.sql("INSERT INTO rates (currency) SELECT 'c' || generate_series(1, 20)").await;

    let old = Member::start(&server, "old").await;
    old.logs("started a job job=report").await;
    old.logs("started workers kind=rate").await;

    // A deploy replaces the member.
    let new = Member::start(&server, "new").await;
    old.logs("a member joined member=new").await;
    old.0.signal(Signal::TERM);
    old.logs("this member left the cluster").await;
    new.logs("a member left member=old").await;
    new.logs("took over a job job=report").await;

    old.has_logged_once(&["a member joined", "hands its work over", "handing over a job"]);
    new.has_logged_once(&[
        "this member joined the cluster",
        "a member left",
        "took over a job",
        "downtime_ms",
    ]);

    // The member that runs the job crashes. Placement keeps the job there, although another member has joined.
    let spare = Member::start(&server, "spare").await;
    new.logs("a member joined member=spare").await;
    new.0.signal(Signal::KILL);
    spare.logs(r#"from=new cause="that member failed""#).await;
    spare.logs(r#"after="new failed""#).await;

    // The database is down for longer than the job may run without it.
    server.kill().await;
    spare.logs("stopping a job job=report").await;
    server.start_again().await;
    spare.logs("started a job again job=report").await;

    println!("{}", [old.log(), new.log(), spare.log()].map(|log| log.join("\n")).join("\n\n"));
    spare.has_logged_once(&[
        "a member failed member=new",
        "took over a job",
        "the store is unavailable",
        "stopping a job",
        "started a job again",
    ]);

    // The session ends only if the restart of the database outlasts the lease.
    let log = spare.log();
    let is_end = |line: &&String| line.contains("available again") || line.contains("rejoined");
    assert_eq!(log.iter().filter(is_end).count(), 1, "{log:#?}");
}
