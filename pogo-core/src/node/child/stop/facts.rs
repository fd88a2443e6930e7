//! Collects the facts about a voluntary stop from the cluster state.

use super::gate::VoluntaryStop;
use crate::{
    id::BootId,
    mutant::is_mutated,
    node::{
        child::{Child, ChildView, Local, MemberFacts},
        disruption::{Announcement, Condition, Facts, OnDrain, Requests, Stage, Storage, decide},
        wire::{REPEATED_FAILURE, Report, ReportPhase, reasons::StartWait},
    },
    spec::Handover,
};

/// The reason for a voluntary stop of a local instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Move {
    /// The new owner has not requested the child yet.
    Awaited,
    /// This member has requested the child.
    Requested(BootId),
    /// The successor of a start-first child is running on this member.
    Succeeded(BootId),
    /// This member is draining, and no other member is eligible.
    NobodyEligible,
    /// A list has changed the spec, so the child restarts on this member (R54).
    Replaced,
}

pub(super) fn stop_facts(view: &ChildView<'_>, mv: Move, stop: &VoluntaryStop) -> Option<Facts> {
    let member = view.member;
    let local = view.child.local()?;
    let interrupts_service = local.is_running() && local.spec().handover == Handover::StopFirst;
    let takes_from_group =
        interrupts_service && matches!(mv, Move::Awaited | Move::Requested(_) | Move::Replaced);
    let group = || member.disruptions.groups.facts(view.id, announcement(view, stop));
    let has_requests = member.config.await_requests && local.run().is_some();

    Some(Facts {
        is_busy: local.hold.is_busy(),
        is_requested: mv != Move::Awaited,
        // Waiting would only prolong the time in which both instances run.
        storage: if matches!(mv, Move::Succeeded(_)) {
            Storage::Available
        } else {
            storage(member, local)
        },
        group: takes_from_group.then(group).flatten(),
        is_needed_by_group: interrupts_service
            && mv == Move::NobodyEligible
            && member.disruptions.groups.needs_stranded_child(view.id),
        requests: if has_requests { stop.requests } else { Requests::Answered },
    })
}

fn storage(member: &MemberFacts<'_>, local: &Local) -> Storage {
    if !local.state.needs_storing(local.run().is_some()) {
        Storage::Available
    } else if !member.can_store() || local.state.next_store_attempt() > Some(member.now.mono) {
        Storage::Failing
    } else if member.disruptions.reservations.contains(&local.spec().id)
        || member.has_store_capacity()
    {
        Storage::Available
    } else {
        Storage::Congested
    }
}

fn announcement(view: &ChildView<'_>, stop: &VoluntaryStop) -> Announcement {
    let MemberFacts { boot, disruptions, .. } = *view.member;
    if stop.stage == Stage::Waiting {
        Announcement::None
    } else if disruptions.silent_holders(view.id, stop.round, boot).next().is_some() {
        Announcement::Sent
    } else {
        Announcement::Seen
    }
}

/// Returns whether the local instance, which has no open request, may go idle now (R32).
pub(in crate::node) fn may_go_idle(member: &MemberFacts<'_>, child: &Child) -> bool {
    let Some(local) = child.local() else { return false };
    let facts = Facts {
        is_busy: local.hold.is_busy(),
        is_requested: true,
        storage: storage(member, local),
        // No caller needs the child, so its group loses nothing.
        group: None,
        is_needed_by_group: false,
        requests: Requests::Answered,
    };
    decide(&facts).stage == Stage::Stopping
}

/// Returns the condition of a child, or `None` if it is not expected to become ready soon.
pub(in crate::node) fn group_condition(child: &Child, me: BootId) -> Option<Condition> {
    let local = child.local();
    if let Some(local) = local.filter(|local| local.is_running()) {
        let is_announced = local.hold.pending_stop().is_announced;
        let on_drain = match child.owner() {
            _ if child.is_temporary() => OnDrain::Stays,
            Some(_) => OnDrain::Moves,
            None => OnDrain::Stops,
        };
        return Some(Condition::Ready { holder: me, is_announced, on_drain });
    }

    if let Some(seen) = child.reports().find(|seen| seen.is_running()) {
        let is_announced = seen.report.stop().is_announced;
        return Some(Condition::Ready { holder: seen.by, is_announced, on_drain: OnDrain::Stays });
    }

    let is_broken = local.is_some_and(|local| is_broken(&local.to_report(None, None)))
        || child.reports().any(|seen| is_broken(&seen.report));
    (!is_broken && child.owner().is_some() && !child.is_temporary()).then_some(Condition::Down)
}

/// Returns whether the child is unlikely to become ready soon, and so no longer delays its group.
fn is_broken(report: &Report) -> bool {
    let is_blocked = match report.start_wait() {
        None | Some(StartWait::Turn) => false,
        Some(StartWait::UnconfirmedClaim) => is_mutated("unconfirmed claim frees the group"),
        Some(StartWait::Blocked) => true,
    };
    // A failure that is specific to its member is not counted in the report (R11).
    let is_failing = matches!(report.phase, ReportPhase::Backoff { .. }) && report.failures == 0;
    is_blocked
        || is_failing
        || report.successive_failures() >= REPEATED_FAILURE
        || matches!(report.phase, ReportPhase::Quarantined { .. } | ReportPhase::Stuck)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{node::wire::More, record::Version};

    #[test]
    fn start_that_awaits_a_confirmation_still_delays_its_group() {
        let starting = |reason: &str| Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Starting,
            restarts: 0,
            failures: 0,
            token: None,
            endpoint: None,
            more: Some(Box::new(More { failure: Some(reason.to_owned()), ..More::default() })),
        };

        assert!(!is_broken(&starting(&StartWait::unconfirmed_claim_reason("the reply was lost"))));
        assert!(is_broken(&starting("the store refuses the claim")));
    }
}
