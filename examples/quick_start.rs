//! Three monitors, each of which runs on one member. Its argument is the backend URL.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use pogo::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init(); // shows what Pogo waits for, and why a child fails
    let url = std::env::args().nth(1).unwrap_or_else(|| "gossip://127.0.0.1:7946".into());
    pogo::prepare(&url).await?;
    let services = ["billing", "search", "login"];
    let supervisor = Supervisor::builder("shop")
        .backend(url)
        .tasks("monitor", services, |service: String, cx: ChildContext| async move {
            println!("monitoring {service} on {}", cx.member());
            cx.stopping().await; // do the work until asked to stop
            println!("released {service}");
            Ok(())
        })
        .exclusivity(Exclusivity::Available) // each side of a partition keeps monitoring
        .start()
        .await?;

    supervisor.run_until_shutdown().await?; // on SIGTERM or Ctrl-C, moves the children first
    Ok(())
}
