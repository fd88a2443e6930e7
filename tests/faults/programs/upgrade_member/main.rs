//! A member process with tasks and wallets.
//!
//! Usage: `upgrade_member URL [--sharded]`
//!
//! The stage `upgrade` also builds this program against the last release, so it may use only that release's API.

#[cfg(target_os = "linux")]
#[path = "../control.rs"]
mod control;
#[cfg(target_os = "linux")]
mod requests;
#[cfg(target_os = "linux")]
#[path = "../serve.rs"]
mod serve;
#[cfg(target_os = "linux")]
mod wallet;

/// Counts its starts in a checkpoint, and appends each count to a file in the directory that all members share.
/// It holds a lock on that file while it runs.
#[cfg(target_os = "linux")]
async fn count_starts(name: String, cx: pogo::ChildContext<u64>) -> pogo::Exit {
    use std::{fs::File, io::Write};

    let mut file = File::options().create(true).append(true).open(format!("{name}.starts"))?;
    if file.try_lock().is_err() {
        File::create(format!("{name}.duplicate"))?;
    }

    let starts = cx.inherited()?.unwrap_or(0) + 1;
    cx.checkpoint(&starts).await?;
    file.write_all(format!("{starts}\n").as_bytes())?;
    cx.stopping().await;
    Ok(())
}

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use pogo::Supervisor;

    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "pogo=info".to_owned());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let builder = Supervisor::builder("bank").backend(url);
        let builder = builder.tasks("task", requests::TASKS, count_starts);

        if std::env::args().any(|argument| argument == "--sharded") {
            let member = builder.kind(wallet::row::Wallet::kind()).start().await?;
            return serve::serve(member, wallet::row::execute).await;
        }

        let member = builder.kind(wallet::child::Wallet::kind()).start().await?;
        serve::serve(member, wallet::child::execute).await
    });
    // A read from stdin cannot be cancelled.
    runtime.shutdown_background();
    result
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
