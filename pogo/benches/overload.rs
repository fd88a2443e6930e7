//! Sends one entity 1.5, 3 and 10 times the writes that it can serve.
//!
//! ```text
//! cargo bench -p pogo --features full --bench overload -- [BACKEND_URL...]
//! ```
//!
//! Three members run in this process, and the writes are spread over them at a steady rate. The benchmark fails if the
//! entity acknowledges less than 0.8 of its capacity, or if 1 % of the outcomes are unknown.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod cluster;

use std::time::Duration;

use pogo::{
    Supervisor,
    entity::{Context, Entity, EntityError, Handlers, Reply},
};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use self::cluster::{Outcome, backend_urls, member_urls};

/// The duration of one handler, as for a request to another service.
const WORK: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);
const TRIAL_TIME: Duration = Duration::from_secs(30);
/// The throughput is measured from here to the end of a trial. Until then, the queue can hide the overload.
const WARM_UP: Duration = Duration::from_secs(15);
/// The size of the burst that measures the capacity.
const BURST: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl Counter {
    async fn add(&mut self, (): (), _: &mut Context<Self>) -> Reply<u64> {
        sleep(WORK).await;
        self.0 += 1;
        Ok(self.0)
    }
}

impl Entity for Counter {
    const KIND: &str = "counter";
    // The URL decides, so that gossip can be measured without a quorum.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
    }
}

/// The result of a write, and when it ended.
type Write = (Result<u64, EntityError>, Instant);

/// Sends `count` writes, one per `period`, and waits for all of them.
async fn send(members: &[Supervisor], count: u32, period: Duration) -> Outcome<Vec<Write>> {
    let mut ticks = interval(period);
    let mut writes = JoinSet::new();
    for (_, member) in (0..count).zip(members.iter().cycle()) {
        ticks.tick().await;
        let counter = Counter::named(member, "hot")?;
        writes.spawn(async move {
            (counter.write(Counter::add, ()).within(TIMEOUT).await, Instant::now())
        });
    }
    Ok(writes.join_all().await)
}

/// Returns the time that the entity takes for each write of a burst.
async fn pace(members: &[Supervisor]) -> Outcome<Duration> {
    // The first write starts the entity.
    send(members, 1, WORK).await?;
    let began = Instant::now();
    for (result, _) in send(members, BURST, WORK / 10).await? {
        result?;
    }
    Ok(began.elapsed() / BURST)
}

/// Prints the results of one trial, and returns whether they meet the targets.
async fn trial(members: &[Supervisor], pace: Duration, load: f64) -> Outcome<bool> {
    let period = pace.div_f64(load);
    let sent = u32::try_from(TRIAL_TIME.as_nanos() / period.as_nanos())?;
    let began = Instant::now();
    let writes = send(members, sent, period).await?;
    let count = |matches: &dyn Fn(&Write) -> bool| {
        u32::try_from(writes.iter().filter(|it| matches(it)).count())
    };
    let measured = began + WARM_UP..began + TRIAL_TIME;
    let acknowledged = count(&|(result, ended)| result.is_ok() && measured.contains(ended))?;
    let refused = count(&|(result, _)| matches!(result, Err(EntityError::NotApplied { .. })))?;
    let unknown = count(&|(result, _)| matches!(result, Err(EntityError::Unknown { .. })))?;
    let share = (pace * acknowledged).div_duration_f64(measured.end - measured.start);
    println!(
        "  {load} times the capacity: acknowledged {share:.2} of it; of {sent} writes, {refused} were refused and {unknown} are unknown"
    );
    Ok(share >= 0.8 && unknown * 100 < sent)
}

async fn measure(url: &str) -> Outcome<bool> {
    let scheme = url.split(':').next().unwrap_or_default();
    let mut members = Vec::new();
    for (name, url) in ["a", "b", "c"].into_iter().zip(member_urls(scheme, url)?) {
        let builder = Supervisor::builder(format!("overload-{}", std::process::id())).backend(url);
        let member = builder.name(name).kind(Counter::kind(())).start().await?;
        member.ready().await?;
        members.push(member);
    }
    if members.last().ok_or("no member")?.members().await?.len() != 3 {
        return Err("the three members did not form one cluster".into());
    }
    let pace = pace(&members).await?;
    println!("{scheme}: the capacity is {:.1} writes a second", pace.as_secs_f64().recip());
    let mut meets_targets = true;
    for load in [1.5, 3.0, 10.0] {
        meets_targets &= trial(&members, pace, load).await?;
    }
    for member in members {
        member.shutdown().await;
    }
    Ok(meets_targets)
}

#[tokio::main]
async fn main() -> Outcome {
    let mut meets_targets = true;
    for url in backend_urls() {
        meets_targets &= measure(&url).await?;
    }
    if meets_targets { Ok(()) } else { Err("a trial missed its targets".into()) }
}
