//! A snapshot of all nodes in steady state. It is plain data so that tests can construct it.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, MemberName},
    node::{PendingReason, Status},
    record::{Stage, Stamp},
};

use crate::{
    invariant::{Allowance, Allowances},
    observed_state::Picture,
    oracle::{Expected, Oracle},
    plan::roles::{is_client, votes},
};

/// The number of observed member crashes after which a child may be quarantined. The real limit is
/// three, but a crash between announcing a start and starting is not observed.
pub(crate) const STRIKES: usize = 2;
const FAILURES: u32 = 5;

/// A snapshot of the cluster for checking steady-state invariants.
#[derive(Debug)]
pub struct Rest<'a> {
    /// The state of the cluster.
    pub picture: &'a Picture,
    /// The expected state, derived from client requests and replies.
    pub oracle: &'a Oracle,
    /// The state reported by each running member.
    pub nodes: BTreeMap<MemberName, NodeView>,
    /// The process that holds each child's lock, if the backend is a store.
    pub claims: Option<BTreeMap<ChildId, (BootId, FencingToken)>>,
}

/// The cluster state as one node reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeView {
    /// The members that the node lists as active.
    pub members: BTreeSet<BootId>,
    /// The active members that are cordoned and get no new children.
    pub cordoned: BTreeSet<BootId>,
    /// The hash of the node's placement view (R6).
    pub view: u64,
    /// The hash of the node's child specs.
    pub specs: u64,
    /// The node's cluster-wide list of children.
    pub children: BTreeMap<ChildId, Listed>,
    /// The node's record and owner for every child ever requested.
    pub known: BTreeMap<ChildId, Known>,
    /// Any mismatch between the node's listings and the events that it emitted.
    pub told_else: Option<String>,
}

/// One node's record and computed owner of a child.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Known {
    /// The version of the child's spec, and whether it is neither terminated nor completed.
    pub record: Option<(Stamp, bool)>,
    /// The member to which this node assigns the child.
    pub owner: Option<MemberName>,
}

/// A child as a node lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The member listed as running the child.
    pub member: Option<MemberName>,
    /// The child's listed status.
    pub status: Status,
}

impl Rest<'_> {
    /// Whether every node knows the child as a live, uncompleted spec (`Some(true)`), none does
    /// (`Some(false)`), or they differ.
    pub fn is_present(&self, child: &ChildId) -> Option<bool> {
        let mut says = self.nodes.values().map(|node| {
            node.known.get(child).and_then(|known| known.record).is_some_and(|(_, live)| live)
        });
        let first = says.next()?;
        says.all(|other| other == first).then_some(first)
    }

    /// Returns whether every node lists the child as paused.
    pub(crate) fn is_paused(&self, child: &ChildId) -> bool {
        self.nodes
            .values()
            .all(|node| node.children.get(child).is_some_and(|it| it.status == Status::Paused))
    }

    /// Returns whether every node lists the child as idle, and that is allowed.
    pub(crate) fn is_idle(&self, child: &ChildId) -> bool {
        let mut listed = self.nodes.values().map(|node| node.children.get(child));
        self.oracle.allows_idle() && listed.all(|it| it.is_some_and(|it| it.status == Status::Idle))
    }

    /// Returns whether every node knows that a temporary child has used its only start (R5).
    pub fn is_spent(&self, child: &ChildId) -> bool {
        self.nodes.values().all(|node| {
            let record = node.known.get(child).and_then(|known| known.record);
            record.is_some_and(|(stamp, _)| matches!(stamp.stage, Stage::Spent(_)))
        })
    }

    /// Returns whether all nodes agree that the child has no owner because each member is cordoned, or has a role that
    /// cannot run it (R17).
    pub fn nobody_may_run(&self, child: &ChildId) -> bool {
        let needs_voter = self.oracle.may_need_quorum(child);
        let is_excluded = |name| is_client(name) || (needs_voter && !votes(name));
        let has_wrong_role = |boot: &BootId| {
            self.picture.hosts.iter().any(|(name, it)| it.boot == *boot && is_excluded(name))
        };
        self.nodes.values().all(|node| {
            let known = node.known.get(child);
            known.is_some_and(|known| known.owner.is_none())
                && node.members.iter().all(|it| node.cordoned.contains(it) || has_wrong_role(it))
        })
    }

    /// Returns whether the child waits for more members than exist, either for its quorum (R17) or
    /// for the minimum cluster size (R12).
    pub fn is_short_of_members(&self, child: &ChildId) -> bool {
        let voters = self.nodes.keys().filter(|it| votes(it)).count();
        let serving = self.nodes.keys().filter(|it| !is_client(it)).count();
        self.nodes.values().filter_map(|it| it.children.get(child)).any(|it| match &it.status {
            Status::Pending { why: PendingReason::NoQuorum { size } } => {
                size.get() as usize > voters
            }
            Status::Pending { why: PendingReason::WaitingForMembers { want, .. } } => {
                *want as usize > serving
            }
            _ => false,
        })
    }

    /// Returns the reasons why the child need not keep running.
    pub(crate) fn failure_allowances(&self, child: &ChildId) -> Allowances {
        failure_allowances(child, self.picture, self.oracle)
    }

    /// Returns whether the child can be expected to run and stay running.
    pub fn is_healthy(&self, child: &ChildId) -> bool {
        is_healthy(child, self.picture, self.oracle)
    }
}

/// Returns whether a child is expected to keep running. Every spec that it might have must be
/// healthy, and it must have too few failures and member crashes to be quarantined (R11).
pub fn is_healthy(child: &ChildId, picture: &Picture, oracle: &Oracle) -> bool {
    failure_allowances(child, picture, oracle).is_empty()
}

fn failure_allowances(child: &ChildId, picture: &Picture, oracle: &Oracle) -> Allowances {
    let struck = picture.strikes.get(child).is_some_and(|boots| boots.len() >= STRIKES);
    let failed = picture.failures.get(child).is_some_and(|count| *count >= FAILURES)
        || picture.has_exceeded_failure_timeout(child);
    let by_spec = match oracle.expected(child) {
        Expected::Present(plan) => plan.is_healthy(),
        Expected::Absent => true,
        Expected::Open => {
            let mut plans = oracle.changes(child).iter().filter_map(|change| change.wanted);
            plans.all(|plan| plan.is_healthy())
        }
    };
    Allowance::FailingChild.when(failed || !by_spec)
        | Allowance::CrashedAtStart.when(struck)
        | Allowance::CrashSuspect.when(oracle.suspects.contains(child))
}
