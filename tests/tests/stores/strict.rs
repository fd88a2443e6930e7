//! Tests strict mode end to end, with real processes, a store, and a database that checks fencing
//! tokens.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};

use pogo_conformance::free_address;
use pogo_test_support::by_tier;
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    each_store::{Store, on_each_store},
    support::program,
    temp_dirs::temp_dir,
    wait::eventually,
};

const TTL: Duration = Duration::from_secs(2);
const WITHIN: Duration = Duration::from_secs(30);
/// Allowed delay between a process printing a line and the test reading it.
const SLACK: Duration = Duration::from_millis(100);
/// How long a member must write before it is paused, so that initial rebalancing has finished.
const SETTLED: Duration = Duration::from_millis(1_500);
/// Maximum number of attempts. An attempt is inconclusive if the child was about to move, or
/// if it froze inside a poll.
const TRIES: usize = 5;

/// A line that a process printed, and when it was read.
pub(crate) type Line = (Instant, String);

/// A running example program and its captured stdout.
pub(crate) struct Process {
    child: Child,
    lines: Arc<Mutex<Vec<Line>>>,
}

impl Process {
    pub(crate) fn start(example: &str, arguments: &[&str]) -> Self {
        Self::spawn(Command::new(program(&format!("examples/{example}"))).args(arguments))
    }

    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the example starts");
        let out = child.stdout.take().expect("its output is piped");
        let lines = Arc::<Mutex<Vec<Line>>>::default();
        let read = Arc::clone(&lines);
        thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                read.lock().expect("no panic under this lock").push((Instant::now(), line));
            }
        });
        Self { child, lines }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("failed to send signal");
    }

    fn lines(&self) -> MutexGuard<'_, Vec<Line>> {
        self.lines.lock().expect("no panic under this lock")
    }

    /// Returns the lines read after `then`, oldest first, or all lines for `None`.
    pub(crate) fn since(&self, then: Option<Instant>) -> Vec<Line> {
        let lines = self.lines();
        let is_after = |at: Instant| then.is_none_or(|then| at > then);
        lines.iter().filter(|(at, _)| is_after(*at)).cloned().collect()
    }

    pub(crate) fn last(&self, part: &str) -> Option<Line> {
        self.lines().iter().rfind(|(_, line)| line.contains(part)).cloned()
    }

    /// Returns the exit status if the process has exited.
    pub(crate) fn end(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("try_wait failed")
    }

    /// Returns the times of the last and first writes with the most recent token.
    fn writes(&self) -> Option<(Instant, Instant)> {
        let (last, line) = self.last("wrote entry")?;
        let same = |it: &str| it.contains("wrote entry") && token(it) == token(&line);
        let first = self.lines().iter().find(|(_, line)| same(line))?.0;
        Some((last, first))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn token(line: &str) -> u64 {
    let mut words = line.split([' ', ',', ':']).skip_while(|word| *word != "token").skip(1);
    words.next().and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no token: {line}"))
}

/// Returns the position in the ledger, if the line reports a write.
fn entry(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once("wrote entry ")?;
    let number = rest.split(' ').next().and_then(|word| word.parse().ok());
    Some(number.unwrap_or_else(|| panic!("no entry number: {line}")))
}

fn valid_for(line: &str) -> Duration {
    let mut words = line.split(' ').skip_while(|word| *word != "for").skip(1);
    let millis = words.next().and_then(|word| word.parse().ok());
    Duration::from_millis(millis.unwrap_or_else(|| panic!("no time: {line}")))
}

/// Starts two member processes and waits until both have joined.
async fn members(url: &str, database: &str) -> [Process; 2] {
    let members =
        ["ash", "birch"].map(|name| Process::start("strict_singleton", &[url, name, database]));
    for member in &members {
        eventually("both members are active", WITHIN, || async {
            member.last("takes part").ok_or_else(|| member.since(None))
        })
        .await;
    }
    members
}

/// Waits for a stable writer. Returns it and the other member.
async fn writer_and_other([ash, birch]: &[Process; 2]) -> (&Process, &Process) {
    let is_ash = eventually("one member has written for a while", WITHIN, || async {
        let ash = ash.writes();
        let birch = birch.writes();
        let (last, first) = ash.max(birch).ok_or("nobody has written")?;
        if last.duration_since(first) > SETTLED { Ok(ash > birch) } else { Err("it has begun") }
    })
    .await;
    if is_ash { (ash, birch) } else { (birch, ash) }
}

/// Pauses the writer for three lease TTLs, then resumes it. Returns how long after its deadline the
/// other member took over.
async fn freeze(url: String) -> Duration {
    let dir = temp_dir();
    let database = dir.path().join("ledger.db").display().to_string();
    let members = members(&url, &database).await;
    for _ in 0..TRIES {
        let (old, new) = writer_and_other(&members).await;
        if let Some(late) = freeze_writer(old, new).await {
            return late;
        }
    }
    panic!("all {TRIES} attempts were inconclusive: {:#?}", members.map(|it| it.since(None)));
}

/// Makes one attempt of [`freeze`] with `old` as the writer. Returns `None` if it was inconclusive.
async fn freeze_writer(old: &Process, new: &Process) -> Option<Duration> {
    old.signal(Signal::STOP);
    let stopped = Instant::now();
    let (polled, line) = old.last("polled").expect("the writer should have been polled");
    let stale = token(&line);
    let deadline = polled + valid_for(&line);
    let (taken, line) = eventually("another member takes over", WITHIN, || async {
        let lines = new.since(Some(stopped));
        lines.into_iter().find(|(_, line)| line.contains("polled")).ok_or("nobody takes over")
    })
    .await;
    assert!(token(&line) > stale, "token {} should exceed {stale}", token(&line));
    eventually("three lease times are over", WITHIN, || async {
        if stopped.elapsed() > TTL * 3 { Ok(()) } else { Err("not yet") }
    })
    .await;

    // A writer that froze inside a transaction keeps the table locked until it resumes.
    let first_entry = new.since(Some(stopped)).iter().find_map(|(_, it)| entry(it));
    let woken = Instant::now();
    old.signal(Signal::CONT);
    let is_refused =
        eventually("the old writer thread is fenced, or is told to stop", WITHIN, || async {
            let lines = old.since(None);
            let says = |part: &str| {
                let mut lines = lines.iter();
                lines.find(|(_, it)| it.contains(part) && token(it) == stale).map(|(at, _)| *at)
            };
            // The thread is asked to stop when the process resumes, but usually attempts one write first.
            match (says("was refused"), says("stops with")) {
                (Some(_), _) => Ok(true),
                (None, Some(at)) if at.elapsed() > SETTLED => Ok(false),
                _ => Err(lines),
            }
        })
        .await;
    let acted = old.since(Some(woken)).into_iter().find(|(_, line)| {
        // A writer that froze after a commit prints that earlier entry on waking.
        let follows_successor = first_entry.is_some() && entry(line) > first_entry;
        let acts = line.contains("polled") || follows_successor;
        acts && token(line) == stale
    });
    // If the process froze between reading its lease and printing it, it finishes that poll on waking.
    // Such an attempt shows nothing about new polls, so the caller tries again.
    if acted.as_ref().is_some_and(|(_, it)| it.contains("polled") && !valid_for(it).is_zero()) {
        return None;
    }
    assert_eq!(acted, None, "the writer kept using its stale token");
    if !is_refused {
        return None;
    }
    let late = (taken + SLACK).checked_duration_since(deadline);
    Some(
        late.unwrap_or_else(|| {
            panic!("a successor ran {:?} before the deadline", deadline - taken)
        }),
    )
}

/// Checks self-fencing (R16) and fencing tokens (R18) in batches of parallel clusters.
async fn frozen_writer_is_fenced_and_dropped_when_it_resumes(store: Store) {
    let server = store.start().await;
    let (batches, clusters) = by_tier((1, 3), (5, 10));
    let query = format!("ttl={}s", TTL.as_secs());
    let mut late = Vec::new();
    for batch in 0..batches {
        let url = |run| store.url(&server.endpoints(), &format!("strict-{batch}-{run}"), &query);
        let runs = (0..clusters).map(|run| tokio::spawn(freeze(url(run))));
        for run in runs.collect::<Vec<_>>() {
            late.push(run.await.expect("the freeze task panicked"));
        }
    }
    assert_eq!(late.len(), batches * clusters);
    println!(
        "{} writers frozen; others ran {:?} to {:?} after the deadline",
        late.len(),
        late.iter().min().map(|it| it.saturating_sub(SLACK)),
        late.iter().max().map(|it| it.saturating_sub(SLACK)),
    );
}

/// The same binary must work on every backend, selected only by URL.
async fn service_monitor_finishes(urls: &[String]) {
    let arguments: Vec<&str> = urls.iter().map(String::as_str).collect();
    let process = Process::start("service_monitor", &arguments);
    eventually("the example finishes", WITHIN, || async {
        process.last("gone on all of them").ok_or_else(|| process.since(None))
    })
    .await;

    let lines = process.since(None);
    assert!(lines.iter().any(|(_, line)| line.contains("of 6")), "{urls:?}: {lines:?}");
}

#[tokio::test]
async fn service_monitor_runs_on_gossip_and_libp2p() {
    for scheme in ["gossip", "libp2p"] {
        let all @ [seed, ..] = [(); 3].map(|()| free_address().expect("a free port"));
        let urls = all.map(|address| format!("{scheme}://{address}?seeds={seed}&accept_loss=yes"));
        service_monitor_finishes(&urls).await;
    }
}

async fn service_monitor_runs_on_a_store(store: Store) {
    let server = store.start().await;
    service_monitor_finishes(&[store.url(&server.endpoints(), "monitors", "")]).await;
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    frozen_writer_is_fenced_and_dropped_when_it_resumes,
}

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    service_monitor_runs_on_a_store,
}
