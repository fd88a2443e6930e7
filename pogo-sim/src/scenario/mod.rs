//! Named scenarios. Each generates a plan from a seed and may add its own check of the outcome.

mod chaos;
mod children;
pub mod cluster;
mod crash_suspects;
mod failed_members;
mod formation;
mod gossip;
mod idle;
mod members;
mod netsplit;
mod plan_builder;
mod races;
mod rolling;
mod store;
mod store_faults;
mod strict;
mod swarm;

use crate::{
    plan::{BackendKind, Plan},
    world::Outcome,
};

/// A named plan generator.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// The name passed to `pogo sim --scenario`.
    pub name: &'static str,
    /// Generates the plan for a seed.
    pub plan: fn(u64) -> Plan,
    /// An additional check for runs that satisfy all invariants.
    pub check: Option<Check>,
}

impl Scenario {
    /// Generates the plan for `seed`, adapted to `backend`.
    pub fn plan_on(&self, backend: BackendKind, seed: u64) -> Plan {
        let plan = (self.plan)(seed);
        match backend {
            BackendKind::Hub => plan,
            BackendKind::Gossip => gossip::over_gossip(plan),
            BackendKind::Store => store::over_store(plan),
        }
    }
}

/// A function that validates the outcome of a plan.
pub type Check = fn(&Plan, &Outcome) -> Result<(), String>;

/// Every scenario.
pub const ALL: &[Scenario] = &[
    chaos::CHAOS,
    netsplit::NETSPLIT,
    members::JOIN,
    members::LEAVE,
    members::CRASH_EACH,
    failed_members::CRASH_LOOP,
    failed_members::REPLACE_MACHINE,
    children::POISON,
    children::TERMINATED_STAYS_GONE,
    children::COMPLETED_STAYS_DONE,
    formation::FORMING,
    idle::CALM,
    rolling::ROLLING,
    rolling::DRAIN_TWO,
    rolling::CRASH_MANY,
    strict::DEAF_DRAIN,
    strict::LONG_PAUSE,
    strict::CUT_OFF,
    swarm::SWARM,
    races::AT_ONCE,
    store_faults::STORE_FAULTS,
    crash_suspects::FATAL_CHILD,
    crash_suspects::RANDOM_CRASHES,
    crash_suspects::RANDOM_KILLS,
    failed_members::STALL_LOOP,
    failed_members::PARTITION_LOOP,
];

/// Looks up a scenario by name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| scenario.name == name)
}
