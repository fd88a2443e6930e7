//! The list of mutants and the plans that must detect each one.

use std::fmt;

use pogo_core::spec::Exclusivity;
use pogo_sim::{plan::BackendKind, scenario::cluster::Shape};

use super::plans;

/// A deliberately injected bug.
#[derive(Debug)]
pub(super) struct Mutant {
    /// The name that enables the mutant in the source code.
    pub(super) name: &'static str,
    /// A description of the bug.
    pub(super) breaks: &'static str,
    /// The plans that must detect the mutant.
    pub(super) over: Over,
    /// The maximum number of seeds to try.
    pub(super) within: u64,
}

/// The source of the plans for a mutant.
#[derive(Debug, Clone, Copy)]
pub(super) enum Over {
    Scenario(&'static str, BackendKind),
    Cluster(Shape),
    /// The text of a fixed plan, without a seed.
    Plan(&'static str),
}

impl fmt::Display for Over {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scenario(name, backend) => write!(f, "{name}, {backend}"),
            Self::Cluster(shape) => write!(f, "cluster, {}, {}", shape.mode, shape.backend),
            Self::Plan(_) => f.write_str("a plan of its own"),
        }
    }
}

const fn hub(name: &'static str) -> Over {
    Over::Scenario(name, BackendKind::Hub)
}

const fn gossip(name: &'static str) -> Over {
    Over::Scenario(name, BackendKind::Gossip)
}

const fn store(name: &'static str) -> Over {
    Over::Scenario(name, BackendKind::Store)
}

const fn cluster(mode: Exclusivity, backend: BackendKind) -> Over {
    Over::Cluster(Shape { nodes: 5, children: 20, mode, backend, seconds: 60 })
}

const STRICT: Over = cluster(Exclusivity::Strict, BackendKind::Store);
const QUORUM: Over = cluster(
    Exclusivity::Quorum { size: std::num::NonZeroU32::MIN.saturating_add(2) },
    BackendKind::Store,
);

const GOSSIP_QUORUM: Over = cluster(
    Exclusivity::Quorum { size: std::num::NonZeroU32::MIN.saturating_add(2) },
    BackendKind::Gossip,
);

/// Builds one entry of the mutant table.
const fn of(name: &'static str, breaks: &'static str, over: Over, within: u64) -> Mutant {
    Mutant { name, breaks, over, within }
}

