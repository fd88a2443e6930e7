//! The workloads of `scripts/cost_bench.py`, which measures them from outside.
//!
//! ```text
//! costs URL WORKLOAD COUNT POGO
//! ```
//!
//! Three members run in this process. The program uses only the API of 0.8.0, so that the script can compare both builds.

#![expect(clippy::print_stdout, reason = "the script reads the phases from standard output")]

#[expect(dead_code, reason = "this program has its own arguments")]
mod cluster;

use std::{
    collections::BTreeMap,
    fmt,
    future::ready,
    io,
    process::{Command, Stdio},
    time::Duration,
};

use pogo::{
    Builder,
    entity::Scan,
    prelude::*,
    schedule::{Run, Schedule},
    snapshot::RestoreOptions,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use self::cluster::{Outcome, member_urls};

const TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which the work of the previous phase may continue.
const SETTLE: Duration = Duration::from_secs(4);
const IDLE_SECONDS: u32 = 15;
const CHANGES: u32 = 10;
const CREATORS: usize = 200;

/// The version of each row, or of each running worker.
type Versions = BTreeMap<u32, u32>;

#[derive(Serialize, Deserialize)]
struct Row {
    key: u32,
    version: u32,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[pogo::entity(kind = "counter")]
impl Counter {
    const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

    fn increment(&mut self) {
        self.0 += 1;
    }
}

/// Tells the script where a phase of `operations` begins and ends, and waits while it reads its meters.
async fn measure(name: &str, operations: u32, phase: impl Future<Output = Outcome>) -> Outcome {
    sleep(SETTLE).await;
    println!("{name} {operations}");
    io::stdin().read_line(&mut String::new())?;

    phase.await?;

    println!("end");
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}

async fn start(
    url: &str,
    scope: &str,
    register: impl Fn(Builder) -> Builder,
) -> Outcome<Vec<Supervisor>> {
    let scheme = url.split(':').next().unwrap_or_default();
    let mut members = Vec::new();
    for (name, url) in ["a", "b", "c"].into_iter().zip(member_urls(scheme, url)?) {
        members.push(register(Supervisor::builder(scope).backend(url).name(name)).start().await?);
    }

    for member in &members {
        member.ready().await?;
    }
    Ok(members)
}

/// Three members with one worker for each row of a table.
struct Workers {
    members: Vec<Supervisor>,
    table: watch::Sender<Versions>,
    running: watch::Receiver<Versions>,
}

impl Workers {
    async fn start(url: &str, count: u32, settings: fn(ChildSpec) -> ChildSpec) -> Outcome<Self> {
        let (table, rows) = watch::channel(Versions::new());
        let (started, running) = watch::channel(Versions::new());

        let load = move || {
            let rows = rows.borrow().iter().map(|(&key, &version)| Row { key, version }).collect();
            ready(io::Result::Ok(rows))
        };
        let work = move |Row { key, version }, cx: ChildContext| {
            let started = started.clone();
            async move {
                started.send_modify(|running| _ = running.insert(key, version));
                cx.stopping().await;
                started.send_modify(|running| _ = running.remove(&key));
            }
        };
        let register = |builder: Builder| {
            let builder = builder.tasks_from("worker", POLL_INTERVAL, load.clone(), work.clone());
            builder.configure("worker", settings)
        };

        let mut workers = Self { members: start(url, "workers", register).await?, table, running };
        workers.change(|table| table.extend((0..count).map(|key| (key, 0)))).await?;
        Ok(workers)
    }

    /// Changes the table, and waits until the workers follow it.
    async fn change(&mut self, change: impl FnOnce(&mut Versions)) -> Outcome {
        self.table.send_modify(change);
        let table = self.table.borrow().clone();
        self.running.wait_for(|running| *running == table).await?;
        Ok(())
    }

    async fn measure_changes(&mut self, name: &str, change: fn(&mut Versions, u32)) -> Outcome {
        measure(name, CHANGES, async {
            for number in 0..CHANGES {
                self.change(|table| change(table, number)).await?;
            }
            Ok(())
        })
        .await
    }
}

async fn rows(url: &str, count: u32) -> Outcome {
    let mut workers = Workers::start(url, count, |spec| spec).await?;

    workers.measure_changes("changed_row", |table, key| _ = table.insert(key, 1)).await?;
    workers.measure_changes("added_row", |table, key| _ = table.insert(!key, 0)).await?;
    workers.measure_changes("removed_row", |table, key| _ = table.remove(&key)).await
}

async fn drain(url: &str, count: u32, settings: fn(ChildSpec) -> ChildSpec) -> Outcome {
    let mut workers = Workers::start(url, count, settings).await?;
    let leaving = workers.members.pop().ok_or("no member")?;

    measure("drain", 1, async {
        leaving.leave().within(TIMEOUT).await;
        workers.change(|_| {}).await
    })
    .await
}

async fn idle(url: &str, jobs: u32) -> Outcome {
    let schedule = Schedule::new("0 3 1 1 *")?;
    let add_job = |builder: Builder, number| {
        builder.cron(&format!("job-{number}"), schedule.clone(), |_: Run| ready(()))
    };
    let _members = start(url, "idle", |builder| (0..jobs).fold(builder, add_job)).await?;

    sleep(SETTLE * 2).await;
    measure("idle", IDLE_SECONDS, async {
        sleep(Duration::from_secs(IDLE_SECONDS.into())).await;
        Ok(())
    })
    .await
}

async fn create_entities(members: &[Supervisor], count: u32) -> Outcome {
    let mut tasks = JoinSet::new();
    for (first, member) in (0..).zip(members.iter().cloned().cycle().take(CREATORS)) {
        tasks.spawn(async move {
            for name in (first..count).step_by(CREATORS) {
                Counter::named(&member, name)?.increment().within(TIMEOUT).await?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect()
}

async fn entities(url: &str, count: u32, pogo: &str) -> Outcome {
    let register = |builder: Builder| builder.kind(Counter::kind());
    let originals = start(url, "original", register).await?;
    create_entities(&originals, count).await?;
    sleep(SETTLE).await;

    let snapshot = originals.first().ok_or("no member")?.save_snapshot().await?;
    for member in originals {
        member.shutdown().await;
    }

    let members = start(url, "restored", register).await?;
    let member = members.first().ok_or("no member")?;
    measure("restore", count, async {
        member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| {}).await?;
        Ok(())
    })
    .await?;

    measure("scan", count, async {
        let mut scan = Scan::<Counter>::new(member);
        let mut total = 0;
        while let Some(entity) = scan.next().await {
            total += entity?.1.0;
        }
        if total == u64::from(count) { Ok(()) } else { Err(format!("total {total}").into()) }
    })
    .await?;

    let server = pogo::http::serve(member, "127.0.0.1:0").await?;
    let address = server.address().ok_or("no address")?.to_string();
    measure("export", count, async {
        let mut command = Command::new(pogo);
        let status = command
            .args(["export", "counter", "--http", &address])
            .stdout(Stdio::null())
            .status()?;
        if status.success() { Ok(()) } else { Err(format!("export: {status}").into()) }
    })
    .await
}

#[tokio::main]
async fn main() -> Outcome {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [url, workload, count, pogo] = arguments.as_slice() else {
        println!("run this benchmark through scripts/cost_bench.py");
        return Ok(());
    };
    let count = count.parse()?;

    match workload.as_str() {
        "rows" => rows(url, count).await,
        "drain" => drain(url, count, |spec| spec).await,
        "spread" => drain(url, count, |spec| spec.spread("all")).await,
        "idle" => idle(url, count).await,
        "entities" => Box::pin(entities(url, count, pogo)).await,
        other => Err(format!("unknown workload {other:?}").into()),
    }
}
