//! The types that describe children, members and placement to applications and tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroU32,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::status_json::StatusJson;
use crate::{
    id::{BootId, ChildId, FencingToken, Generation, Kind, MemberId, MemberName},
    membership::MemberStatus,
    node::{StopDelay, wire::reasons::StartWait},
    placement::cost_in,
    shard,
    shell::retire_command,
    spec::{AppStatus, Labels},
};

/// A child's status as seen by one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChildInfo {
    /// The child's id.
    pub id: ChildId,
    /// The name of the child's implementation.
    pub kind: Kind,
    /// The member that has an instance of the child.
    pub member: Option<MemberName>,
    /// The address that the child advertises.
    pub endpoint: Option<String>,
    /// The child's life cycle state.
    pub status: Status,
    /// The fencing token, if the child is strict.
    pub token: Option<FencingToken>,
    /// Restarts of this spec after failures.
    pub restarts: u32,
    /// Whether the child has failed and has not yet run for the restart window (one minute by default) since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed_recently: bool,
    /// The latest failure of this spec. It stays after the child has recovered, and follows it in a planned move. A pause, or
    /// the crash of its member, clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Box<LastFailure>>,
    /// The number of changes to the spec, for display only.
    pub generation: Generation,
    /// Whether the status describes an instance of an earlier spec, which is about to be replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// The spec's labels, for display and filtering.
    pub labels: Labels,
    /// The application-defined status, such as whether a monitored service is up.
    #[serde(rename = "finding", default, skip_serializing_if = "Option::is_none")]
    #[doc(alias = "finding")]
    pub app_status: Option<AppStatus>,
    /// Why the child is unhealthy: its run says so, its alarm is overdue, or it is idle and its checkpoint is lost or
    /// cannot be decoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy: Option<String>,
    /// Why a starting child waits: the backend does not grant its claim (lock), its checkpoint is missing, or its member
    /// limits the concurrent starts of its kind. A child also has a reason while it is paused only for a replacement of its state. For a pending child, this
    /// is a more specific reason than that of its status, for example that no voter has its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

/// The latest failure of a child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LastFailure {
    /// The cause, such as `failed: 401 Unauthorized`.
    pub reason: String,
    /// The time on the clock of the child's member, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the child has attributed the failure to its customer. It is then no problem of the cluster.
    pub is_customers: bool,
}

impl ChildInfo {
    /// Describes a child of the first generation that has no member, labels or failures.
    #[doc(hidden)]
    pub fn new(id: ChildId, kind: Kind, status: Status) -> Self {
        Self {
            id,
            kind,
            member: None,
            endpoint: None,
            status,
            token: None,
            restarts: 0,
            failed_recently: false,
            last_failure: None,
            generation: Generation::new(1),
            outdated: false,
            labels: Labels::default(),
            app_status: None,
            unhealthy: None,
            waits_for: None,
        }
    }

    /// Returns whether the child has attributed its latest failure to its customer.
    pub fn has_customer_failure(&self) -> bool {
        self.last_failure.as_ref().is_some_and(|failure| failure.is_customers)
    }

    /// Returns why the child has not started yet, or `None` if nothing holds it back.
    ///
    /// Errors of calls and waits, the log and `pogo status` all show this text.
    pub fn wait_reason(&self) -> Option<String> {
        if let Status::Pending { why } = &self.status {
            return self.waits_for.clone().or_else(|| Some(why.to_string()));
        }
        self.waits_for.clone()
    }

    /// Returns whether the child only waits because its member limits the concurrent starts of its kind. That wait ends by itself.
    pub fn awaits_turn(&self) -> bool {
        self.waits_for.as_deref().map(StartWait::parse) == Some(StartWait::Turn)
    }

    /// Returns the [cost](crate::spec::ChildSpec::cost) that the child's spec declares.
    pub fn cost(&self) -> u16 {
        cost_in(&self.labels)
    }
}

