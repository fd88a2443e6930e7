//! A member with active entities, whose heap `scripts/counts.sh` measures.
//!
//! `counted_entities COUNT` writes once to each of that many entities. It exits while they are all active.

use std::{error::Error, time::Duration};

use pogo_runtime::{MemoryOnly, Supervisor};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    value: u64,
}

#[pogo::entity(kind = "counter")]
impl Counter {
    const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

    fn add(&mut self, amount: u64) -> u64 {
        self.value += amount;
        self.value
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let count: usize = std::env::args().nth(1).ok_or("how many entities?")?.parse()?;
    let builder = Supervisor::<MemoryOnly>::builder("counted").backend("memory://counted");
    let member = builder.kind(Counter::kind()).start().await?;
    for name in 0..count {
        Counter::named(&member, name)?.add(1).within(Duration::from_secs(600)).await?;
    }
    // Stopping the entities would add to the peak.
    std::process::exit(0)
}
