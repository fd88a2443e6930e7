//! The flags of `pogo bench`.

use std::{fmt, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

use crate::text::{backend, duration};

/// Measures a cluster of agents, real processes on this machine.
///
/// Each trial starts its own agents, and children of the kind `idle` in one request. When a child ran
/// is read from what the agents write as its runs begin and end, on the machine's monotonic clock; a
/// run that is killed ends with the signal to its process. So gaps and overlaps do not depend on how often
/// anybody looks. What is visible is asked of each agent once all children run.
///
/// start: all running, all visible on every agent, the time to list all.
/// failover: one agent is killed with -9; detected is the first restart, all running the last. Over a
///   store nobody is held to be dead before its lease has run out; restarting is the time after that.
/// join: one agent more; the children that moved, beside the fewest that placement allows.
/// idle: processor, memory and bytes of a calm cluster. Over gossip the agents count bytes. Over etcd
///   and Redis the servers do, for all who use them: let nobody else.
/// acknowledged: the agent that took the starts is killed with -9 as soon as it has answered.
/// heal: one agent is frozen until the others run its children, then goes on; healed is when each
///   child runs once again. Duplicates are those that are left then, and all that it did not cause.
///
/// Over a store each trial has a cluster of its own: the name in the URL, and a number. What it wrote
/// stays there: use a store that can be thrown away. The same holds of the folder that gossip keeps records
/// in (`--backend 'gossip://127.0.0.1:0?data=DIR'`): in it each agent of each trial has its own.
///
/// The exit code is 1 where a child was lost or ran twice, 2 where the command itself is at fault.
#[derive(Debug, Clone, Args)]
#[command(verbatim_doc_comment)]
pub struct BenchArgs {
    /// What the members share; ports and seeds are filled in, and after a cluster's name a number
    #[arg(long, value_name = "URL", default_value = "gossip://127.0.0.1:0", value_parser = backend)]
    pub backend: String,
    /// What is measured
    #[arg(long, value_enum, ignore_case = true)]
    pub scenario: Scenario,
    /// Agents, the one that joins included
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pub nodes: u16,
    /// Children; `idle` can do without
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u32).range(0..=1_000_000))]
    pub children: u32,
    /// How often it is measured
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub trials: u32,
    /// How long `idle` looks, 1s at least
    #[arg(long = "for", value_name = "D", default_value = "20s", value_parser = duration)]
    pub looks: Duration,
    /// Another build of pogo to run the agents, to compare it with this one
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Print one JSON object a trial
    #[arg(long)]
    pub json: bool,
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// All children are asked for at once
    Start,
    /// An agent is killed
    Failover,
    /// An agent joins
    Join,
    /// Nothing happens
    Idle,
    /// The agent that has just accepted all children is killed
    Acknowledged,
    /// An agent that was held to be dead comes back with its children
    Heal,
}

impl Scenario {
    /// The fewest agents that it makes sense with.
    pub(super) const fn least_nodes(self) -> u16 {
        match self {
            Self::Start | Self::Idle => 1,
            Self::Failover | Self::Join | Self::Acknowledged | Self::Heal => 2,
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
        })
    }
}
