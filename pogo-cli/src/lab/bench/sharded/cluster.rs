//! One cluster of the benchmark, and the measurements on it.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use pogo::{ChildError, Supervisor, entity::Entity};
use tokio::time::{sleep, timeout};

use super::{
    callers::{self, Limit, Phase},
    cpu,
    server::{LOADED_COUNT, loaded_name},
};
use crate::{
    kinds::tally::{Tallies, Tally},
    lab::{
        bench::{
            report::ms,
            trial::{QUIET, float},
        },
        local_cluster::{Fleet, Usage},
    },
};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of shards of a kind on PostgreSQL.
const SHARDS: usize = 256;
const JOINER: &str = "joiner";

/// The cost of one kind of call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    /// The CPU time of the caller, the agents and the server.
    pub(super) cpu_us: f64,
    /// The server's share of it.
    pub(super) server_us: f64,
    pub(super) per_second: f64,
}

/// The resource use of an idle cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idle {
    pub(super) agent_percent: f64,
    pub(super) agent_mb: f64,
    pub(super) server_percent: f64,
}

/// A new agent's time until all others see it, and its memory afterwards.
#[derive(Debug, Clone, Copy)]
pub(super) struct Join {
    pub(super) ms: f64,
    pub(super) mb: f64,
}

#[derive(Debug, Clone)]
struct Caller {
    client: Supervisor,
    tallies: Tallies,
    number: u32,
}

impl Caller {
    /// Increments a tally, and returns its new count.
    async fn add(&self, name: &str) -> Result<u64, ChildError> {
        if self.tallies == Tallies::Rows {
            self.add_to::<true>(name).await
        } else {
            self.add_to::<false>(name).await
        }
    }

    async fn add_to<const SHARDED: bool>(&self, name: &str) -> Result<u64, ChildError> {
        let tally = Tally::<SHARDED>::named(&self.client, name)?;
        Ok(tally.write(Tally::<SHARDED>::add, ()).within(TIMEOUT).await?)
    }

    async fn raise_to(self, name: String, expected: u64) -> Result<(), ChildError> {
        let count = self.add(&name).await?;
        if count == expected {
            return Ok(());
        }
        Err(format!("the tally {name} is at {count} instead of {expected}").into())
    }
}

pub(super) struct Cluster {
    fleet: Fleet,
    tallies: Tallies,
    client: Supervisor,
    server_pid: u32,
}

impl Cluster {
    pub(super) async fn start(
        mut fleet: Fleet,
        tallies: Tallies,
        nodes: u16,
        server_pid: u32,
    ) -> Result<Self, ChildError> {
        fleet
            .flags
            .extend(tallies.to_possible_value().map(|it| format!("--tallies={}", it.get_name())));
        fleet.hold_spans(true);
        let names: Vec<_> = (1..=nodes).map(|it| format!("pogo-{it}")).collect();
        fleet.start_all(&names).await?;

        let client = fleet.join_as_client().await?;
        let cluster = Self { fleet, tallies, client, server_pid };
        cluster.settle().await?;
        Ok(cluster)
    }

    pub(super) async fn stop(mut self) -> Result<(), ChildError> {
        drop(timeout(TIMEOUT, self.client.shutdown()).await);
        Ok(self.fleet.kill_all().await?)
    }

