//! The first half of the `entities` scenario: measures wakes, checkpoints and a join in a cluster of
//! hand-written idle children.

use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

use pogo::{ChildSpec, Restart};
use tokio::time::sleep;

use super::{
    BenchError,
    report::{Measurements, ms, rounded},
    traffic::{Traffic, sum_of},
    trial::{Plan, QUIET, float},
};
use crate::{
    kinds::entity_load::{CALLERS, EntityLoad, Phase, Progress, Workload},
    lab::local_cluster::{Fleet, Member, Usage},
};

/// The size of a state by default, and in the comparison with the store's own write rate.
pub(super) const SMALL_STATE: usize = 100;
/// The size of the checkpoints whose traffic is measured.
const LARGE_STATE: usize = 10_000;
pub(super) const MAX_PHASE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A phase fails if it makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const JOIN_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of a completed workload.
struct Completed {
    done: u32,
    state_lost: u32,
    took: Duration,
}

impl Completed {
    fn per_second(&self) -> f64 {
        (f64::from(self.done) / self.took.as_secs_f64().max(1e-9)).round()
    }
}

impl Plan {
    pub(super) async fn entities(
        &self,
        fleet: &mut Fleet,
        names: &[String],
    ) -> Result<Measurements, BenchError> {
        fleet.start_all(names).await?;
        let members = fleet.members();
        let time = self.looks.min(MAX_PHASE_TIME);
        let state_bytes = self.state_bytes.map_or(SMALL_STATE, |bytes| bytes as usize);
        let callers = self.callers;
        let concurrency = self.callers.unwrap_or(CALLERS);
        let all = |phase| Workload { phase, first: 0, count: self.children, state_bytes, callers };
        let writers = |offset: u32, count, state_bytes| {
            let first = self.children + offset;
            Workload { phase: Phase::Checkpoint(time), first, count, state_bytes, callers }
        };
        let created = run(&members, "creations", all(Phase::Create)).await?;
        let woken = run(&members, "wakes", all(Phase::Wake(time))).await?;
        let small = run(&members, "checkpoints", writers(0, concurrency, SMALL_STATE)).await?;

        #[cfg(any(feature = "etcd", feature = "redis"))]
        let plain = super::plain_writes::rate(&self.backend, self.run_id, time).await;
        #[cfg(not(any(feature = "etcd", feature = "redis")))]
        let plain: Option<f64> = None;

        let before = self.settled_traffic(&members).await?;
        let large =
            run(&members, "large-checkpoints", writers(concurrency, 1, LARGE_STATE)).await?;
        let traffic = self.settled_traffic(&members).await?.since(before);
        let moved = self.meter.as_ref().map(|meter| meter.moved(traffic));
        let joined = self.observe(fleet, self.children + concurrency + 1).await?;
        Ok(Measurements {
            creations_per_s: Some(created.per_second()),
            wakes_per_s: Some(woken.per_second()),
            state_lost: Some(woken.state_lost as usize),
            checkpoints_per_s: Some(small.per_second()),
            store_writes_per_s: plain,
            checkpoint_ratio: plain.map(|plain| rounded(small.per_second() / plain)),
            bytes_per_checkpoint: moved.map(|bytes| (bytes / f64::from(large.done)).round()),
            ..joined
        })
    }

    /// Adds a member that runs nothing, and checks that it lists `entities` idle children.
    async fn observe(&self, fleet: &mut Fleet, entities: u32) -> Result<Measurements, BenchError> {
        fleet.flags.push("--weight=0".to_owned());
        fleet.ready_timeout = JOIN_TIMEOUT;
        // A store's counters cover all members. An agent's counters start at zero.
        let before = self.settled_traffic(&[]).await?;
        let took = fleet.start("observer").await?;
        let observer = fleet.member("observer").ok_or(BenchError::NoMember)?;
        // The agent's own subscribers list all children once it is ready, and then free that memory.
        sleep(QUIET.max(took / 4)).await;
        // Read this first, because serving metrics allocates memory.
        let usage = Usage::of(observer.pid).ok();
        let traffic = self.settled_traffic(std::slice::from_ref(&observer)).await?.since(before);
        let counter = r#"pogo_children{status="idle"}"#;
        let metrics = observer.client.metrics().await?;
        let idle = sum_of(counter, &metrics).ok_or(BenchError::NoCounter { counter })?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
        let idle = idle as usize;
        Ok(Measurements {
            join_ms: Some(ms(took)),
            join_bytes: self.meter.is_some().then_some(traffic.received),
            rss_mb_per_node: usage.map(|it| rounded(float(it.resident) / 1e6)),
            lost: Some((entities as usize).saturating_sub(idle)),
            ..Measurements::default()
        })
    }

    /// Reads the traffic counters after a pause for replication. They are zero without a meter.
    async fn settled_traffic(&self, members: &[Member]) -> Result<Traffic, BenchError> {
        let Some(meter) = &self.meter else { return Ok(Traffic::default()) };
        sleep(QUIET).await;
        meter.read(members).await
    }
}

/// Runs a workload in the cluster, and prints its progress to stderr.
async fn run(members: &[Member], name: &str, workload: Workload) -> Result<Completed, BenchError> {
    let client = members.first().ok_or(BenchError::NoMember)?.client;
    // A restart would repeat a part of the workload and distort the result.
    let spec = ChildSpec::new::<EntityLoad>(name, &workload)?.restart(Restart::Temporary);
    client.start_children(std::slice::from_ref(&spec)).await?;
    let failed = |reason: String| BenchError::Workload { name: name.to_owned(), reason };
    let mut last = 0;
    let mut advanced_at = Instant::now();
    let mut printed_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let is_stalled = advanced_at.elapsed() > STALL_TIMEOUT;
        let progress = match client.call::<Progress>(spec.id.as_str()).await {
            Ok(progress) => progress,
            Err(error) if is_stalled => return Err(failed(error.to_string())),
            // A request can time out while the agents are saturated.
            Err(_) => continue,
        };
        let Progress { done, state_lost, outcome } = progress;
        if let Some(outcome) = outcome {
            return Ok(Completed { done, state_lost, took: outcome.map_err(failed)? });
        }
        if done > last {
            last = done;
            advanced_at = Instant::now();
        } else if is_stalled {
            return Err(failed(format!("no progress for {STALL_TIMEOUT:?}")));
        }
        if workload.phase == Phase::Create && printed_at.elapsed() > PROGRESS_INTERVAL {
            drop(writeln!(io::stderr(), "created {done} of {} idle children", workload.count));
            printed_at = Instant::now();
        }
    }
}
