//! Measures how much large and locked rows delay the writes of other entities. One agent runs all of them.

use std::time::{Duration, Instant};

use pogo::ChildError;
use tokio::{task::JoinSet, time::interval};

use super::{Trial, cluster::Cluster};
use crate::{kinds::tally::Tallies, lab::bench::report::ms};

const CLUSTER: &str = "neighbours";

/// Writes at a fixed rate. A caller that waited for each reply would make few calls during a stall, which hides it.
#[derive(Debug, Clone, Copy)]
struct Load {
    prefix: &'static str,
    tallies: u32,
    per_second: u32,
}

const SMALL: Load = Load { prefix: "small", tallies: 20, per_second: 200 };
const LARGE: Load = Load { prefix: "large", tallies: 5, per_second: 20 };
const LOCKED: Load = Load { prefix: "locked", tallies: 1, per_second: 20 };

type Calls = JoinSet<Result<Duration, ChildError>>;

impl Load {
    fn name(self, number: u32) -> String {
        format!("{}-{}", self.prefix, number % self.tallies)
    }

    /// Starts writes for `time`. Each returns its latency.
    async fn send(self, cluster: &Cluster, time: Duration) -> Calls {
        let began = Instant::now();
        let mut ticks = interval(Duration::from_secs(1) / self.per_second);
        let mut calls = JoinSet::new();

        for number in (0..).take_while(|_| began.elapsed() < time) {
            ticks.tick().await;
            let sent = Instant::now();
            let write = cluster.add(self.name(number));
            calls.spawn(async move { write.await.map(|_count| sent.elapsed()) });
        }
        calls
    }
}

/// Waits for the calls, and fails if one has failed.
async fn median_ms(calls: Calls) -> Result<f64, ChildError> {
    let mut latencies = calls.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    latencies.sort_unstable();
    Ok(ms(latencies.get(latencies.len() / 2).copied().unwrap_or_default()))
}

impl Trial<'_> {
    pub(super) async fn compare_neighbours(&mut self) -> Result<(), ChildError> {
        let cluster = self.start(CLUSTER, Tallies::Rows, 1).await?;
        let suffix = self.cluster_suffix(CLUSTER);
        for number in 0..LARGE.tallies {
            self.server.insert_large(&suffix, &LARGE.name(number)).await?;
        }
        cluster.add(LOCKED.name(0)).await?;

        let small = || SMALL.send(&cluster, self.time);
        let alone = median_ms(small().await).await?;

        let (calls, large) = tokio::join!(small(), LARGE.send(&cluster, self.time));
        let beside_large = median_ms(calls).await?;
        let large = median_ms(large).await?;

        // The writes to the locked row fail, so their outcomes are ignored.
        let lock = self.server.lock(&suffix, &LOCKED.name(0)).await?;
        let (calls, _locked) = tokio::join!(small(), LOCKED.send(&cluster, self.time));
        let beside_lock = median_ms(calls).await?;
        drop(lock);

        self.table.add("write_ms_beside_large_writes", [beside_large, alone], "no large write");
        self.table.add("write_ms_beside_locked_row", [beside_lock, alone], "no locked row");
        self.table.add("large_write_ms", [large, alone], "a small write");
        cluster.stop().await
    }
}
