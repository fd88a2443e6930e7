//! The allowances: the situations in which an invariant accepts a breach of its rule.
//!
//! Each one cites the rule that limits the guarantee. A plan in `corpus/` names it in a line `# needs: NAME`, and a test
//! checks that this plan fails without it. The list only shrinks: a new guarantee is a promise, which has no allowances.

use std::ops::BitOr;

macro_rules! allowances {
    ($($variant:ident $name:literal $reason:literal)*) => {
        /// A situation in which Pogo does not guarantee what an invariant otherwise requires.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Allowance {
            $(#[doc = $reason] $variant,)*
        }

        impl Allowance {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(crate) const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(crate) const fn reason(self) -> &'static str {
                match self {
                    $(Self::$variant => $reason,)*
                }
            }
        }
    };
}

allowances! {
    // Deadlines and exclusivity.
    StalledProcess "stalled-process"
        "A paused or slow process cannot meet a deadline, so only fencing stops its instances (R16, R18)."
    BlockedInstance "blocked-instance"
        "An instance that blocks its thread cannot be stopped, and is reported as stuck instead (R16)."
    ClockJump "clock-jump"
        "A forward jump of a member's monotonic clock shortens its waits (R17)."
    RestoredClaims "restored-claims"
        "For one lease time, a store that is restored under its old id may grant a claim that is in use (R18)."
    DuplicateVoter "duplicate-voter"
        "Members count names, so a second process with a voter's name can complete a second quorum (R17)."
    RestartInPlace "restart-in-place"
        "A holder restarts its child without a new decision about ownership (R11)."

    // Placement.
    TemporaryChild "temporary-child"
        "A temporary child runs on the member that has reserved its single start, and never moves (R5)."
    CordonedHolder "cordoned-holder"
        "A cordoned member keeps and retries its children (R23)."
    NoEligibleMember "no-eligible-member"
        "A child waits while every member that could run it is cordoned (R23)."
    TooFewMembers "too-few-members"
        "A child waits while the cluster is smaller than its quorum or than `min_members` (R12, R17)."

    // Failures.
    FailingChild "failing-child"
        "A child that keeps failing or exiting is restarted with backoff, or is quarantined (R11)."
    CrashedAtStart "crashed-at-start"
        "A child is quarantined if members keep crashing as it starts (R11)."
    CrashSuspect "crash-suspect"
        "A child that ran at four successive crashes waits for its turn, or is quarantined (R11)."
    UnobservedCrashes "unobserved-crashes"
        "A crash that no peer observes is not counted, so its cause is never quarantined (R11)."

    // Records.
    CollectedRecord "collected-record"
        "The record of an ended child is deleted after the retention (R19)."
    IndependentCollection "independent-collection"
        "On gossip, each member keeps the record of an ended child until every peer that it knows has it (R19)."
    MissedStartMarker "missed-start-marker"
        "A member that was unreachable can miss the start marker of a temporary child (R5)."
    ReplicaEnded "replica-ended"
        "A change is acknowledged when a second member has it, and that member can exit at once (R3)."
    UnstoredState "unstored-state"
        "A state that the backend refuses keeps its child on the holder, and is lost if the child is paused (R30)."
}

impl Allowance {
    /// Returns a set with this allowance if it `applies`, and the empty set otherwise.
    pub(crate) fn when(self, applies: bool) -> Allowances {
        Allowances(u128::from(applies) << self as u32)
    }
}

/// The allowances that apply to one check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Allowances(u128);

impl Allowances {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub(super) const fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns this set if it `applies`, and the empty set otherwise.
    pub(super) const fn when(self, applies: bool) -> Self {
        if applies { self } else { Self::NONE }
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Allowance> {
        Allowance::ALL.iter().copied().filter(move |it| self.0 & it.when(true).0 != 0)
    }
}

impl BitOr for Allowances {
    type Output = Self;

    fn bitor(self, rhs: Self) -> Self {
        Self(self.0 | rhs.0)
    }
}

/// Returns the name of each allowance, with a sentence that cites the rule behind it.
pub fn allowances() -> impl Iterator<Item = (&'static str, &'static str)> {
    Allowance::ALL.iter().map(|it| (it.name(), it.reason()))
}
