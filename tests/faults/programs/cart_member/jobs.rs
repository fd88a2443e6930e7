//! One job of each kind that must never run twice. They log their progress to `jobs.log`, which all members share.

use std::{error::Error, fs::File, io::Write, time::Duration};

use pogo::{Builder, prelude::*, schedule::Schedule};
use tokio::time::{MissedTickBehavior, interval};

use crate::control::now;

const TICK: Duration = Duration::from_millis(25);
const WORKERS: [&str; 6] = ["w0", "w1", "w2", "w3", "w4", "w5"];

pub(crate) fn add(builder: Builder, member: &str) -> Result<Builder, Box<dyn Error>> {
    // A further attempt continues a run that a failure has interrupted.
    let schedule = Schedule::new("@every 1s")?.attempts(100).backoff(TICK);
    let [relay, digest, feed] = [(); 3].map(|()| member.to_owned());

    Ok(builder
        .singleton("relay", move |_cx: ChildContext| work("relay".to_owned(), relay.clone()))
        .cron("digest", schedule, move |_run| work("digest".to_owned(), digest.clone()))
        .tasks("feed", WORKERS, move |name: String, cx: ChildContext| {
            let working = work(name, feed.clone());
            async move {
                tokio::select! {
                    exit = working => exit,
                    _stop = cx.stopping() => Ok(()),
                }
            }
        }))
}

/// Appends a line for each tick: the job, the member, the start of this run and the current time, both in microseconds.
async fn work(job: String, member: String) -> Exit {
    let mut log = File::options().create(true).append(true).open("jobs.log")?;
    let started = now().as_micros();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        log.write_all(format!("{job} {member} {started} {}\n", now().as_micros()).as_bytes())?;
    }
}
