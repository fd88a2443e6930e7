//! The `rolling` scenario: restarts every agent in turn while its children are being called.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{
    BenchError,
    report::{Measurements, ms},
    trial::{QUIET, Trial, in_time},
};
use crate::{kinds::counter::Tally, lab::local_cluster::Client};

/// The number of concurrent callers.
const CALLERS: usize = 8;
/// Each caller's pause between calls. Every call opens a connection, so ports would otherwise run
/// out.
const PAUSE: Duration = Duration::from_millis(10);

/// The calls to one counter.
#[derive(Debug, Default)]
struct Observed {
    id: String,
    /// The number of runs before the first restart.
    first_runs: u32,
    last: Tally,
    calls: usize,
    failed: usize,
    lost: usize,
}

impl Observed {
    async fn call(&mut self, client: Client) {
        let reply = client.call(&self.id).await;
        if let Err(error) = &reply {
            tracing::warn!(child = self.id, %error, "a call failed");
        }
        self.record(reply.ok());
    }

    fn record(&mut self, reply: Option<Tally>) {
        self.calls += 1;
        match reply {
            Some(tally) => {
                self.lost += usize::from(tally.calls <= self.last.calls);
                self.last = tally;
            }
            None => self.failed += 1,
        }
    }
}

impl Trial {
    pub(super) async fn rolling(&mut self) -> Result<Measurements, BenchError> {
        self.start_cluster(self.names.len()).await?;
        self.settle().await;
        let client = self.fleet.members().first().ok_or(BenchError::NoMember)?.client;
        let mut counters = Vec::new();
        // After this call, every counter has state to lose.
        for id in self.children.clone() {
            let last: Tally = client.call(&id).await?;
            counters.push(Observed { id, first_runs: last.runs, last, ..Observed::default() });
        }
        let begun = self.ledger.now();
        for name in self.names.clone() {
            self.restart_under_calls(&name, &mut counters).await?;
        }
        // With a bound, the last agent is filled after a delay. Those moves count too.
        let (least, _) = self.load_limits().unwrap_or_default();
        if !in_time(|| Ok(self.names.iter().all(|name| self.children_of(name) >= least))).await? {
            return Err(BenchError::NotBalanced { least });
        }
        self.settle().await;
        let client = self.fleet.members().first().ok_or(BenchError::NoMember)?.client;
        for counter in &mut counters {
            counter.call(client).await;
        }
        let moves: u32 = counters.iter().map(|it| it.last.runs.saturating_sub(it.first_runs)).sum();
        let children = u32::try_from(counters.len()).unwrap_or(u32::MAX);
        Ok(Measurements {
            moves_per_child: Some((1e3 * f64::from(moves) / f64::from(children)).round() / 1e3),
            state_lost: Some(counters.iter().map(|it| it.lost).sum()),
            calls: Some(counters.iter().map(|it| it.calls).sum()),
            calls_failed: Some(counters.iter().map(|it| it.failed).sum()),
            max_gap_ms: Some(ms(self.ledger.changes_since(begun).longest_gap)),
            ..Measurements::default()
        })
    }

    /// Restarts one agent, and calls its children through another until the cluster has settled.
    async fn restart_under_calls(
        &mut self,
        name: &str,
        counters: &mut [Observed],
    ) -> Result<(), BenchError> {
        let other = self.fleet.members().into_iter().find(|member| member.name != name);
        let client = other.ok_or(BenchError::NoMember)?.client;
        let moving = self.ledger.by_member().remove(name).unwrap_or_default();
        let mut counters: Vec<_> =
            counters.iter_mut().filter(|it| moving.contains(&it.id)).collect();
        let per_caller = counters.len().div_ceil(CALLERS).max(1);
        let is_done = &AtomicBool::new(false);
        let callers = counters.chunks_mut(per_caller).map(|counters| async move {
            while !is_done.load(Ordering::Relaxed) {
                for counter in &mut *counters {
                    counter.call(client).await;
                    sleep(PAUSE).await;
                }
            }
        });
        let restart = async {
            let restarted = self.fleet.restart(name).await;
            // The moves to the new process may not have begun yet.
            sleep(QUIET).await;
            self.settle().await;
            is_done.store(true, Ordering::Relaxed);
            restarted
        };
        Ok(tokio::join!(restart, join_all(callers)).0?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_that_does_not_increase_is_lost_state() {
        let mut counter = Observed::default();
        for calls in [Some(1), None, Some(3), Some(1), Some(2)] {
            counter.record(calls.map(|calls| Tally { calls, runs: 1 }));
        }
        assert_eq!((counter.calls, counter.failed, counter.lost), (5, 1, 1));
    }
}
