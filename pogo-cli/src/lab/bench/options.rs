//! The flags of `pogo bench`.

use std::{fmt, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};
use pogo::backend::placement::MaxLoad;

use crate::text::{backend, duration, parsed};

/// Benchmarks a cluster of agent processes on this machine
///
/// Each trial starts new agents, then starts all children (kind `idle`) in one request. The agents
/// record when each run starts and ends on the machine's monotonic clock, so gaps and overlaps do
/// not depend on polling. A killed run ends when the signal is sent. Once all children run, each
/// agent is polled until it lists them.
///
/// Scenarios:
///
/// - start: time until all children run, until every agent lists them, and to list them.
/// - failover: kills one agent with SIGKILL. `detected` is the time to the first restart,
///   `all_running` to the last, and `restarting` the time in between. With a store and
///   `calls=no`, detection waits for the lease to expire.
/// - join: adds one agent. Compares the number of moved children with the minimum possible.
/// - idle: CPU, memory and traffic in steady state. With gossip, the agents count traffic. etcd and
///   Redis count the traffic of all their clients, so use a dedicated server. PostgreSQL counts none.
/// - acknowledged: kills an agent with SIGKILL as soon as it has acknowledged the starts.
/// - heal: pauses one agent until its children fail over, then resumes it. `healed` is the time
///   until each child has one instance again. `duplicates` counts the extra instances that remain,
///   and any overlaps that the pause did not cause.
/// - rolling: restarts every agent in turn, gracefully, while calling its children. These are
///   stateful counters. Reports `state_lost`, `calls_failed` and `moves_per_child`. With --max-load,
///   a trial waits 30 s more, until the last agent is filled.
/// - entities: uses two clusters in turn. The first has hand-written on-demand children with state.
///   It measures wakes by 50 callers, checkpoints of 100 B by 50 writers beside the store's own write
///   rate, and the bytes that a 10 kB checkpoint moves. It then measures the join and the memory of an
///   additional agent with weight 0. Traffic is counted as in `idle`.
///   The second has linearizable entities, with a majority quorum on gossip and libp2p. A client with
///   50 callers measures their reads, writes, wakes and completed transfers, and checks the total of
///   their balances. The names of these results begin with `entity_`.
/// - sharded: prints the costs of sharded entities beside those of children and plain SQL. It creates
///   and wakes --children entities, writes to running ones, also with four times the agents and
///   callers, and adds an agent before and after a bulk load of --rows. CPU times include the client
///   and the server. It also times small writes beside twenty writes of 1 MB a second, and beside a
///   locked row, and a transfer across a restart beside --rows failing effects, at most 30000.
///   It needs Linux, and a superuser's URL for a local PostgreSQL server without TLS.
///
/// With a store, each trial appends a number to the cluster name and leaves its data behind,
/// so use a disposable store. With `--backend 'gossip://127.0.0.1:0?data=DIR'`, each agent of each
/// trial leaves a subdirectory in DIR.
///
/// Exit codes: 1 if a child or its state was lost, a child ran twice, a call failed or a total
/// was wrong; 2 for a usage error.
#[derive(Debug, Clone, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct BenchArgs {
    /// URL of the membership backend; ports, seeds and a cluster name suffix are added
    /// automatically
    #[arg(long, value_name = "URL", default_value = "gossip://127.0.0.1:0", value_parser = backend)]
    pub backend: String,
    /// Scenario to run
    #[arg(long, value_enum, ignore_case = true)]
    pub scenario: Scenario,
    /// Number of agents, including the one added by the `join` scenario
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pub nodes: u16,
    /// Number of children; may be 0 for the `idle` and `entities` scenarios
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u32).range(0..=1_000_000))]
    pub children: u32,
    /// Load bound of the agents, e.g. 1.25 [default: no bound]
    #[arg(long, value_name = "FACTOR", value_parser = parsed::<MaxLoad>)]
    pub max_load: Option<MaxLoad>,
    /// Number of trials
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub trials: u32,
    /// Measurement time of the `idle` scenario, at least 1s; also of each phase of `entities`, up to 3s,
    /// and of `sharded`, up to 8s
    #[arg(long = "for", value_name = "DURATION", default_value = "20s", value_parser = duration)]
    pub looks: Duration,
    /// Run the agents with another pogo binary, to compare builds
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Print one JSON object per trial
    #[arg(long)]
    pub json: bool,
    /// Size of each child's state in the `rolling` and `entities` scenarios, up to 1000000
    /// [default: a few bytes in `rolling`, 100 in `entities`]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) state_bytes: Option<u32>,
    /// Number of concurrent callers and writers in the `entities` and `sharded` scenarios, up to 10000 [default: 50]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) callers: Option<u32>,
    /// Number of rows that the `sharded` scenario loads in bulk [default: 100000]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000_000))]
    pub(super) rows: Option<u32>,
    /// Run only this part of the `sharded` scenario
    #[arg(long, value_enum, value_name = "PART")]
    pub(super) only: Option<Part>,
}

/// A part of the `sharded` scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    Idle,
    Calls,
    Neighbours,
    Outage,
    Joins,
}

/// A benchmark scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Start all children at once
    Start,
    /// Kill an agent
    Failover,
    /// Add an agent
    Join,
    /// Measure resource use in steady state
    Idle,
    /// Kill the agent that has just acknowledged all starts
    Acknowledged,
    /// Pause an agent until it is declared failed, then resume it
    Heal,
    /// Restart every agent in turn while calling stateful children
    Rolling,
    /// Measure calls to entities, and wakes, checkpoints and a join with many idle children
    Entities,
    /// Compare sharded entities on PostgreSQL with children and plain SQL
    Sharded,
}

impl Scenario {
    /// Returns the minimum number of agents for this scenario.
    pub(super) const fn min_nodes(self) -> u16 {
        match self {
            Self::Start | Self::Idle | Self::Entities | Self::Sharded => 1,
            Self::Failover | Self::Join | Self::Acknowledged | Self::Heal | Self::Rolling => 2,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "start",
            Self::Failover => "failover",
            Self::Join => "join",
            Self::Idle => "idle",
            Self::Acknowledged => "acknowledged",
            Self::Heal => "heal",
            Self::Rolling => "rolling",
            Self::Entities => "entities",
            Self::Sharded => "sharded",
        })
    }
}
