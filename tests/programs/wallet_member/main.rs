//! A member process that hosts wallets, and drains on SIGTERM. Its argument is the backend URL.

mod wallet;

use pogo::{Supervisor, entity::Entity};

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    let member =
        Supervisor::builder("bank").backend(url).kind(wallet::Wallet::kind(())).start().await?;
    let shutdown = member.shutdown_requested();
    member.ready().await?;
    println!("ready");
    shutdown.await?;
    member.leave().await;
    Ok(())
}