/// The number of listed children of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KindCounts {
    /// The children in each status, by its [name](Status::name). A status that no child has is absent.
    pub by_status: BTreeMap<&'static str, u64>,
    /// The children that are [unhealthy](ChildInfo::unhealthy), in any status.
    pub unhealthy: u64,
    /// The children that have an instance on this member.
    pub local: u64,
}

/// The final outcome of a child that is no longer listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ending", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Ending {
    /// A client terminated the child.
    Terminated,
    /// The child exited successfully or called `finished`.
    Completed,
    /// The child failed and will not be restarted.
    Failed {
        /// The error message.
        reason: String,
    },
}

/// A child that has ended with a failure and will not be restarted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedChild {
    /// The child's id.
    pub id: ChildId,
    /// The member that ran the child, if it is known.
    pub member: Option<MemberName>,
    /// The error message.
    pub reason: String,
}

/// The life cycle state of a child.
///
/// In JSON, `Idle` and `Paused` have the state `stopping` and an additional field `suspended`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "StatusJson", into = "StatusJson")]
#[non_exhaustive]
pub enum Status {
    /// No member runs the child yet.
    Pending {
        /// The reason for the wait.
        why: PendingReason,
    },
    /// A member is starting the child.
    Starting,
    /// The child has reported that it is ready.
    Running,
    /// The child was told to stop and has not exited yet.
    Stopping,
    /// The child is stopping in order to start on another member.
    Moving {
        /// The destination member.
        to: MemberName,
    },
    /// The child failed and is waiting to be restarted.
    Backoff {
        /// The last failure.
        last: String,
    },
    /// The child keeps failing and is retried only at long intervals. `restart_child` retries it
    /// immediately.
    Quarantined {
        /// The last failure.
        last: String,
    },
    /// The child was aborted but has not ended, because it blocks a thread.
    Stuck,
    /// The child stopped for lack of requests, or is an on-demand child that failed to start. The next call or its alarm
    /// starts it with its stored state.
    Idle,
    /// The child was paused. It keeps its spec and state until it is resumed.
    Paused,
}

impl Status {
    /// All values that [`name`](Self::name) can return.
    pub const ALL_NAMES: [&str; 10] = [
        "pending",
        "starting",
        "running",
        "stopping",
        "moving",
        "backoff",
        "quarantined",
        "stuck",
        "idle",
        "paused",
    ];

    /// The names of the statuses of a child that is neither idle nor paused.
    pub const NAMES: [&str; 8] =
        ["pending", "starting", "running", "stopping", "moving", "backoff", "quarantined", "stuck"];

    /// Returns the name used in JSON, metrics and filters.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Pending { .. } => "pending",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Moving { .. } => "moving",
            Self::Backoff { .. } => "backoff",
            Self::Quarantined { .. } => "quarantined",
            Self::Stuck => "stuck",
            Self::Idle => "idle",
            Self::Paused => "paused",
        }
    }
}

/// The reason why a child has not started yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PendingReason {
    /// This member has not read its first snapshot.
    Joining,
    /// The cluster has not reached `min_members` yet.
    WaitingForMembers {
        /// The current number of members.
        have: u32,
        /// The required number of members.
        want: u32,
    },
    /// No live member offers the child's kind.
    NoMemberOffersKind {
        /// The child's kind.
        kind: Kind,
    },
    /// No live member has a label that the child requires.
    NoMemberHasLabel {
        /// The label's name.
        label: String,
        /// The value required.
        value: String,
    },
    /// No otherwise eligible member has this argument value on its allow-list.
    NoMemberAllows {
        /// The name of the argument.
        field: String,
        /// The child's value.
        value: String,
    },
    /// Every member that could run the child is cordoned, draining, joining or an observer. If
    /// [`ChildInfo::waits_for`] is set, it has the cause instead.
    NoMemberAvailable,
    /// A member joined, and the members do not agree on the member list yet.
    ViewSettling,
    /// More than half of the members disappeared after a backend outage. They may return.
    MassLoss,
    /// The child's owner has not reported a start yet.
    OwnerStarting {
        /// The member that placement selects.
        owner: MemberName,
    },
    /// Another member holds the child's claim (lock).
    ClaimHeld {
        /// The member that holds the claim.
        by: MemberName,
    },
    /// The child's member has crashed and `failover_delay` has not elapsed, or it has not rejoined since the store lost
    /// data.
    FailoverDelay,
    /// This member's lease has expired, or expires too soon to start a child.
    LeaseLapsed,
    /// This member cannot reach enough members for a quorum.
    NoQuorum {
        /// The quorum size, including this member.
        size: NonZeroU32,
    },
    /// The quorum is not a majority of the members, so both sides of a partition could reach it.
    QuorumTooSmall {
        /// The number of members, including failed ones that have not been forgotten.
        members: u32,
        /// The requested quorum size.
        size: NonZeroU32,
    },
    /// Unreachable members may still run the child. Their deadline for stopping it has not passed.
    HolderStops,
    /// An unreachable member may still run the child, and too few others have declared it failed.
    HolderMayRun {
        /// The unreachable member.
        member: MemberName,
    },
}

impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joining => f.write_str("this member is still loading the cluster state"),
            Self::WaitingForMembers { have, want } => {
                write!(f, "waiting for members {have}/{want}: start the others, or lower `min_members`")
            }
            Self::NoMemberOffersKind { kind } => {
                write!(f, "no live member offers kind {kind:?}: register it, or if it was removed, ")?;
                match shard::entity_kind(kind) {
                    Some(entities) => write!(f, "delete its entities with `{}`", retire_command(entities, None)),
                    None => write!(f, "delete its children with `{}`", retire_command(kind.as_str(), None)),
                }
            }
            Self::NoMemberHasLabel { label, value } => {
                write!(f, "no live member has {label}={value}: start one with that label, or change the spec")
            }
            Self::NoMemberAllows { field, value } => {
                write!(f, "no live member allows {field} {value:?}: add it to a member's allow-list, or change the spec")
            }
            Self::NoMemberAvailable => f.write_str(
                "every member that could run it is cordoned, on probation, draining, joining, or an observer: uncordon one with `pogo uncordon`, or start another",
            ),
            Self::ViewSettling => f.write_str("waiting for all members to see a new member"),
            Self::MassLoss => f.write_str(
                "more than half of the members disappeared at once; waiting for them to return. If they do not, restart them or wait for the failover",
            ),
            Self::OwnerStarting { owner } => write!(f, "waiting for {owner} to start it"),
            Self::ClaimHeld { by } => write!(f, "waiting for {by} to release the child's lock"),
            Self::FailoverDelay => {
                f.write_str("its member is gone; waiting for it to return")
            }
            Self::LeaseLapsed => f.write_str("this member cannot renew its lease with the backend: check the store and the connection to it"),
            Self::NoQuorum { size } => {
                write!(f, "no quorum: fewer than {size} voters are reachable and usable; start the missing voters, or repair the network. A new cluster needs all its voters")
            }
            Self::QuorumTooSmall { members, size } => write!(
                f,
                "a quorum of {size} is not a majority of {members} voters: raise the quorum, restart a member with `voter=no`, drain one, or run `pogo forget NAME` for each failed member that `pogo explain` lists"
            ),
            Self::HolderStops => {
                f.write_str("unreachable members may still run it; waiting for their stop deadline")
            }
            Self::HolderMayRun { member } => {
                write!(
                    f,
                    "{member} may still run it; waiting for more members to detect that member's failure. If this lasts, check for a partial network partition"
                )
            }
        }
    }
}

