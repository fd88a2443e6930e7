//! The example of the README: one child that runs on one of the members. Its argument is the backend URL.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use pogo::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init(); // shows what Pogo waits for, and why a child fails
    let url = std::env::args().nth(1).unwrap_or_else(|| "gossip://127.0.0.1:7946".into());
    let orders = ChildSpec::of_kind("orders".parse()?, "consumer".parse()?, Args::new("orders")?);
    let supervisor = Supervisor::builder("shop")
        .backend(url)
        .kind_fn("consumer", |queue: String, cx: ChildContext| async move {
            println!("consuming {queue} on {}", cx.member());
            cx.stopping().await; // do the work until asked to stop
            Ok(())
        })
        .declare("consumers", [orders]) // every member declares it, and one of them runs it
        .start()
        .await?;

    supervisor.shutdown_requested().await?; // SIGTERM, Ctrl-C or an operator's drain
    supervisor.drain_and_shutdown(supervisor.drain_timeout()).await; // moves the child first
    Ok(())
}
