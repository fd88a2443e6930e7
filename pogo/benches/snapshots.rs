//! Measures the time of a save, and the longest write during it.
//!
//! ```text
//! cargo bench -p pogo --features full --bench snapshots -- [BACKEND_URL...]
//! ```
//!
//! Three members with 100,000 idle entities run in this process. Add `quorum=2` to a gossip or libp2p URL.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod cluster;

use std::time::{Duration, Instant};

use pogo::Supervisor;
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::MissedTickBehavior};

use self::cluster::{Outcome, backend_urls, member_urls};

const ENTITIES: usize = 100_000;
const CREATORS: usize = 200;
const TRIALS: usize = 5;
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[pogo::entity(kind = "counter")]
impl Counter {
    const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

    fn increment(&mut self) {
        self.0 += 1;
    }
}

async fn create_entities(members: &[Supervisor]) -> Outcome {
    let mut tasks = JoinSet::new();
    for (first, member) in members.iter().cloned().cycle().take(CREATORS).enumerate() {
        tasks.spawn(async move {
            for name in (first..ENTITIES).step_by(CREATORS) {
                Counter::named(&member, name)?.increment().within(TIMEOUT).await?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Returns the time that it takes to stream a whole snapshot.
async fn save(member: Supervisor) -> Outcome<Duration> {
    let began = Instant::now();
    let mut snapshot = member.stream_snapshot().await?;
    while snapshot.next_chunk().await?.is_some() {}
    Ok(began.elapsed())
}

/// Writes through each member in turn until `is_done`, and returns the longest write.
async fn longest_write(members: &[Supervisor], is_done: impl Fn() -> bool) -> Outcome<Duration> {
    let mut interval = tokio::time::interval(WRITE_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut longest = Duration::ZERO;
    for (name, member) in members.iter().enumerate().cycle().take_while(|_| !is_done()) {
        interval.tick().await;
        let began = Instant::now();
        Counter::named(member, name)?.increment().within(TIMEOUT).await?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

async fn measure(url: &str) -> Outcome {
    let scheme = url.split(':').next().unwrap_or_default();
    let mut members = Vec::new();
    for (name, url) in ["a", "b", "c"].into_iter().zip(member_urls(scheme, url)?) {
        let builder = Supervisor::builder(format!("snapshots-{}", std::process::id())).backend(url);
        members.push(builder.name(name).kind(Counter::kind()).start().await?);
    }
    for member in &members {
        member.ready().await?;
    }
    println!("{scheme}: creating {ENTITIES} entities");
    create_entities(&members).await?;
    // The last entities become idle meanwhile.
    let created = Instant::now();
    longest_write(&members, || created.elapsed() > Counter::IDLE_TIMEOUT * 3).await?;

    for member in members.iter().cycle().take(TRIALS) {
        let saving = tokio::spawn(save(member.clone()));
        let longest = longest_write(&members, || saving.is_finished()).await?;
        println!("  save {:.2?}, longest write {longest:.0?}", saving.await??);
    }
    for member in members {
        member.shutdown().await;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome {
    for url in backend_urls() {
        measure(&url).await?;
    }
    Ok(())
}
