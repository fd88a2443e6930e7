//! The list of mutants and the plans that must detect each one.

use std::fmt;

use pogo_core::spec::Exclusivity;
use pogo_sim::{
    plan::{BackendKind, Profile},
    scenario::cluster::Shape,
};

use super::plans;
use crate::exact::{drains, duplicates, restarts, starts, states};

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
    Profile(Profile, BackendKind),
    /// The text of a fixed plan, without a seed.
    Plan(&'static str),
    /// The name of a plan in `corpus/`.
    Saved(&'static str),
    /// A test of the module `exact`.
    Test(fn()),
}

impl fmt::Display for Over {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scenario(name, backend) => write!(f, "{name}, {backend}"),
            Self::Cluster(shape) => write!(f, "cluster, {}, {}", shape.mode, shape.backend),
            Self::Profile(profile, backend) => write!(f, "profile {profile}, {backend}"),
            Self::Plan(_) => f.write_str("dedicated plan"),
            Self::Saved(_) => f.write_str("saved plan"),
            Self::Test(_) => f.write_str("fixed plan"),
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

const DEPLOYS: Over = Over::Profile(Profile::Available, BackendKind::Hub);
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
        "voters need no seat",
        "a voter with an empty disk counts at once (R42)",
        Over::Plan(plans::LOST_DISK),
        3,
    ),
    of(
        "timeout founds a cluster",
        "new machines that reach no seed found a second cluster (R12)",
        Over::Profile(Profile::Core, BackendKind::Gossip),
        200,
    ),
    of(
        "released holder is not fenced",
        "a write that outlasts the release of its child is repeated (R9)",
        Over::Saved("gossip-released-holder-repeats-no-checkpoint"),
        1,
    ),
    of(
        "heal keeps only the newer spec",
        "a partition of `memory://` loses a pause that no running member knows (R32)",
        Over::Saved("hub-heal-combines-pause-with-replacement"),
        1,
    ),
    of(
        "renamed disk keeps its vote",
        "a clone of a voter's disk counts without a copy (R42)",
        Over::Plan(plans::CLONED_DISK),
        3,
    ),
    of(
        "start without waiting for the holder",
        "the owner starts a child that another member still runs (R7)",
        hub("join"),
        5,
    ),
    of(
        "report retracted before the stop ended",
        "a stopping child appears to have no holder (F, W)",
        DEPLOYS,
        200,
    ),
    of(
        "survivor by one's own view",
        "members disagree on which duplicate survives (R8)",
        Over::Test(duplicates::survivors_do_not_depend_on_the_owners_in_a_view),
        1,
    ),
    of(
        "gives way to what only starts",
        "a running instance yields to one that is not ready (R8)",
        Over::Test(duplicates::running_instance_does_not_yield_to_one_that_starts),
        1,
    ),
    of("fence margin zero", "there is no safety margin before lease expiry (R16)", STRICT, 100),
    of(
        "no time to stop in",
        "a child is not asked to stop until its lease deadline (R16)",
        STRICT,
        100,
    ),
    of(
        "renewal counts without its confirmation",
        "a deposed leader's acknowledgement extends a lease (R16, store)",
        STRICT,
        100,
    ),
    of(
        "restored store above is not noticed",
        "data lost in a restore is not written back (R15, store)",
        Over::Plan(plans::RESTORED_ABOVE),
        3,
    ),
    of("start bears no token", "a strict child gets no fencing token (R18)", STRICT, 5),
    of("claim is kept", "an unused lock is not released (R25)", STRICT, 20),
    of("quorum of one less", "a quorum needs one member too few (R17)", GOSSIP_QUORUM, 200),
    of(
        "lost members are not waited for",
        "a child starts while a lost member may still run it (R17)",
        QUORUM,
        100,
    ),
    of(
        "additions settle at once",
        "a new member starts children before it knows what is running (R6)",
        DEPLOYS,
        1_000,
    ),
    of(
        "start before its report is told",
        "a child can crash its member before peers know of the start (R11)",
        hub("poison"),
        20,
    ),
    of(
        "death strikes nobody",
        "member crashes do not count towards quarantine (R11)",
        hub("poison"),
        5,
    ),
    of(
        "crashes have nothing in common",
        "a child that crashes its member after its start is never found (R11)",
        hub("fatal-child"),
        5,
    ),
    of(
        "temporary start is not marked first",
        "a temporary child starts before its at-most-once marker is written (R5)",
        Over::Plan(plans::TEMPORARY_CRASH),
        5,
    ),
    of(
        "completed child starts again",
        "a normal exit is treated as a failure (R4)",
        hub("completed"),
        5,
    ),
    of("termination stops nothing", "a terminated child keeps running (R3)", hub("terminated"), 5),
    of(
        "later stage is not taken",
        "start and completion markers are ignored for a known version (R4, R5)",
        hub("completed"),
        10,
    ),
    of(
        "clock does not learn",
        "a new version may be lower than one already seen (R2)",
        Over::Profile(Profile::Core, BackendKind::Store),
        200,
    ),
    of(
        "lost record is not restored",
        "members do not restore their records after a wipe (R15)",
        store("store-faults"),
        50,
    ),
    of("handed-over state is not read", "a successor starts without state (R9)", DEPLOYS, 200),
    of(
        "handover is dropped while a member is down",
        "a holder discards its final state if an unrelated member has failed (R9)",
        Over::Test(states::drain_just_after_a_crash_hands_every_state_over),
        1,
    ),
    of(
        "handover is inherited once",
        "a restart after a failure lacks the handed-over state (R9)",
        Over::Test(states::handed_over_state_is_inherited_again_after_a_failure),
        1,
    ),
    of(
        "back-off starts over",
        "the restart delay does not grow (R11)",
        Over::Test(restarts::backoff_doubles_up_to_its_limit),
        1,
    ),
    of(
        "nothing is quarantined",
        "a failing child restarts forever (R11)",
        Over::Test(restarts::sixth_failure_begins_a_quarantine),
        1,
    ),
    of(
        "hanging start is left alone",
        "a hung start never times out (R10)",
        Over::Test(restarts::hanging_start_is_stopped_at_its_timeout),
        1,
    ),
    of("leaver takes children", "a leaving member starts children (R23)", hub("swarm"), 500),
    of(
        "leaves before its children",
        "a drain finishes before its children have stopped (R23)",
        DEPLOYS,
        200,
    ),
    of(
        "drain hides what moved",
        "a drain's result omits the moved children (R23)",
        Over::Test(drains::result_lists_each_child_as_moved),
        1,
    ),
    of(
        "want is never taken back",
        "a handover request remains after the move (R7)",
        hub("join"),
        20,
    ),
    of(
        "observers miss an end",
        "no event is emitted when a child is removed (R27)",
        hub("terminated"),
        5,
    ),
    of(
        "observers miss a departure",
        "no event is emitted when a member leaves (R27)",
        hub("leave"),
        5,
    ),
    of("answers twice", "a request gets two replies (L6)", hub("join"), 1),
    of(
        "overdue request is forgotten",
        "requests never time out while the backend is unavailable (L6)",
        store("store-faults"),
        50,
    ),
    of(
        "retries at once",
        "failed requests are retried without backoff (S17)",
        store("store-faults"),
        50,
    ),
    of(
        "looks again and again",
        "periodic reconciliation runs too often",
        Over::Test(starts::settled_cluster_handles_few_inputs_however_many_children_it_has),
        1,
    ),
    of(
        "write accepted in one's own hands",
        "a change is acknowledged before it is replicated (R3)",
        gossip("swarm"),
        50,
    ),
    of(
        "tombstone dropped at GC",
        "a returning member revives a terminated child (R19)",
        Over::Plan(plans::LONG_AWAY),
        3,
    ),
    of(
        "nobody contradicts",
        "a suspected member does not refute the suspicion (gossip)",
        gossip("netsplit"),
        20,
    ),
    of(
        "suspicion is death",
        "one lost probe marks a member as failed (gossip)",
        gossip("netsplit"),
        20,
    ),
    of(
        "comparison finds all equal",
        "anti-entropy never repairs missing records (gossip)",
        gossip("terminated"),
        20,
    ),
    of(
        "completion marks the newest version",
        "an old version's exit marks its replacement as completed (R4)",
        hub("at-once"),
        20,
    ),
    of(
        "state of the superseded is dropped",
        "the survivor never receives a duplicate's state (R9)",
        Over::Test(duplicates::survivor_receives_the_state_of_its_duplicate),
        1,
    ),
    of(
        "release forgets failures",
        "a move ends a child's quarantine (R11)",
        Over::Test(restarts::quarantine_survives_a_drain),
        1,
    ),
    of(
        "release never runs out",
        "a handover that is not accepted never times out (R7)",
        Over::Plan(plans::RELEASE_NOT_TAKEN),
        20,
    ),
    of(
        "mass loss is not waited for",
        "the first member to rejoin after an outage starts all children (R22)",
        Over::Test(starts::first_member_to_rejoin_after_an_outage_takes_nothing_over),
        1,
    ),
    of(
        "claims are not doubted after a gap",
        "a child keeps running after its lock is deleted (R25)",
        Over::Plan(plans::CLAIM_GONE_IN_A_GAP),
        3,
    ),
    of(
        "namesake's former start stays",
        "two processes with one name own the same children (R13)",
        Over::Plan(plans::NAMESAKE_IN_A_GAP),
        5,
    ),
    of(
        "drained holder ranks as before",
        "a successor yields to the draining instance that it replaces (R8)",
        Over::Test(drains::start_first_child_starts_once_more_and_is_never_down),
        1,
    ),
    of(
        "who was away is believed",
        "peers accept an isolated member's failure reports (gossip)",
        gossip("netsplit"),
        20,
    ),
    of(
        "starts have no limit",
        "a member starts more children at once than `max_starts` allows (R52)",
        Over::Test(starts::member_starts_only_as_many_children_at_once_as_its_limit),
        1,
    ),
    of(
        "marker names no checkpoint",
        "an older checkpoint ends the wait for a missing one (R9)",
        Over::Profile(Profile::DataLoss, BackendKind::Store),
        2_000,
    ),
    of(
        "pause survives one change",
        "two changes on the other side of a partition undo a pause (R32)",
        Over::Profile(Profile::Available, BackendKind::Gossip),
        2_000,
    ),
    of(
        "response is never overtaken",
        "a response brings a collected record back (R19)",
        Over::Saved("hub-read-overtaken-by-collection"),
        1,
    ),
    of(
        "moves get no turn",
        "hanging children block every move to a member with one place for starts (R52)",
        Over::Saved("hanging-starts-block-move"),
        1,
    ),
    of(
        "any start ends the turn of a move",
        "the restarts of a failing child use up the turn of a move (R52)",
        Over::Test(starts::move_waits_for_one_start_timeout_although_a_failing_child_restarts),
        1,
    ),
    of(
        "cordoned member offers what it rejects",
        "the members plan a move that never happens (R21, R23)",
        Over::Saved("cordoned-member-offers-rejected-child"),
        1,
    ),
    of(
        "feed is trusted after a loss",
        "an orphan starts before a slow feed has delivered its state (R9, R15)",
        Over::Test(states::member_with_a_slow_feed_inherits_what_was_stored_after_a_wipe),
        1,
    ),
    of(
        "recipient has no state",
        "a child starts empty after its forwarding has expired (R9, R21)",
        Over::Test(states::start_after_an_expired_forwarding_inherits_the_state_of_the_recipient),
        1,
    ),
    of(
        "first checkpoints tie",
        "an unacknowledged first checkpoint wins against that of the successor (R9)",
        Over::Test(
            states::acknowledged_first_checkpoint_wins_against_that_of_an_isolated_predecessor,
        ),
        1,
    ),
];