pub(super) const MUTANTS: &[Mutant] = &[
    of(
        "start without waiting for the holder",
        "the owner starts what another still holds (R7)",
        hub("join"),
        5,
    ),
    of(
        "report retracted before the stop ended",
        "others see an orphan while it still stops (F, W)",
        hub("swarm"),
        20,
    ),
    of("survivor by one's own view", "each side names its own survivor (R8)", gossip("swarm"), 200),
    of(
        "gives way to what only starts",
        "a running instance stops for one that may fail (R8)",
        hub("swarm"),
        200,
    ),
    of("fence margin zero", "a lease is used up to its very end (R16)", STRICT, 100),
    of("no time to stop in", "stopping begins at the deadline (R16)", STRICT, 100),
    of(
        "renewal counts without its confirmation",
        "a leader without power keeps a holder going (R16, store)",
        STRICT,
        100,
    ),
    of(
        "restored store above is not noticed",
        "nobody writes back what a restored store has lost (R15, store)",
        Over::Plan(plans::RESTORED_ABOVE),
        3,
    ),
    of("start bears no token", "the resource is told no token (R18)", STRICT, 5),
    of("claim is kept", "a claim without an instance is not given back (R25)", STRICT, 20),
    of("quorum of one less", "half of the members are enough (R17)", GOSSIP_QUORUM, 200),
    of(
        "lost members are not waited for",
        "those who were lost may still run it (R17)",
        QUORUM,
        100,
    ),
    of(
        "additions settle at once",
        "a newcomer starts what it has not read (R6)",
        hub("swarm"),
        100,
    ),
    of(
        "start before its report is told",
        "a child kills its member unseen (R11)",
        hub("poison"),
        20,
    ),
    of("death strikes nobody", "deaths of members are not counted (R11)", hub("poison"), 5),
    of(
        "temporary start is not marked first",
        "the one start is not recorded before it (R5)",
        Over::Plan(plans::TEMPORARY_CRASH),
        5,
    ),
    of("completed child starts again", "a normal end is a failure (R4)", hub("completed"), 5),
    of("termination stops nothing", "a terminated child runs on (R3)", hub("terminated"), 5),
    of(
        "later stage is not taken",
        "spent and done are no news where the write is known (R4, R5)",
        hub("completed"),
        10,
    ),
    of("clock does not learn", "a stamp may lie below what was seen (R2)", hub("swarm"), 50),
    of(
        "lost record is not restored",
        "a wipe of the store loses what members hold (R15)",
        store("store-faults"),
        50,
    ),
    of("handed-over state is not read", "a successor begins with nothing (R9)", hub("join"), 5),
    of("used state is kept", "state is offered after the first ready (R9)", hub("swarm"), 50),
    of("back-off starts over", "restarts come without growing delays (R11)", hub("swarm"), 50),
    of("nothing is quarantined", "a failing child restarts for ever (R11)", hub("swarm"), 50),
    of(
        "hanging start is left alone",
        "a start that hangs is never given up (R10)",
        hub("swarm"),
        50,
    ),
    of("leaver takes children", "a member that leaves starts children (R23)", hub("swarm"), 100),
    of("leaves before its children", "a drain ends before the children do (R23)", hub("leave"), 20),
    of(
        "drain hides what moved",
        "the result of a drain does not name them (R23)",
        hub("leave"),
        20,
    ),
    of("want is never taken back", "a want outlives its move (R7)", hub("join"), 20),
    of("observers miss an end", "no event tells that a child is gone (R27)", hub("terminated"), 5),
    of("observers miss a departure", "no event tells that a member is gone (R27)", hub("leave"), 5),
    of("answers twice", "a request has two answers (L6)", hub("join"), 1),
    of(
        "overdue request is forgotten",
        "an unavailable backend leaves clients waiting (L6)",
        store("store-faults"),
        50,
    ),
    of(
        "retries at once",
        "what fails is tried again without a pause (S17)",
        store("store-faults"),
        50,
    ),
    of("looks again and again", "the slow pass is not slow (S10)", hub("join"), 5),
    of(
        "write accepted in one's own hands",
        "an accepted change dies with its member (R3)",
        gossip("swarm"),
        50,
    ),
    of(
        "tombstone dropped at GC",
        "a member that was away brings a child back (R19)",
        Over::Plan(plans::LONG_AWAY),
        3,
    ),
    of("nobody contradicts", "a suspect does not refute its death (gossip)", gossip("swarm"), 20),
    of("suspicion is death", "one lost probe is a death (gossip)", gossip("swarm"), 50),
    of(
        "comparison finds all equal",
        "lost records are never found (gossip)",
        gossip("terminated"),
        20,
    ),
    of(
        "completion marks the newest version",
        "a child that ends as it is replaced takes its replacement along (R4)",
        hub("at-once"),
        20,
    ),
    of(
        "state of the superseded is dropped",
        "the survivor never has what the other one left (R9)",
        hub("netsplit"),
        20,
    ),
    of(
        "release forgets failures",
        "a child leaves its quarantine by a move (R11)",
        Over::Plan(plans::QUARANTINED_MOVE),
        5,
    ),
    of(
        "release never runs out",
        "who released a child never takes it again (R7)",
        Over::Plan(plans::RELEASE_NOT_TAKEN),
        20,
    ),
    of(
        "mass loss is not waited for",
        "who is back first after an outage starts everything (R22)",
        Over::Plan(plans::ALL_EVICTED),
        10,
    ),
    of(
        "claims are not doubted after a gap",
        "a child runs on without its claim (R25)",
        Over::Plan(plans::CLAIM_GONE_IN_A_GAP),
        3,
    ),
    of(
        "namesake's former start stays",
        "two starts of one name own the same children (R13)",
        Over::Plan(plans::NAMESAKE_IN_A_GAP),
        5,
    ),
    of(
        "drained holder ranks as before",
        "its successor gives way to the one that it relieves (R8)",
        Over::Plan(plans::START_FIRST_DRAIN),
        20,
    ),
    of(
        "who was away is believed",
        "to one that was cut off all others are dead (gossip)",
        gossip("netsplit"),
        20,
    ),
];
