//! Moves a failing child to a member on which its kind works, and brings rejected children back.

use std::time::Duration;

use super::{condition::Survey, only_child, retries::Candidate, review_interval};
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
pub(super) const LASTING_FAILURE: Duration = Duration::from_secs(20);
/// How long a retry waits for the offer of a balanced child (R21).
const OFFER_WAIT: Duration = Duration::from_secs(10);
/// How long a retry waits for a child that this member owns. A move can be blocked indefinitely.
const MOVE_WAIT: Duration = Duration::from_secs(60);

/// Rejects a child whose run has failed, if it was being retried or may work on another member.
pub(in crate::node) fn on_failure(node: &mut Node, id: &ChildId, reason: &ExitReason) {
    node.rollout.excused.remove(id);
    let was_retried = node.rollout.retries.on_failure(id, node.now.mono);
    let Some(child) = node.children.get(id) else { return };

    // No other member would do better.
    if child.local().is_some_and(|local| local.failures().is_customers()) {
        return;
    }

    let is_error = matches!(
        reason,
        ExitReason::Failed(_) | ExitReason::Panicked(_) | ExitReason::StartTimeout
    );
    let should_move = is_error && may_move(child) && keeps_failing(child, node.now.mono);

    // A busy child can return after its retry has expired. The rules for a failed move may also have rejected it already.
    let has_failed_move = (is_error && child.local().is_some_and(Local::is_unproven))
        || child.is_rejected_by(node.boot);
    let has_failed_again = node.rollout.tentative.contains(id) && (was_retried || has_failed_move);

    let may_try = should_move && only_child::may_try_another_member(node, child);
    let is_only_child =
        child.local().is_some_and(|local| node.children.modes.count(&local.spec().kind) == 1);
    let kind = if should_move { where_kind_works(node, id) } else { KindWorks::NowhereElse };

    if has_failed_again || (may_try && is_only_child) {
        only_child::reject(node, id, reason);
    } else if was_retried || kind == KindWorks::OnlyElsewhere {
        node.with_child(id, |view| run::reject_failing(view, reason));
    } else if may_try && kind == KindWorks::HereAndElsewhere {
        only_child::reject(node, id, reason);
    }
}

/// Where other children of a failing child's kind run well. Only the members that could take the child count as elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KindWorks {
    NowhereElse,
    /// This member is probably the cause.
    OnlyElsewhere,
    /// The cause may be the child. It may also be this member, whose other children can have kept their connections.
    HereAndElsewhere,
}

fn may_move(child: &Child) -> bool {
    child.local().map(Local::spec).is_some_and(|spec| {
        spec.restart == Restart::Permanent
            && spec.placement.colocate().is_none()
            && !child.activation().is_on_demand
    })
}

fn keeps_failing(child: &Child, now: Timestamp) -> bool {
    child.local().is_some_and(|local| {
        local.attempt() > 1
            && local.failures().since().is_some_and(|first| now.since(first) >= LASTING_FAILURE)
    })
}

fn where_kind_works(node: &mut Node, id: &ChildId) -> KindWorks {
    let now = node.now.mono;
    let Some(child) = node.children.get(id) else { return KindWorks::NowhereElse };
    let Some((spec, pool)) = child.local().map(Local::spec).zip(child.pool) else {
        return KindWorks::NowhereElse;
    };

    // In a common outage all children fail, so they share one scan.
    let expiry = now + review_interval(node);
    let cached = &mut node.rollout.survey;
    cached.take_if(|(until, _)| *until <= now);
    let (_, survey) = cached.get_or_insert_with(|| (expiry, Survey::of(&node.children, node.boot)));

    let is_eligible = |it| node.children.pools.is_eligible(pool, it) && !child.is_rejected_by(it);
    let members = || survey.members(&spec.kind);

    if !members().any(|member| member != node.boot && is_eligible(member)) {
        KindWorks::NowhereElse
    } else if members().any(|member| member == node.boot) {
        KindWorks::HereAndElsewhere
    } else {
        KindWorks::OnlyElsewhere
    }
}

/// Withdraws the rejections whose retry is due.
pub(super) fn retry_rejections(node: &mut Node) {
    let now = node.now.mono;
    node.rollout.retries.conclude(|id, withdrawn_at| {
        node.children.get(id).is_none_or(|it| is_retry_over(it, node.boot, withdrawn_at, now))
    });

    only_child::withdraw_stalled(node);

    let candidates: Vec<_> = candidates(node).collect();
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

/// Iterates over the rejections that a round may retry, sorted by id.
pub(super) fn candidates(node: &Node) -> impl Iterator<Item = Candidate> {
    let retriable = node.rejections.iter().filter(|(_, evidence)| **evidence == Evidence::Run);

    retriable.filter_map(|(id, _)| candidate(node, id)).filter(|candidate| {
        !only_child::awaits_recovery(node, &candidate.id, candidate.would_return)
    })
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
        is_suitable: is_stable
            || node.rollout.trial.is_proven()
            || node.rollout.tentative.contains(id),
    })
}
