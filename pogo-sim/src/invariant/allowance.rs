//! The allowances: the situations in which an invariant accepts a breach of its rule.
//!
//! Each one cites the rule that limits the guarantee. A plan in `corpus/` names it in a line `# needs: NAME`, and a test
//! checks that this plan fails without it.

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

    // Duplicates.
    StartFirst "start-first"
        "The successor of a start-first child starts while the holder's instance runs (R7)."
    RestartInPlace "restart-in-place"
        "A holder restarts its child without a new decision about ownership (R11)."
    NameLost "name-lost"
        "A member that cannot rejoin under its name stops its instances, but no peer can wait for that (R13)."
    DeclaredFailed "declared-failed"
        "A member starts the children of a peer that it has declared failed, although that peer may be alive (R6)."
    JustMet "just-met"
        "When two members meet, one can decide on a start before the report of the other instance has arrived (R8)."
    DelayedStart "delayed-start"
        "A start waits for its report, so a fault can delay it until its member's view has changed (R11)."
    ViewSettleExpired "view-settle-expired"
        "If a fault or a slow backend keeps the views from agreeing, an owner starts its orphans after `view_settle` (R6)."
    CordonInPartition "cordon-in-partition"
        "If a partition hides a change of a cordon or a prepared start, two members can own one child (R23)."
    DuplicateMoved "duplicate-moved"
        "One of two duplicates can be released to a member that cannot know of the other (R7)."
    LateRecipientReport "late-recipient-report"
        "The hash owner may duplicate a balanced available child if the recipient's report is late (R21)."
    SupersededByState "superseded-by-state"
        "An entry that an instance has not inherited supersedes it, even if no other instance runs (R9)."
    OutdatedReport "outdated-report"
        "Members rank duplicates by reports, which may describe an instance that has ended (R8)."
    ConnectTimeout "connect-timeout"
        "A partition does not heal while the network's delay makes every connection attempt time out (R8)."

    // Placement.
    FormerOwner "former-owner"
        "A member completes a start or takes a release although it has just ceased to be the owner (R7)."
    TemporaryChild "temporary-child"
        "A temporary child runs on the member that has reserved its single start, and never moves (R5)."
    CordonedHolder "cordoned-holder"
        "A cordoned member keeps and retries its children (R23)."
    RejectedChild "rejected-child"
        "A child does not move to a member that rejects it (R31)."
    BalancedOrphan "balanced-orphan"
        "A balanced child without a holder is placed anew (R21)."
    ReleasedChild "released-child"
        "The wait after a mass loss does not delay a child that a peer has released or forwarded (R7, R21, R22)."
    NoEligibleMember "no-eligible-member"
        "A child waits while every member that could run it is cordoned (R23)."
    TooFewMembers "too-few-members"
        "A child waits while the cluster is smaller than its quorum or than `min_members` (R12, R17)."
    StopAfterFault "stop-after-fault"
        "A fault or a slow network can end a lease or quorum, or delay the change that stops an instance (R15, R16, R17)."
    GroupAfterFault "group-after-fault"
        "After a fault or an expired deadline, the holders of a group may not see each other's stops (R30)."
    DrainDuringFault "drain-during-fault"
        "A fault can hide a child's end from its holder until a drain has stopped it, and the result then omits it (R23)."
    ChangedDuringDrain "changed-during-drain"
        "If a client pauses or replaces a child during its move, the drain no longer hands it over or lists it (R23, R32)."
    RouteInFlight "route-in-flight"
        "A call waits until its member has the report of the new instance (R29)."

    // Failures.
    FailingChild "failing-child"
        "A child that keeps failing or exiting is restarted with backoff, or is quarantined (R11)."
    CrashedAtStart "crashed-at-start"
        "A child is quarantined if members keep crashing as it starts (R11)."
    CrashSuspect "crash-suspect"
        "A child that ran at four successive crashes waits for its turn, or is quarantined (R11)."
    UnobservedCrashes "unobserved-crashes"
        "A crash that no peer observes is not counted, so its cause is never quarantined (R11)."
    CountersLost "counters-lost"
        "A member counts a child's failures from zero unless it gets a usable release that has them, and skips some while it leaves (R4, R11, R17, R31)."
    LoadsChanged "loads-changed"
        "If a failing child completes, moves or is rejected, the members rebalance the others (R21)."

    // Records.
    CollectedRecord "collected-record"
        "The record of an ended child is deleted after the retention (R19)."
    IndependentCollection "independent-collection"
        "On gossip, each member keeps the record of an ended child until every peer that it knows has it (R19)."
    MissedStartMarker "missed-start-marker"
        "A member that was unreachable can miss the start marker of a temporary child (R5)."
    ReplicaEnded "replica-ended"
        "A change is acknowledged when a second member has it, and that member can exit at once (R3)."
    DataLoss "data-loss"
        "A backend that loses data serves older records until a member writes its copy back (R15)."
    EndedChild "ended-child"
        "A child that a client has stopped, or that has completed, loses its listing, state and alarm (R4, R9)."

    // State.
    StateAfterFault "state-after-fault"
        "A fault or an expired deadline can destroy or hide a state that is not an acknowledged checkpoint (R9)."
    StateInFlight "state-in-flight"
        "A start that is already under way misses a state that a concurrent instance has just written (R6, R9)."
    UnmarkedState "unmarked-state"
        "If a member shuts down before it has marked a handover as used, it reports a loss instead (R9)."
    UnstoredState "unstored-state"
        "A state that the backend refuses keeps its child on the holder, and is lost if the child is paused (R30)."
    ReplacedState "replaced-state"
        "An operator's state takes the place of the states that were written before it (R41)."
    OverriddenHold "overridden-hold"
        "A client's change wins against the hold of a replacement, so a concurrent writer's state can become a fork (R9, R41)."
    CollectedFork "collected-fork"
        "If a disk brings back a replaced entry after its fork was collected, the entry is retained and reported again (R9, R19)."
    UnreplicatedWrite "unreplicated-write"
        "Without a store, a write reaches only the members to which its writer is connected (R3, R9)."
    ForkedHistory "forked-history"
        "If two instances or replacements have written without seeing each other, either history may win (R9, R35, R41)."
    SurvivorChanged "survivor-changed"
        "The state of a superseded instance names one survivor, which a client, a failure or a third instance can stop (R8, R9)."
    MissedStop "missed-stop"
        "A member that has missed a stop continues the ended life, with its alarm (R9, R35)."
    UnknownMember "unknown-member"
        "Without a store, a replacement fences an available child only on the members that its member knows (R41)."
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

    pub(super) fn insert(&mut self, allowance: Allowance) {
        *self = *self | allowance.when(true);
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
