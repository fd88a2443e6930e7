//! Measures the first call to an on-demand child, and the rate of checkpoints.
//!
//! ```text
//! cargo bench -p pogo --features full --bench on_demand -- [BACKEND_URL...]
//! ```
//!
//! Three members run in this process. The default backends are `memory://` and gossip on loopback.
//! Gossip and libp2p use free loopback ports.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod cluster;

use std::time::{Duration, Instant};

use pogo::{Callable, Child, ChildContext, ChildId, ChildSpec, Exit, Listing, Status, Supervisor};
use tokio::{task::JoinSet, time::timeout};

use self::cluster::{Outcome, backend_urls, member_urls};

/// Number of children per latency measurement.
const SAMPLES: usize = 300;
/// Duration of each checkpoint measurement.
const KEEP_TIME: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A child whose argument is the size of its state in bytes. It writes checkpoints for the requested
/// time, and replies with their number.
struct Entity;

impl Child for Entity {
    const KIND: &'static str = "entity";
    type Args = usize;
    type State = String;

    async fn run(&self, args: usize, cx: ChildContext<String>) -> Exit {
        let state = cx.inherited()?.unwrap_or_else(|| "x".repeat(args));
        cx.stop_when_idle(Duration::from_millis(5));
        cx.ready();
        while let Some((time, reply)) = cx.next_request::<Self>().await {
            let began = Instant::now();
            let mut checkpoints = 0;
            while began.elapsed() < time {
                cx.checkpoint(&state).await?;
                checkpoints += 1;
            }
            reply.send(checkpoints);
        }
        Ok(cx.hand_over(&state)?)
    }
}

impl Callable for Entity {
    type Request = Duration;
    type Reply = u32;
}

#[tokio::main]
async fn main() -> Outcome {
    for url in backend_urls() {
        measure(&url).await?;
    }
    Ok(())
}

async fn join(name: &str, url: &str) -> Outcome<Supervisor> {
    let scope = format!("on-demand-{}", std::process::id());
    let member = Supervisor::builder(scope).backend(url).name(name).kind(Entity).start().await?;
    member.ready().await?;
    Ok(member)
}

async fn measure(url: &str) -> Outcome {
    let scheme = url.split(':').next().unwrap_or_default();
    let [a, b, c] = member_urls(scheme, url)?;
    let first = join("a", &a).await?;
    let others = [join("b", &b).await?, join("c", &c).await?];
    if first.members().await?.len() != 3 {
        return Err("the three members did not form one cluster".into());
    }
    println!("{scheme}");
    first_calls(&first, &others).await?;
    for (children, size) in [(1, 100), (50, 100), (1, 100_000)] {
        checkpoints(&first, children, size).await?;
    }
    let ids = first.which_children(Listing::Global).await?.into_iter().map(|it| it.id);
    for result in first.terminate_children(ids).await {
        result?;
    }
    for member in others.into_iter().chain([first]) {
        member.shutdown().await;
    }
    Ok(())
}

/// Waits until all members list a child as idle, so that its writes do not overlap the next sample.
async fn idle(members: [&Supervisor; 3], id: &ChildId) -> Outcome {
    for member in members {
        let mut child = member.watch(id).await?;
        while timeout(TIMEOUT, child.changed()).await?
            && child.latest().is_none_or(|it| it.status != Status::Idle)
        {}
    }
    Ok(())
}

/// Alternates between the three ways to reach a stopped child, so that noise affects them equally.
async fn first_calls(member: &Supervisor, [b, c]: &[Supervisor; 2]) -> Outcome {
    let mut explicit = Vec::new();
    let mut woken = Vec::new();
    let mut created = Vec::new();
    for number in 0..SAMPLES {
        let spec = ChildSpec::new::<Entity>(number, &100)?;
        let existing = member.on_demand_with::<Entity>(spec.clone())?;
        let began = Instant::now();
        member.start_child(spec).await?;
        member.child_ref::<Entity>(existing.id().clone()).call(&Duration::ZERO).await?;
        explicit.push(began.elapsed());
        idle([member, b, c], existing.id()).await?;

        let new = member.on_demand::<Entity>(SAMPLES + number, &100)?;
        for (child, latencies) in [(existing, &mut woken), (new, &mut created)] {
            let began = Instant::now();
            child.call(&Duration::ZERO).await?;
            latencies.push(began.elapsed());
            idle([member, b, c], child.id()).await?;
        }
    }
    let baseline = percentile(&mut explicit, 50);
    for (what, mut latencies) in [
        ("start and call", explicit),
        ("call to an idle child", woken),
        ("call to a new child", created),
    ] {
        let [median, p99] = [50, 99].map(|rank| percentile(&mut latencies, rank));
        println!(
            "  {what}: median {median:.2?} ({:.2} times), p99 {p99:.2?}",
            median.div_duration_f64(baseline)
        );
    }
    Ok(())
}

fn percentile(latencies: &mut [Duration], rank: usize) -> Duration {
    latencies.sort_unstable();
    latencies.get(latencies.len() * rank / 100).copied().unwrap_or_default()
}

async fn checkpoints(member: &Supervisor, children: u32, size: usize) -> Outcome {
    let mut callers = JoinSet::new();
    let began = Instant::now();
    for number in 0..children {
        let child =
            member.on_demand::<Entity>(format!("keep-{children}-{size}-{number}"), &size)?;
        callers.spawn(async move { child.call(&KEEP_TIME).within(TIMEOUT).await });
    }
    let total = callers.join_all().await.into_iter().sum::<Result<u32, _>>()?;
    let rate = f64::from(total) / began.elapsed().as_secs_f64();
    println!("  keep, {children} x {size} bytes: {rate:.0} a second");
    Ok(())
}
