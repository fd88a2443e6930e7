//! The row protocol, which stores an entity as one row that any number of runs may load.
//!
//! `pogo-runtime/src/host` implements it (R44). The channels, inboxes and tickets in this model are the product's own.
//!
//! # Protocol
//!
//! 1. A run loads its row once, before it answers any request or probe. It never reloads.
//! 2. Each write sets a random *tag*, and requires the previous one. The gate (R38) only compares the tag, or checks that the
//!    row is still missing. Both are *commits*, and a run has one in flight at a time.
//! 3. A mismatch or an unknown outcome ends the run. Only a mismatch means "not applied". A commit is never repeated.
//! 4. The store has an *epoch*, a counter that advances every few minutes. A load reads the epoch and the row in one
//!    snapshot. A clock cannot replace the epoch, because it can be set back.
//! 5. A vacant run deletes its row by writing a *tombstone*, with a new tag and the store's current epoch.
//! 6. A purge removes a tombstone of an earlier epoch, if its tag is unchanged. The same transaction raises the stored
//!    *horizon* to that epoch.
//! 7. An insert requires a load from an epoch after the horizon. Its transaction reads the horizon *after* it has inserted
//!    the row, in a new snapshot, and undoes the insert if the load is too old.
//! 8. A commit succeeds only when all that it has seen is replicated. So does a load that finds no row, because a failover
//!    could undo its epoch. So does every load of an available kind, whose replies skip the gate.
//! 9. A sender's confirmation passes the gate even if the kind is available.
//!
//! # Model
//!
//! One entity has two runs at a time, or three in the soak tier. Runs start and end any number of times. A commit can be lost,
//! take effect at any later time, or lose its response. A failover can undo all that is not replicated. The entity plays one
//! [`Role`]: it receives a message, sends one, or serves a call. It begins without a row, or with the state of an earlier life.
//!
//! The model has no sessions or shards, and no minimum age of a tombstone, so safety depends on none of them. It omits alarms,
//! watches, keys, start markers, refusals by a full store, and commits that cover several turns.

mod callee;
mod receiver;
mod sender;
mod store;
mod world;

use pogo_test_support::by_tier;

use self::{
    callee::Callee,
    receiver::Receiver,
    sender::Sender,
    world::{Role, World},
};
use super::{assert_safe, explore};

const REPEATED: &str = "a handler took effect twice, or although its result denies that";
const LOST: &str = "a change was lost after it had been revealed";
const STALE: &str = "a read returns an outdated state";
const LEAKED: &str = "a result is never forgotten";
const BLOCKED: &str = "a new run cannot insert its row";
const SELF_FENCED: &str = "a run is ended by its own write";

/// A deviation from the protocol, in the order of its rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Flaw {
    RunReloads,
    WriteIgnoresTheTag,
    GateIgnoresTheTag,
    TagIsACounter,
    GateOverlapsAWrite,
    UnknownMeansNotApplied,
    CommitIsRepeated,
    EpochIsAClock,
    EpochIsReadAfterTheRow,
    DeletionLeavesNoTombstone,
    TombstoneHasTheEpochOfItsLoad,
    PurgeIgnoresTheTag,
    PurgeIncludesTheCurrentEpoch,
    PurgeKeepsTheHorizon,
    InsertIsAllowedAtTheHorizon,
    HorizonIsReadBeforeTheInsert,
    WriteSkipsReplication,
    GateSkipsReplication,
    LoadOfMissingRowSkipsReplication,
    UngatedLoadSkipsReplication,
}

/// The entity at the start of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Origin {
    Missing,
    Existing,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    flaw: Option<Flaw>,
    origin: Origin,
    runs: usize,
    last_epoch: u8,
    has_failovers: bool,
    /// Whether replies pass the gate. Those of an available kind do not.
    is_gated: bool,
}

impl Setup {
    const SMALL: Self = Self {
        flaw: None,
        origin: Origin::Missing,
        runs: 2,
        last_epoch: 1,
        has_failovers: false,
        is_gated: true,
    };

