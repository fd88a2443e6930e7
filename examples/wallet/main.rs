//! Wallets as entities. Each member reads commands from its standard input, and can reach every wallet.
//!
//! ```text
//! cargo run -p pogo-examples --example wallet -- 'gossip://127.0.0.1:7946?name=a&data=target/wallet-a&quorum=2'
//! cargo run -p pogo-examples --example wallet -- 'gossip://127.0.0.1:7947?name=b&data=target/wallet-b&quorum=2&seeds=127.0.0.1:7946'
//! cargo run -p pogo-examples --example wallet -- 'gossip://127.0.0.1:7948?name=c&data=target/wallet-c&quorum=2&seeds=127.0.0.1:7946'
//! ```
//!
//! Run each in its own terminal; a request needs two running members. A wallet refuses a transfer that would take it above
//! 1,000,000 cents. To see a refund, enter `deposit ada 100`, `deposit bob 1000000`, `transfer ada bob 30` and `balance ada`.
//!
//! Without `quorum=2`, both sides of a network partition could spend the same money, so the member refuses to start.

mod wallet;

use std::{
    env,
    error::Error,
    io::{self, Write},
    thread,
};

use pogo::Supervisor;
use tokio::sync::mpsc;

use self::wallet::Wallet;

const USAGE: &str =
    "commands: deposit NAME CENTS, withdraw NAME CENTS, transfer FROM TO CENTS, balance NAME";

/// Runs one command. A write is applied once, even if the wallet's member crashes meanwhile.
async fn execute(member: &Supervisor, line: &str) -> Result<String, Box<dyn Error>> {
    let wallet = |name| Wallet::named(member, name);
    let words: Vec<&str> = line.split_whitespace().collect();

    let reply = match words[..] {
        ["deposit", name, cents] => {
            let balance = wallet(name)?.deposit(cents.parse()?).await?;
            format!("{name} has {balance}")
        }
        ["withdraw", name, cents] => {
            wallet(name)?.withdraw(cents.parse()?).await?;
            format!("{name} has paid {cents}")
        }
        ["transfer", from, to, cents] => {
            wallet(from)?.transfer(to, cents.parse()?).await?;
            format!("{from} has sent {cents}, and gets it back if {to} refuses it")
        }
        ["balance", name] => {
            let balance = wallet(name)?.balance().await?;
            format!("{name} has {balance}")
        }
        _ => USAGE.to_owned(),
    };
    Ok(reply)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let url = env::args().nth(1).ok_or("give a backend URL, such as memory://bank")?;
    pogo::prepare(&url).await?;
    let member = Supervisor::builder("bank").backend(url).kind(Wallet::kind()).start().await?;

    // Reading the standard input blocks, so it gets its own thread.
    let (sender, mut lines) = mpsc::unbounded_channel();
    thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });

    let shutdown = member.shutdown_requested();
    writeln!(io::stdout(), "{USAGE}")?;

    let serve = async {
        while let Some(line) = lines.recv().await {
            let reply =
                execute(&member, &line).await.unwrap_or_else(|error| format!("error: {error}"));
            writeln!(io::stdout(), "{reply}")?;
        }
        io::Result::Ok(())
    };
    tokio::select! {
        served = serve => served?,
        requested = shutdown => requested?,
    }

    member.leave().await;
    Ok(())
}
