//! A counter that runs on one member and is incremented by all of them. Run these in two terminals:
//!
//! ```text
//! cargo run -p pogo-examples --example counter -- one
//! cargo run -p pogo-examples --example counter -- two
//! ```

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::{pin::pin, time::Duration};

use pogo::prelude::*;
use tokio::time;

struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut count = cx.inherited()?.unwrap_or(0);
        cx.ready();
        // The loop ends once the child has been asked to stop and has finished its mailbox.
        while let Some((add, reply)) = cx.next_request::<Self>().await {
            count += add;
            reply.send(count);
        }
        Ok(cx.hand_over(&count)?)
    }
}

impl Callable for Counter {
    type Request = u64;
    type Reply = u64;
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).unwrap_or_else(|| "one".to_owned());
    // Both addresses are seeds, so either member can start or restart first.
    let port = if name == "one" { 7946 } else { 7947 };
    let backend = format!("gossip://127.0.0.1:{port}?seeds=127.0.0.1:7946,127.0.0.1:7947");
    let spec = ChildSpec::new::<Counter>("visits", &())?;
    let visits = spec.id.clone();
    let member = Supervisor::builder("counters").backend(backend).name(name).kind(Counter);
    let member = member.declare("counters", [spec]).start().await?;
    member.wait_running(&visits, Duration::from_secs(30)).await?;

    let mut shutdown = pin!(member.shutdown_requested());
    let mut tick = time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            _ = tick.tick() => match member.call::<Counter>(&visits, &1).await {
                Ok(count) => println!("{count} visits"),
                Err(error) => println!("{error}"),
            },
            requested = &mut shutdown => break requested?,
        }
    }
    member.drain_and_shutdown(member.drain_timeout()).await;
    Ok(())
}