    fn has(self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn explore<R: Role>(self) -> Result<usize, &'static str> {
        explore(World::<R>::new(self))
    }

    fn assert_holds<R: Role>(self) {
        let one_life = Self { has_failovers: true, ..self };
        let two_lives = Self {
            origin: Origin::Existing,
            last_epoch: 2,
            has_failovers: by_tier(false, true),
            ..self
        };
        let three_runs = by_tier(None, Some(Self { runs: 3, ..self }));

        for setup in [one_life, two_lives].into_iter().chain(three_runs) {
            println!("{setup:?}");
            assert_safe(World::<R>::new(setup), 1_000);
        }
    }

    fn assert_violates<R: Role>(self, flaw: Flaw, invariant: &str) {
        assert_eq!(Self { flaw: Some(flaw), ..self }.explore::<R>(), Err(invariant), "{flaw:?}");
    }
}

#[test]
fn received_message_takes_effect_once_and_has_a_true_result() {
    Setup::SMALL.assert_holds::<Receiver>();
}

#[test]
fn message_to_an_available_kind_takes_effect_once_and_has_a_true_result() {
    Setup { is_gated: false, ..Setup::SMALL }.assert_holds::<Receiver>();
}

#[test]
fn sent_message_and_its_result_take_effect_once() {
    Setup::SMALL.assert_holds::<Sender>();
}

#[test]
fn call_takes_effect_at_most_once_and_has_a_true_result() {
    Setup::SMALL.assert_holds::<Callee>();
}

#[test]
fn each_safeguard_of_commits_is_necessary() {
    let setup = Setup::SMALL;
    setup.assert_violates::<Receiver>(Flaw::RunReloads, REPEATED);
    setup.assert_violates::<Sender>(Flaw::WriteIgnoresTheTag, REPEATED);
    setup.assert_violates::<Sender>(Flaw::GateIgnoresTheTag, STALE);
    setup.assert_violates::<Sender>(Flaw::GateOverlapsAWrite, SELF_FENCED);
    setup.assert_violates::<Callee>(Flaw::UnknownMeansNotApplied, REPEATED);
    setup.assert_violates::<Callee>(Flaw::CommitIsRepeated, REPEATED);
}

#[test]
fn each_safeguard_of_deletions_is_necessary() {
    for flaw in [
        Flaw::EpochIsAClock,
        Flaw::EpochIsReadAfterTheRow,
        Flaw::DeletionLeavesNoTombstone,
        Flaw::TombstoneHasTheEpochOfItsLoad,
        Flaw::PurgeKeepsTheHorizon,
        Flaw::InsertIsAllowedAtTheHorizon,
        Flaw::HorizonIsReadBeforeTheInsert,
    ] {
        Setup::SMALL.assert_violates::<Receiver>(flaw, REPEATED);
    }
    Setup::SMALL.assert_violates::<Receiver>(Flaw::PurgeIncludesTheCurrentEpoch, BLOCKED);

    let existing = Setup { origin: Origin::Existing, ..Setup::SMALL };
    existing.assert_violates::<Sender>(Flaw::PurgeIgnoresTheTag, LOST);
}

#[test]
fn each_safeguard_of_failovers_is_necessary() {
    let setup = Setup { has_failovers: true, ..Setup::SMALL };
    setup.assert_violates::<Receiver>(Flaw::TagIsACounter, STALE);
    setup.assert_violates::<Receiver>(Flaw::WriteSkipsReplication, LOST);
    setup.assert_violates::<Sender>(Flaw::GateSkipsReplication, REPEATED);
    setup.assert_violates::<Receiver>(Flaw::LoadOfMissingRowSkipsReplication, REPEATED);

    let ungated = Setup { is_gated: false, ..setup };
    ungated.assert_violates::<Receiver>(Flaw::UngatedLoadSkipsReplication, REPEATED);
}