/// A cluster member as seen by the local member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct MemberView {
    /// The member's identity.
    pub id: MemberId,
    /// Whether the member is joining, active or draining.
    pub status: MemberStatus,
    /// Whether the member is excluded from receiving new children.
    pub cordoned: bool,
    /// Whether the member has cordoned itself for a while, because it crashed or stalled repeatedly.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probation: bool,
    /// Whether the member returned after it was forgotten. It is cordoned and part of no quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forgotten: bool,
    /// The member's relative share of children. An observer has weight 0.
    pub weight: u16,
    /// The labels that a spec's `require` is matched against.
    pub labels: Labels,
    /// The kinds that the member can run.
    pub kinds: BTreeSet<Kind>,
    /// The application's version.
    pub version: String,
    /// Whether this is the local member.
    pub is_me: bool,
    /// The member's network address, if the backend knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The advertised address of the member's HTTP API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// The names of the features that the member supports. Empty until a joining member has announced them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub features: BTreeSet<String>,
    /// Whether the member votes, and whether it is only a client.
    #[serde(default)]
    pub role: crate::membership::Role,
    /// The member's version of Pogo. `None` until a joining member has announced it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pogo_version: Option<String>,
}

/// Which children to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Listing {
    /// The children on this member.
    Local,
    /// All children in the cluster.
    Global,
}

/// An explanation of a child's placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Explanation {
    /// The child as this member sees it.
    pub child: ChildInfo,
    /// The member that placement selects, or `None` if no member is eligible.
    pub owner: Option<MemberName>,
    /// How the load bound, the child's group and its preferences apply, in words. Empty if the
    /// placement hash alone decides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement: Vec<String>,
    /// Eligible members in placement order, the owner first.
    pub order: Vec<MemberName>,
    /// Members that are not eligible, and why.
    pub excluded: Vec<(MemberName, Exclusion)>,
    /// Members that found that they cannot run this child, and why. They are not eligible either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<(MemberName, String)>,
    /// The member that keeps the child until it is no longer busy, if a move is waiting for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_on: Option<MemberName>,
    /// Why the child has not been stopped yet, if it has to move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_delay: Option<StopDelay>,
    /// The children that must be ready elsewhere first, if the stop waits for the child's `spread` group. At most ten are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_up_by: Vec<ChildId>,
    /// The due time of the child's alarm, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarm_at_ms: Option<u64>,
    /// The members that are cordoned for a while because they crashed or stalled repeatedly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_probation: Vec<MemberName>,
    /// The members that are cordoned because they returned after they were forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forgotten: Vec<MemberName>,
    /// The failed members that count against the child's quorum until they are forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_members: Vec<MemberName>,
    /// Every live member that reports the child, and the phase it reports.
    pub reports: Vec<(MemberName, String)>,
    /// The child's recent transitions on this member, oldest first. Each has the form
    /// `<Unix time> ms: <description>`.
    pub history: Vec<String>,
}

/// Why a member may not own a child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "exclusion", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Exclusion {
    /// The member is still reading its first snapshot.
    Joining,
    /// The member is leaving.
    Draining,
    /// The member accepts no new children.
    Cordoned,
    /// The member has weight 0.
    Observer,
    /// The member does not offer the child's kind.
    KindNotOffered,
    /// The member lacks a required label.
    LabelMissing {
        /// The label's name.
        label: String,
        /// The value required.
        value: String,
    },
    /// The member's allow-list does not contain this argument value.
    NotAllowed {
        /// The name of the argument.
        field: String,
        /// The child's value.
        value: String,
    },
    /// The child needs a quorum, and the member does not vote.
    NonVoter,
}

/// A preview of where a member's children would move if it left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeavePlan {
    /// The member that would leave.
    pub member: MemberName,
    /// The destination of each child.
    pub moves: Vec<(ChildId, MemberName)>,
    /// The children that no other member can run.
    pub unplaceable: Vec<ChildId>,
    /// The [costs](crate::spec::ChildSpec::cost) of the children in this plan. Those that cost 1 are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub costs: BTreeMap<ChildId, u16>,
}

/// The writes of one member that its backend has not acknowledged for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StuckWrites {
    /// The number of such writes.
    pub count: usize,
    /// How long the oldest one has waited.
    pub waited: Duration,
    /// The latest error of a write, or `None` if the backend is only slow.
    pub error: Option<String>,
}

/// The members that may own children, as seen by one member, with a digest for comparing views.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The members' boot ids, sorted.
    pub members: Vec<BootId>,
    /// The XXH3 hash of all member attributes that affect placement.
    pub digest: u64,
}