    /// Waits until the entities are idle and the shards run.
    async fn settle(&self) -> Result<(), ChildError> {
        let shards = match self.tallies {
            Tallies::Children => 0,
            Tallies::Rows | Tallies::Payers => SHARDS,
            Tallies::Unused => 20 * SHARDS,
        };
        let agent = self.fleet.members().first().ok_or("no agent is running")?.client;
        let deadline = Instant::now() + TIMEOUT;

        sleep(QUIET).await;
        loop {
            let running = agent.count().await?.running;
            if running == shards {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("{running} children are running instead of {shards}").into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn callers(&self, count: u32) -> Vec<Caller> {
        let caller = |number| Caller { client: self.client.clone(), tallies: self.tallies, number };
        (0..count).map(caller).collect()
    }

    async fn cost(
        &self,
        phase: impl Future<Output = Result<Phase, ChildError>>,
    ) -> Result<Cost, ChildError> {
        let parents = [std::process::id(), self.server_pid];
        let before = cpu::of_families(&parents)?;
        let server_before = cpu::of_families(&[self.server_pid])?;
        let Phase { calls, per_second } = phase.await?;

        let used = cpu::of_families(&parents)?.saturating_sub(before);
        let server = cpu::of_families(&[self.server_pid])?.saturating_sub(server_before);
        let per_call = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(calls);
        Ok(Cost { cpu_us: per_call(used), server_us: per_call(server), per_second })
    }

    /// Returns a future that increments a tally, and does not borrow the cluster.
    pub(super) fn add(
        &self,
        name: String,
    ) -> impl Future<Output = Result<u64, ChildError>> + use<> {
        let caller = Caller { client: self.client.clone(), tallies: self.tallies, number: 0 };
        async move { caller.add(&name).await }
    }

    /// Writes to `count` tallies that do not run, and waits until they have stopped. Round 1 creates them.
    pub(super) async fn wakes(
        &self,
        callers: u32,
        count: u32,
        round: u64,
    ) -> Result<Cost, ChildError> {
        let call = move |caller: Caller, number| caller.raise_to(format!("idle-{number}"), round);
        self.cost(async {
            let phase = callers::run(self.callers(callers), Limit::Calls(count), call).await?;
            self.settle().await?;
            Ok(phase)
        })
        .await
    }

    /// Lets each caller write to a running tally of its own.
    pub(super) async fn writes(&self, callers: u32, time: Duration) -> Result<Cost, ChildError> {
        let call = |caller: Caller, _: u32| async move {
            caller.add(&format!("busy-{}", caller.number)).await.map(drop)
        };

        callers::run(self.callers(callers), Limit::Time(time / 4), call).await?;
        self.cost(callers::run(self.callers(callers), Limit::Time(time), call)).await
    }

    /// Checks that a sample of the `count` loaded rows are working entities.
    pub(super) async fn check_loaded(&self, count: u32) -> Result<(), ChildError> {
        let samples = count.min(100);
        let call = move |caller: Caller, number: u32| {
            caller.raise_to(loaded_name(number * (count / samples)), LOADED_COUNT + 1)
        };
        callers::run(self.callers(samples), Limit::Calls(samples), call).await.map(drop)
    }

    pub(super) async fn idle(&self, time: Duration) -> Result<Idle, ChildError> {
        let agent = self.fleet.members().first().ok_or("no agent is running")?.pid;
        let percent = |cpu: Duration| cpu.div_duration_f64(time) * 100.0;

        // The work of a start continues for a while after the last shard runs.
        sleep(time / 2).await;
        let agent_before = Usage::of(agent)?.cpu;
        let server_before = cpu::of_families(&[self.server_pid])?;
        sleep(time).await;

        let usage = Usage::of(agent)?;
        Ok(Idle {
            agent_percent: percent(usage.cpu.saturating_sub(agent_before)),
            agent_mb: float(usage.resident) / 1e6,
            server_percent: percent(
                cpu::of_families(&[self.server_pid])?.saturating_sub(server_before),
            ),
        })
    }

    /// Adds and removes an agent repeatedly for `time`, and returns the join of median duration.
    pub(super) async fn joins(&mut self, time: Duration) -> Result<Join, ChildError> {
        let began = Instant::now();
        let mut joins = Vec::new();

        while joins.is_empty() || began.elapsed() < time {
            let took = self.fleet.start(JOINER).await?;
            self.settle().await?;

            let usage =
                Usage::of(self.fleet.member(JOINER).ok_or("the new agent has exited")?.pid)?;
            joins.push(Join { ms: ms(took), mb: float(usage.resident) / 1e6 });
            self.fleet.shut_down(JOINER).await?;
        }

        joins.sort_by(|one, other| one.ms.total_cmp(&other.ms));
        Ok(joins.swap_remove(joins.len() / 2))
    }
}
