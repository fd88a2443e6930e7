//! One function that runs once in the cluster. Its argument is the backend URL.
#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use pogo::prelude::*;
use tokio::time::{Duration, sleep};

async fn relay(table: &str) -> std::io::Result<()> {
    loop {
        println!("relaying {table}");
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::main]
async fn main() -> Exit {
    tracing_subscriber::fmt().init();
    let url = std::env::args().nth(1).ok_or("give a backend URL, such as memory://shop")?;
    pogo::prepare(&url).await?;
    let builder = Supervisor::builder("shop").singleton("relay", |_: ChildContext| relay("outbox"));
    builder.backend(url).start().await?.run_until_shutdown().await?;
    Ok(())
}
