//! Compares an entity with a hand-written loop that stores each request before it replies.
//!
//! ```text
//! cargo bench -p pogo --features full --bench entities -- [BACKEND_URL...]
//! ```
//!
//! Three members run in this process, and the callers are spread over them. Each figure is the median of alternating
//! trials.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod cluster;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use pogo::{
    Callable, Child, ChildContext, Exit, Listing, Supervisor,
    entity::{Context, Entity, Handlers, Reply},
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use self::cluster::{Outcome, backend_urls, member_urls};

const TRIALS: usize = 5;
const TRIAL_TIME: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    count: u64,
    padding: String,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Counter {
    fn increment(&mut self, bytes: usize) -> u64 {
        if self.padding.is_empty() {
            self.padding = "x".repeat(bytes);
        }
        self.count += 1;
        self.count
    }

    async fn add(&mut self, bytes: usize, _: &mut Context<Self>) -> Reply<u64> {
        Ok(self.increment(bytes))
    }

    async fn count(&self, (): (), _: &Context<Self>) -> Reply<u64> {
        Ok(self.count)
    }
}

impl Entity for Counter {
    // As long as the other kind, because only short ids and keys are stored inline.
    const KIND: &str = "cell";
    // The URL decides, so that gossip can be measured without a quorum.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    // With the defaults, the limit on keys would determine the rate.
    const KEY_LIFETIME: Duration = Duration::from_millis(100);
    const MAX_KEYS: usize = 10_000;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).read("count", Self::count)
    }
}

struct HandWritten;

impl Child for HandWritten {
    const KIND: &'static str = "loop";
    type Args = ();
    type State = Counter;

    async fn run(&self, (): (), cx: ChildContext<Counter>) -> Exit {
        let mut counter = cx.inherited()?.unwrap_or_default();
        cx.stop_when_idle(Counter::IDLE_TIMEOUT);
        cx.ready();
        while let Some((bytes, reply)) = cx.next_request::<Self>().await {
            let count = counter.increment(bytes);
            cx.checkpoint(&counter).await?;
            reply.send(count);
        }
        Ok(())
    }
}

impl Callable for HandWritten {
    type Request = usize;
    type Reply = u64;
}

#[derive(Debug, Clone, Copy)]
enum Variant {
    HandWritten,
    Entity,
    Keyed,
    Read,
}

/// Sends one request after another until `end`, and returns their number. It sends at least one.
async fn send(
    member: Supervisor,
    variant: Variant,
    name: String,
    bytes: usize,
    end: Instant,
) -> Outcome<u32> {
    static KEYS: AtomicU64 = AtomicU64::new(0);
    let child = member.on_demand::<HandWritten>(&name, &())?;
    let entity = Counter::named(&member, &name)?;
    let mut requests = 0;
    while requests == 0 || Instant::now() < end {
        match variant {
            Variant::HandWritten => child.call(&bytes).within(TIMEOUT).await?,
            Variant::Entity => entity.write(Counter::add, bytes).within(TIMEOUT).await?,
            Variant::Read => entity.read(Counter::count, ()).within(TIMEOUT).await?,
            Variant::Keyed => {
                let key = KEYS.fetch_add(1, Ordering::Relaxed);
                entity.write(Counter::add, bytes).key(key).within(TIMEOUT).await?
            }
        };
        requests += 1;
    }
    Ok(requests)
}

#[derive(Debug, Clone, Copy)]
struct Workload {
    callers: usize,
    children: usize,
    bytes: usize,
}

impl Workload {
    /// Returns the requests a second of one trial.
    async fn rate(self, members: &[Supervisor], variant: Variant, time: Duration) -> Outcome<f64> {
        let Self { callers, children, bytes } = self;
        // A lone caller runs on each member in turn, so that the placement of the children does not matter.
        let turns = if callers == 1 { members.len() } else { 1 };
        let began = Instant::now();
        let mut total = 0;
        for turn in 0..turns {
            let mut tasks = JoinSet::new();
            let end = Instant::now() + time / u32::try_from(turns)?;
            for (caller, member) in members.iter().cycle().skip(turn).take(callers).enumerate() {
                let name = format!("{callers}-{bytes}-{}", caller % children);
                tasks.spawn(send(member.clone(), variant, name, bytes, end));
            }
            total += tasks.join_all().await.into_iter().sum::<Outcome<u32>>()?;
        }
        Ok(f64::from(total) / began.elapsed().as_secs_f64())
    }

    async fn compare(self, members: &[Supervisor]) -> Outcome {
        let mut rates = [Variant::HandWritten, Variant::Entity, Variant::Keyed, Variant::Read]
            .map(|it| (it, Vec::new()));
        for (variant, _) in rates.iter().take(2) {
            self.rate(members, *variant, Duration::ZERO).await?;
        }
        for _ in 0..TRIALS {
            for (variant, rates) in &mut rates {
                rates.push(self.rate(members, *variant, TRIAL_TIME).await?);
            }
        }
        let [hand_written, entity, keyed, reads] = rates.map(|(_, mut rates)| {
            rates.sort_by(f64::total_cmp);
            rates.get(TRIALS / 2).copied().unwrap_or_default()
        });
        println!(
            "  {self:?}: hand-written {hand_written:.0} writes a second, entity {entity:.0} ({:.2} times), with keys {keyed:.0} ({:.2} times), reads {reads:.0}",
            entity / hand_written,
            keyed / hand_written
        );
        Ok(())
    }
}

async fn measure(url: &str) -> Outcome {
    let scheme = url.split(':').next().unwrap_or_default();
    let mut members = Vec::new();
    for (name, url) in ["a", "b", "c"].into_iter().zip(member_urls(scheme, url)?) {
        let builder = Supervisor::builder(format!("entities-{}", std::process::id())).backend(url);
        let member = builder.name(name).kind(HandWritten).kind(Counter::kind(())).start().await?;
        member.ready().await?;
        members.push(member);
    }
    let last = members.last().ok_or("no member")?;
    if last.members().await?.len() != 3 {
        return Err("the three members did not form one cluster".into());
    }
    println!("{scheme}");
    for bytes in [100, 10_000] {
        for (callers, children) in [(1, 1), (64, 1), (1_000, 1_000)] {
            Workload { callers, children, bytes }.compare(&members).await?;
            let ids = last.which_children(Listing::Global).await?.into_iter().map(|it| it.id);
            for result in last.terminate_children(ids).await {
                result?;
            }
        }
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
