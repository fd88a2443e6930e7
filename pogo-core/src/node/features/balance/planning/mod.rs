//! Plans the placement of balanced children. It takes the cluster state as an argument, and returns decisions.

mod conflicts;
mod loads;
mod ownership;
mod planner;
mod policy;
mod reasons;
mod rebalance;
mod schedule;

use self::{loads::Loads, planner::Planner, policy::Policy, schedule::Schedule};
pub(in crate::node) use self::{ownership::OfferChange, schedule::Readiness};
use crate::{
    id::{BootId, ChildId},
    node::{cluster::Members, table::Children},
    spec::Exclusivity,
};

/// The part of a node's state that balancing reads.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Cluster<'a> {
    pub(in crate::node) me: BootId,
    /// The exclusivity of the specs that set none.
    pub(in crate::node) exclusivity: Exclusivity,
    pub(in crate::node) children: &'a Children,
    pub(in crate::node) members: &'a Members,
}

impl<'a> Cluster<'a> {
    const fn planner(self, policy: &'a Policy) -> Planner<'a> {
        Planner { children: self.children, members: self.members, policy }
    }
}

/// Answers questions about balanced children.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Balance<'a> {
    cluster: Cluster<'a>,
    planner: Planner<'a>,
    loads: &'a Loads,
}

/// A node's balancing state. It holds nothing for children that are not balanced.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Balancer {
    policy: Policy,
    /// Whether a member has changed since `policy` was computed.
    is_policy_stale: bool,
    loads: Loads,
    /// The children that have become balanced and are not in `loads` yet.
    arrivals: Vec<ChildId>,
    schedule: Schedule,
    /// Whether the start of a quorum orphan is waiting for views to agree.
    pub(in crate::node) awaits_views: bool,
}

impl Balancer {
    pub(in crate::node) const fn over<'a>(&'a self, cluster: Cluster<'a>) -> Balance<'a> {
        Balance { cluster, planner: cluster.planner(&self.policy), loads: &self.loads }
    }
}
