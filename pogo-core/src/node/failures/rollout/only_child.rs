//! Lets a child try two other members if it keeps failing, and no other child shows that this member is the cause.
//!
//! That is the case if it is the only child of its kind, or if others of its kind still work here. The rejection is therefore *tentative*:
//! it is no evidence against this process, and its retry waits until the child has recovered.

use std::{collections::BTreeMap, time::Duration};

use super::{outages::has_store_failed_within, relocation::LASTING_FAILURE};
use crate::{
    id::ChildId,
    node::{
        ExitReason, Node,
        child::{Child, Evidence, Local, run},
        wire::reasons::Rejection,
    },
    placement::ChildKey,
    time::Timestamp,
};

/// The child stays where it is once this many members reject it.
const MOST_REJECTIONS: usize = 2;
/// How long a rejected child may wait for its handover. It is not restarted meanwhile.
const HANDOVER_WAIT: Duration = Duration::from_secs(30);
/// How long a retry waits for the child to recover. Its last member may be the only one that is still broken.
const RECOVERY_WAIT: Duration = Duration::from_mins(15);

/// The children that this process has ever rejected tentatively, each with the time of its latest rejection.
#[derive(Debug, Clone, Default)]
pub(super) struct TentativeRejections(BTreeMap<ChildId, Timestamp>);

impl TentativeRejections {
    pub(super) fn contains(&self, id: &ChildId) -> bool {
        self.0.contains_key(id)
    }
}

/// Returns whether a child that keeps failing here may try another member, without evidence that it would work there.
pub(super) fn may_try_another_member(node: &Node, child: &Child) -> bool {
    let Some(local) = child.local() else { return false };

    local.may_move_tentatively()
        && child.rejection_count() < MOST_REJECTIONS
        && has_store_worked(node)
}

/// Returns whether the store has worked during the failures. If not, it may be their cause, and a move may not complete.
fn has_store_worked(node: &Node) -> bool {
    node.member_facts().can_store()
        && !node.session.is_full
        && !node.session.is_read_only
        && !has_store_failed_within(node, LASTING_FAILURE)
}

/// Rejects a child whose run has just failed, if another member can take over.
pub(super) fn reject(node: &mut Node, id: &ChildId, reason: &ExitReason) {
    node.with_child(id, |view| run::reject_tentatively(view, Rejection::tentative_reason(reason)));
    if !node.rejections.contains_key(id) {
        return;
    }

    let rejected = &mut node.rollout.tentative.0;
    // Many workers can be rejected at once, so not each of them may cause a scan.
    if rejected.len().is_power_of_two() {
        rejected.retain(|other, _| node.children.get(other).and_then(Child::live_spec).is_some());
    }
    rejected.insert(id.clone(), node.now.mono);
}

/// Returns whether a rejection is tentative, and must not be retried yet.
pub(super) fn awaits_recovery(node: &Node, id: &ChildId, would_return: bool) -> bool {
    let Some(rejected_at) = node.rollout.tentative.0.get(id) else { return false };
    let Some(child) = node.children.get(id) else { return false };
    if node.now.mono.since(*rejected_at) >= RECOVERY_WAIT {
        return false;
    }

    // The holder has inherited the failures, and clears them once the child has run for the restart window.
    let has_recovered = child.reports().any(|seen| seen.is_running() && seen.report.failures == 0);

    // The child returns to its first member directly, not through the second.
    let key = ChildKey::new(id.as_str());
    let first_choice = child.pool.and_then(|pool| node.children.pools.owner(pool, key));
    let is_detour = would_return && child.rejection_count() > 1 && first_choice != Some(node.boot);

    !has_recovered || is_detour
}

/// Withdraws the rejections of the children that no other member has taken, so that they restart here.
pub(super) fn withdraw_stalled(node: &mut Node) {
    let now = node.now.mono;
    let stalled: Vec<_> = in_effect(node)
        .filter(|(id, rejected_at)| is_held(node, id) && now.since(*rejected_at) >= HANDOVER_WAIT)
        .map(|(id, _)| id.clone())
        .collect();

    for id in stalled {
        node.with_child(&id, run::withdraw_rejection);
    }
}

/// Returns when the next wait for a handover or a recovery expires.
pub(super) fn deadline(node: &Node) -> Option<Timestamp> {
    let deadlines = in_effect(node).map(|(id, rejected_at)| {
        rejected_at + if is_held(node, id) { HANDOVER_WAIT } else { RECOVERY_WAIT }
    });

    deadlines.filter(|at| *at > node.now.mono).min()
}

/// Iterates over the tentative rejections that have yet to be retried, each with its time.
fn in_effect(node: &Node) -> impl Iterator<Item = (&ChildId, Timestamp)> {
    let all = node.rollout.tentative.0.iter().map(|(id, rejected_at)| (id, *rejected_at));
    all.filter(|(id, _)| node.rejections.get(*id) == Some(&Evidence::Run))
}

fn is_held(node: &Node, id: &ChildId) -> bool {
    node.children.get(id).and_then(Child::local).is_some_and(Local::is_instance)
}
