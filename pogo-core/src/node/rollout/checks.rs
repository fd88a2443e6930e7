//! The checks that halt a rolling update (R31).

use std::{fmt, time::Duration};

use super::{healthy_holder, new_rejections, predates};
use crate::{
    id::{ChildId, MemberName},
    membership::Role,
    node::{Inspect, Node, StopDelay, child::Child},
};

/// How long after its join a member waits for its share of the children. A move can be blocked indefinitely.
const TRIAL: Duration = Duration::from_secs(60);

/// A member that cannot run children which an earlier member runs. `Display` gives the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RejectingMember {
    /// The member's name.
    pub name: MemberName,
    /// Whether this is the local member.
    pub is_me: bool,
    count: usize,
    first: ChildId,
    reason: String,
}

impl fmt::Display for RejectingMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, first, reason, .. } = self;
        write!(
            f,
            "it cannot run {count} of the children that earlier members run, such as {first}: {reason}. Roll this member \
             back, repair it, or cordon it"
        )
    }
}

impl Inspect<'_> {
    /// Returns the members that newly reject children, sorted by name. An operator dismisses one with a cordon.
    pub(crate) fn rejecting_members(self) -> Vec<RejectingMember> {
        let node = self.node();
        let mut found = Vec::new();
        for member in node.members.iter().filter(|it| !it.rejected.is_empty()) {
            let is_dismissed = member.keeps() && !member.failures.probation;
            let mut rejections = new_rejections(node, member);
            let Some(first) = rejections.next().filter(|_| !is_dismissed) else { continue };
            found.push(RejectingMember {
                name: member.info.id.name.clone(),
                is_me: member.info.id.boot == node.boot,
                count: 1 + rejections.count(),
                first: first.id.clone(),
                reason: first.reason.to_owned(),
            });
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        found
    }

    /// Returns whether this member has just joined, and has yet to show that it can run its share of the children.
    pub(crate) fn is_on_trial(self) -> bool {
        let node = self.node();
        let Some(me) = node.members.get(node.boot) else { return true };
        if node.now.mono.since(node.rollout.synced_at) >= TRIAL {
            return false;
        }
        // A candidate with a seat owns its quorum children only once it votes (R42).
        let is_candidate = node.config.metadata.role() == Role::Voter && me.role != Role::Voter;
        let has_seat = self
            .quorum_health()
            .is_some_and(|it| it.is_admitting || it.unusable.contains_key(&me.info.id.name));
        (is_candidate && has_seat)
            || node.children.iter().any(|(_, child)| predates(child, me) && is_untried(node, child))
    }
}

fn is_untried(node: &Node, child: &Child) -> bool {
    if child.suspension().is_some() || child.is_temporary() {
        return false;
    }
    if child.is_rejected_by(node.boot) {
        // The rejection counts only once the child runs elsewhere again.
        let fails_elsewhere = child.reports().any(|it| it.report.failures > 0);
        return !fails_elsewhere && healthy_holder(node, child).is_none();
    }
    if let Some(local) = child.local() {
        return local.is_unproven();
    }
    child.owner() == Some(node.boot)
        && child.reports().any(|it| {
            let stays = node.members.keeps(it.by)
                || it.is_stuck()
                || matches!(it.report.stop_delay(), Some(StopDelay::Busy | StopDelay::Storage));
            it.report.failures == 0 && !stays
        })
}
