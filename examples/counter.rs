//! A counter that runs on one member and is incremented by all of them. Run these in two terminals:
//!
//! ```text
//! cargo run -p pogo-examples --example counter -- 'gossip://127.0.0.1:7946?name=a&data=target/counter-gossip-a'
//! cargo run -p pogo-examples --example counter -- 'gossip://127.0.0.1:7947?name=b&data=target/counter-gossip-b&seeds=127.0.0.1:7946'
//! ```
//!
//! `examples/README.md` has the URLs for the other backends, and explains the second argument.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::{env, pin::pin, time::Duration};

use pogo::prelude::*;
use tokio::time;

struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut count = cx.inherited()?.unwrap_or(0);
        println!("counting on {} from {count}", cx.member());
        cx.ready();

        // The loop ends once the child has been asked to stop and has finished its mailbox.
        while let Some((add, reply)) = cx.next_request::<Self>().await {
            count += add;
            cx.checkpoint(&count).await?; // Store first, so that the reply survives a crash.
            reply.send(count);
        }
        Ok(())
    }
}

impl Callable for Counter {
    type Request = u64;
    type Reply = u64;
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str = "usage: counter BACKEND_URL [singleton|quorum|strict]";
    tracing_subscriber::fmt().init();

    let url = env::args().nth(1).ok_or(USAGE)?;
    let mode = match env::args().nth(2).as_deref() {
        None => Exclusivity::Available,
        Some("quorum") => Exclusivity::Quorum { size: 2.try_into()? }, // of three members
        Some("strict") => Exclusivity::Strict,
        Some("singleton") => Exclusivity::Singleton,
        Some(_) => return Err(USAGE.into()),
    };

    pogo::prepare(&url).await?;
    let spec = ChildSpec::new::<Counter>("visits", &())?;
    let id = spec.id.clone();
    let builder = Supervisor::builder("counters").backend(url).exclusivity(mode).kind(Counter);
    let member = builder.declare("counters", [spec]).start().await?;
    println!("joined as {}", member.me().await?.id.name);

    let visits = member.child_ref::<Counter>(id);
    let mut shutdown = pin!(member.shutdown_requested());
    loop {
        tokio::select! {
            biased;
            requested = &mut shutdown => break requested?,
            () = time::sleep(Duration::from_secs(1)) => match visits.call(&1).await {
                Ok(count) => println!("{count} visits"),
                Err(error) => println!("{error}"),
            },
        }
    }

    member.leave().await;
    Ok(())
}
