//! The program of the guide's exercise: wallets that pay each other. Its argument is the backend URL.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use pogo::{entity::Context, prelude::*};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

const USAGE: &str = "commands: deposit NAME AMOUNT, transfer FROM TO AMOUNT, balance NAME";

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    balance: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Refusal {
    Overdrawn,
    InvalidName,
}

#[pogo::entity(kind = "wallet")]
impl Wallet {
    fn balance(&self) -> u64 {
        self.balance
    }

    fn deposit(&mut self, amount: u32) -> u64 {
        self.balance += u64::from(amount);
        self.balance
    }

    fn transfer(&mut self, to: &str, amount: u32, cx: &mut Context<Self>) -> Result<u64, Refusal> {
        let receiver = Self::named(cx.supervisor(), to).or(Err(Refusal::InvalidName))?;
        self.balance = self.balance.checked_sub(amount.into()).ok_or(Refusal::Overdrawn)?;
        cx.send(receiver.deposit(amount)); // stored with the new balance, and delivered afterwards
        Ok(self.balance)
    }
}

async fn execute(member: &Supervisor, line: &str) -> Result<String, Failure> {
    let words: Vec<_> = line.split_whitespace().collect();
    let [command, name, ref rest @ ..] = words[..] else { return Err(USAGE.into()) };
    let wallet = Wallet::named(member, name)?;
    let balance = match (command, rest) {
        ("deposit", [amount]) => wallet.deposit(amount.parse()?).await?,
        ("transfer", [to, amount]) => wallet.transfer(to, amount.parse()?).await?,
        ("balance", []) => {
            let balance = wallet.balance().await?;
            let holder = member.lookup(wallet.id()).await?.and_then(|child| child.member);
            let holder = holder.map_or_else(|| "?".to_owned(), |name| name.to_string());
            return Ok(format!("{name} has {balance}, on member {holder}"));
        }
        _ => return Err(USAGE.into()),
    };
    Ok(format!("{name} has {balance}"))
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    pogo::prepare(&url).await?;
    let member = Supervisor::builder("bank").backend(url).kind(Wallet::kind()).start().await?;
    println!("{USAGE}");
    for line in std::io::stdin().lines() {
        println!("{}", execute(&member, &line?).await.unwrap_or_else(|error| error.to_string()));
    }
    member.leave().await; // after Ctrl-D, moves the wallets to the other members
    Ok(())
}
