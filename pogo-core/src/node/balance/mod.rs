//! The load bound, groups and preferences (R21).
//!
//! A child is *balanced* if the cluster has a load bound or its spec has a soft placement rule.
//! Exactly one member decides where such a child goes:
//!
//! * The holder of an instance keeps it, or *offers* it to another member in its report.
//! * The hash owner of an orphan starts it, or *forwards* it to another member with a release.
//!
//! All members run the same planner on their own copy of the reports, and execute only their own
//! part of the plan. If the copies differ, the result is at worst an extra move.

mod conflicts;
mod loads;
mod orphans;
mod ownership;
mod planner;
mod policy;
mod reasons;
mod rebalance;
mod schedule;

use self::{loads::Loads, policy::Policy, schedule::Schedule};
use crate::id::ChildId;

/// A node's balancing state. It holds nothing for children that are not balanced.
#[derive(Debug, Clone, Default)]
pub(super) struct Balancer {
    policy: Policy,
    /// Whether a member has changed since `policy` was computed.
    is_policy_stale: bool,
    loads: Loads,
    /// The children that have become balanced and are not in `loads` yet.
    arrivals: Vec<ChildId>,
    schedule: Schedule,
    /// Whether the start of a quorum orphan is waiting for views to agree.
    awaits_views: bool,
}
