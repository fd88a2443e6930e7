//! A job that runs once per due time, on one of the members.
//!
//! ```text
//! cargo run -p pogo-examples --features schedule --example scheduled_job -- 'gossip://127.0.0.1:7946?name=a&data=target/report-a'
//! cargo run -p pogo-examples --features schedule --example scheduled_job -- 'gossip://127.0.0.1:7947?name=b&data=target/report-b&seeds=127.0.0.1:7946'
//! ```
#![expect(clippy::print_stdout, reason = "an example shows what happens")]

mod report;

use std::time::UNIX_EPOCH;

use pogo::prelude::*;

use self::report::Report;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let url = std::env::args().nth(1).ok_or("give a backend URL, such as memory://jobs")?;
    pogo::prepare(&url).await?;

    let (outbox, mut sent) = tokio::sync::mpsc::unbounded_channel();
    let member = Supervisor::builder("jobs")
        .backend(url)
        .kind(Report { outbox })
        .declare("jobs", [ChildSpec::new::<Report>("sales", &())?])
        .start()
        .await?;

    tokio::spawn(async move {
        while let Some(due) = sent.recv().await {
            let unix_time = due.duration_since(UNIX_EPOCH).unwrap_or_default();
            println!("sent the report for Unix time {unix_time:?}");
        }
    });

    member.run_until_shutdown().await?;
    Ok(())
}
