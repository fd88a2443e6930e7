//! Moves a failing child to a member on which its kind works, and brings rejected children back.

use std::time::Duration;

use super::{condition::Survey, retries::Candidate, review_interval};
use crate::{
    id::{BootId, ChildId},
    node::{
        ExitReason, Node,
        child::{Child, Evidence, Local, Phase, run},
    },
    placement::ChildKey,
    spec::Restart,
    time::Timestamp,
};

/// How long a child must keep failing on this member before it tries another one.
const LASTING_FAILURE: Duration = Duration::from_secs(20);
/// How long a retry waits for the offer of a balanced child (R21).
const OFFER_WAIT: Duration = Duration::from_secs(10);
/// How long a retry waits for a child that this member owns. A move can be blocked indefinitely.
const MOVE_WAIT: Duration = Duration::from_secs(60);

/// Rejects a child whose run has failed, if it was being retried or only this member cannot run its kind.
pub(in crate::node) fn on_failure(node: &mut Node, id: &ChildId, reason: &ExitReason) {
    let was_retried = node.rollout.retries.on_failure(id, node.now.mono);
    let is_error = matches!(
        reason,
        ExitReason::Failed(_) | ExitReason::Panicked(_) | ExitReason::StartTimeout
    );

    if was_retried || (is_error && would_work_elsewhere(node, id)) {
        node.with_child(id, |view| run::reject_failing(view, reason));
    }
}

fn would_work_elsewhere(node: &mut Node, id: &ChildId) -> bool {
    let now = node.now.mono;
    let Some(child) = node.children.get(id) else { return false };
    let Some((local, pool)) = child.local().zip(child.pool) else { return false };

    let spec = local.spec();
    let may_move = spec.restart == Restart::Permanent
        && spec.placement.colocate().is_none()
        && !child.activation().is_on_demand;
    let keeps_failing = local.attempt() > 1
        && local.failures().since().is_some_and(|it| now.since(it) >= LASTING_FAILURE);
    if !may_move || !keeps_failing {
        return false;
    }

    // In a common outage all children fail, so they share one scan.
    let expiry = now + review_interval(node);
    let cached = &mut node.rollout.survey;
    cached.take_if(|(until, _)| *until <= now);
    let (_, survey) = cached.get_or_insert_with(|| (expiry, Survey::of(&node.children, node.boot)));

    let is_eligible = |it| node.children.pools.is_eligible(pool, it) && !child.is_rejected_by(it);
    survey.members(&spec.kind).all(|it| it != node.boot)
        && survey.members(&spec.kind).any(is_eligible)
}

/// Withdraws the rejections whose retry is due.
pub(super) fn retry_rejections(node: &mut Node) {
    let now = node.now.mono;
    node.rollout.retries.conclude(|id, withdrawn_at| {
        node.children.get(id).is_none_or(|it| is_retry_over(it, node.boot, withdrawn_at, now))
    });

    let retriable = node.rejections.iter().filter(|(_, evidence)| **evidence == Evidence::Run);
    let candidates: Vec<_> = retriable.filter_map(|(id, _)| candidate(node, id)).collect();

    for id in node.rollout.retries.advance(&candidates, now) {
        node.with_child(&id, run::withdraw_rejection);
    }
}

/// Returns whether a retried child has succeeded on this member, or is not going to arrive.
fn is_retry_over(child: &Child, me: BootId, withdrawn_at: Timestamp, now: Timestamp) -> bool {
    if child.local().is_some_and(Local::is_instance) {
        return matches!(child.phase(), Some(Phase::Running { since, .. }) if now.since(*since) >= run::PROBATION);
    }

    let wait = if child.owner() == Some(me) { MOVE_WAIT } else { OFFER_WAIT };
    now.since(withdrawn_at) >= wait
}

fn candidate(node: &Node, id: &ChildId) -> Option<Candidate> {
    let child = node.children.get(id)?;
    let pool = child.pool?;
    let pools = &node.children.pools;

    let would_own = if node.balancer.balances(child) {
        pools.is_eligible(pool, node.boot)
    } else {
        let key = ChildKey::new(id.as_str());
        let is_rejected_by = |it| it != node.boot && child.is_rejected_by(it);
        let first = pools.owner(pool, key);

        first.and_then(|it| pools.unless_rejected(pool, key, it, is_rejected_by)) == Some(node.boot)
    };

    // A common outage must not use up the early rounds of a trial.
    let is_stable = child
        .reports()
        .any(|it| it.is_running() && node.now.mono.since(it.since) >= run::PROBATION);

    Some(Candidate {
        id: id.clone(),
        would_return: would_own && child.suspension().is_none(),
        is_suitable: is_stable || node.rollout.trial.is_proven(),
    })
}
