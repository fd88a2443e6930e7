//! Measures the start and the drain of many workers on three members in this process.
//!
//! `cargo bench -p pogo --features postgres --bench workers -- URL [WORKERS]`

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{
    process,
    time::{Duration, Instant},
};

use pogo::{ChildError, prelude::*};
use tokio::sync::watch;

const WORKERS: Workers = Workers::named("worker");
const TRIALS: usize = 3;
const DRAIN_WITHIN: Duration = Duration::from_mins(10);

type Settings = fn(ChildSpec) -> ChildSpec;

const VARIANTS: [(&str, Settings); 3] = [
    ("available", |spec| spec.exclusivity(Exclusivity::Available)),
    ("default", |spec| spec),
    ("spread", |spec| spec.spread("all")),
];

async fn work(running: watch::Sender<u32>, cx: ChildContext) -> Exit {
    running.send_modify(|count| *count += 1);
    cx.stopping().await;
    running.send_modify(|count| *count -= 1);
    Ok(())
}

/// Returns the times until all workers run, after their declaration and after the drain of one member.
async fn trial(
    url: &str,
    scope: &str,
    workers: u32,
    settings: Settings,
) -> Result<[Duration; 2], ChildError> {
    let (running, mut count) = watch::channel(0);
    let (table, rows) = watch::channel(0);

    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        let rows = rows.clone();
        let load = move || std::future::ready(std::io::Result::Ok((0..*rows.borrow()).collect()));
        let job = Job::<u32>::for_rows(WORKERS, DRAIN_WITHIN, load).configure(settings);

        let running = running.clone();
        let builder = Supervisor::builder(scope).backend(url).name(name);
        members.push(builder.job(job, move |_, cx| work(running.clone(), cx)).start().await?);
    }
    let leaving = members.pop().ok_or("no member")?;
    WORKERS.poll_now(&leaving).await?;

    let began = Instant::now();
    table.send_replace(workers);
    WORKERS.poll_now(&leaving).await?;
    count.wait_for(|count| *count == workers).await?;
    let start = began.elapsed();

    let began = Instant::now();
    leaving.leave().within(DRAIN_WITHIN).await;
    count.wait_for(|count| *count == workers).await?;
    let drain = began.elapsed();

    for member in members {
        member.shutdown().await;
    }
    Ok([start, drain])
}

#[tokio::main]
async fn main() -> Exit {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let url = arguments.next().unwrap_or_else(|| "memory://bench".to_owned());
    let workers = arguments.next().map_or(Ok(10_000), |count| count.parse())?;
    pogo::prepare(&url).await?;

    for number in 0..TRIALS {
        for (name, settings) in VARIANTS {
            let scope = format!("bench-{}-{name}-{number}", process::id());
            let [start, drain] = trial(&url, &scope, workers, settings).await?;
            println!("{name:9} start {start:.2?}, drain {drain:.2?}");
        }
    }
    Ok(())
}
