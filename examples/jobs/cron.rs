//! A function on a schedule. Its argument is the backend URL.
#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use pogo::{
    prelude::*,
    schedule::{Run, Schedule},
};

async fn send_digest(run: Run) -> std::io::Result<()> {
    println!("sending the digest for {:?}", run.due());
    Ok(())
}

#[tokio::main]
async fn main() -> Exit {
    tracing_subscriber::fmt().init();
    let url = std::env::args().nth(1).ok_or("give a backend URL, such as memory://shop")?;
    pogo::prepare(&url).await?;
    // Every night at 03:00 UTC would be "0 3 * * *".
    let schedule = Schedule::new("@every 2s")?.attempts(3).jitter(Duration::from_secs(1));
    let builder = Supervisor::builder("shop").cron("digest", schedule, send_digest);
    builder.backend(url).start().await?.run_until_shutdown().await?;
    Ok(())
}
