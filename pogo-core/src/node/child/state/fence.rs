//! Fencing: keeps an instance that has been replaced from overwriting the state of its successor (R9).

use super::machines::QuorumDeadline;
use crate::{
    history::Replica,
    id::BootId,
    mutant::is_mutated,
    node::{
        child::{ChildView, Local, MemberFacts, StopCause},
        register::Desired,
    },
    spec::{Exclusivity, Handover},
};

pub(super) const OUTDATED: &str = "another instance has stored newer state";
pub(super) const NOT_OWNER: &str = "this member no longer owns the child";

/// The local instance has become outdated, so its run must stop. The child then continues from the newer state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::child) struct Fenced {
    /// The member whose instance supersedes it.
    pub(in crate::node::child) by: BootId,
}

/// Marks the local instance as outdated if another one has stored state that replaces its own.
pub(super) fn fence_if_outdated(view: &mut ChildView<'_>) -> Option<Fenced> {
    let child = &*view.child;
    // A write can outlast the release of the child, and would be repeated over the successor's state.
    let may_write = |local: &Local| {
        local.is_instance()
            || (!local.state.writing().is_idle() && !is_mutated("released holder is not fenced"))
    };
    let local = child.local().filter(|local| may_write(local) && local.attempt() > 0)?;
    let head = child.state_head()?;
    let life = child.life_of(local);
    let writer = local.state.writing().writer();

    let may_continue =
        allows_concurrent_writers(view.member, local) && !writer.is_overruled(head, life);
    if may_continue || local.state.is_outdated() || !writer.is_outdated_by(head, life) {
        return None;
    }

    let holder = child.reports().find(|report| report.is_holder());
    let by = holder.map_or(head.version.author, |report| report.by);
    view.child.local_mut()?.state.machines_mut().writing.fence();
    Some(Fenced { by })
}

/// Returns whether the child expects two instances to write, and merges their states itself.
pub(super) fn allows_concurrent_writers(member: &MemberFacts<'_>, local: &Local) -> bool {
    // A checkpoint found while rejoining comes from a failover, not from a start-first move.
    let overlaps = local.spec().handover == Handover::StartFirst && member.session.is_live();
    let can_diverge = !member.session.has_compare_and_set()
        && member.config.exclusivity_of(local.spec()) == Exclusivity::Available;
    let state = &local.state;
    !state.loading().is_behind() && (overlaps || (can_diverge && state.merging().merges()))
}

/// Returns whether another instance has completed the child, or has outdated `local` before the child's life ended.
pub(super) fn has_ended_elsewhere(view: &ChildView<'_>, local: &Local) -> bool {
    let child = &*view.child;
    // A member that has missed records cannot tell an operator's stop from another instance's completion.
    let is_gated = view.member.config.is_gated(&local.spec().kind);
    if child.has_outlived(local) {
        let is_complete =
            |desired: &Desired| desired.spec().is_none() && desired.written_spec().is_some();
        return is_gated || local.state.is_outdated() || child.desired().is_some_and(is_complete);
    }

    // A response can deliver the tombstone before the feed delivers the spec record.
    let end = child.stored().replica().and_then(Replica::deleted_until);
    let version = Some(child.life_of(local).at);
    view.member.session.has_compare_and_set() && (end == version || (is_gated && end > version))
}

/// Returns why the instance may not write a new checkpoint or alarm, if there is a reason.
pub(super) fn write_refusal(member: &MemberFacts<'_>, local: &Local) -> Option<&'static str> {
    // A checkpoint from the losing duplicate would make the survivor outdated.
    let is_loser = matches!(local.stop_cause(), Some(StopCause::Superseded { .. }))
        && !allows_concurrent_writers(member, local);
    if local.state.is_outdated() {
        Some(OUTDATED)
    } else if has_lost_ownership(member, local) {
        Some(NOT_OWNER)
    } else {
        is_loser.then_some("another instance has superseded this one")
    }
}

/// Returns whether a write of `local` might reach only this side of a partition, and never the successor.
fn has_lost_ownership(member: &MemberFacts<'_>, local: &Local) -> bool {
    matches!(local.stop_cause(), Some(StopCause::OwnershipLost | StopCause::NameTaken))
        && !member.session.has_compare_and_set()
}

/// Returns whether no successor can have read the state yet, so that it will find a checkpoint that is stored now.
pub(super) fn precedes_successor(
    member: &MemberFacts<'_>,
    local: &Local,
    needs_quorum: bool,
) -> bool {
    if !needs_quorum {
        return !has_lost_ownership(member, local);
    }

    let current = member.takeover_time(local);
    let deadline = match local.state.writing().quorum_deadline() {
        None => current,
        Some(known) if known.gains == member.quorum_gains => known.at.max(current),
        // Other members do not wait for a quorum that this member has regained.
        Some(known) => known.at,
    };
    local.stop_cause() != Some(StopCause::NameTaken) && member.now.mono < deadline
}

/// Limits the time until which the checkpoints of a stopping quorum child can be acknowledged. The limit advances until the
/// quorum breaks.
pub(in crate::node::child) fn limit_checkpoints(member: &MemberFacts<'_>, local: &mut Local) {
    if member.state_quorum(local.spec()).is_some() {
        let at = member.takeover_time(local);
        let deadline = QuorumDeadline { at, gains: member.quorum_gains };
        local.state.machines_mut().writing.set_quorum_deadline(deadline);
    }
}
