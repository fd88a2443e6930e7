//! Chooses which of two instances of a child survives (R8).
//!
//! The choice depends on the two reports, not on membership views, so both sides of a healed
//! partition agree. This rule never stops the highest-ranked running instance.
//!
//! Reports take time to arrive, so a member must not act on a loss of rank before its peers can know
//! of it. Otherwise two members could each yield to the other. A member loses rank when its run ends
//! ([`keeps_rank_until`]), and when it begins a probation after stalls.

use std::{borrow::Cow, cmp::Ordering};

use super::context::PlanContext;
use crate::{
    id::BootId,
    membership::MemberStatus,
    mutant::is_mutated,
    node::{
        child::{Child, Local, Phase, RemoteReport},
        cluster::{Member, Members},
        wire::ReportPhase,
    },
    placement::{Candidate, ChildKey, precedes},
    record::Version,
    spec::{Exclusivity, Handover, Restart},
    time::Timestamp,
};

/// The properties by which duplicate instances are ranked, most significant first.
#[derive(Debug, Clone, Copy)]
struct Rank {
    version: Version,
    claim: bool,
    by: BootId,
}

/// Returns the report of an instance that supersedes the local one, if any.
pub(super) fn yields_to<'a>(
    child: &'a Child,
    local: &Local,
    context: &PlanContext<'_>,
) -> Option<Cow<'a, RemoteReport>> {
    child.reports().find(|seen| {
        let better = is_outranked_by(child, local, seen, context);
        is_superseded_by(child, local, seen, better, context)
    })
}

/// Returns until when the local instance must not yield to `theirs`, because it follows a run that ranked higher.
///
/// The other member may still read that this member is running the child, and stop its own instance. If the local
/// instance yielded too, none would remain. The wait ends once a report of that stop would have arrived.
pub(super) fn keeps_rank_until(
    child: &Child,
    local: &Local,
    theirs: &RemoteReport,
    context: &PlanContext<'_>,
) -> Option<Timestamp> {
    let ran_until = child.detail().ran_until?;
    let may_overlap = context.config.exclusivity_of(local.spec()) == Exclusivity::Available;
    if !may_overlap || !theirs.is_running() || is_outranked_by(child, local, theirs, context) {
        return None;
    }

    // The detection window bounds how long duplicates may last.
    let round_trip = context.report_delay(local.spec()) * 2;
    let until = ran_until + round_trip.min(context.takeover.liveness().backend.window);
    (until > context.now).then_some(until)
}

fn is_outranked_by(
    child: &Child,
    local: &Local,
    seen: &RemoteReport,
    context: &PlanContext<'_>,
) -> bool {
    if is_mutated("survivor by one's own view") {
        return child.owner() == Some(seen.by);
    }

    let mine = Rank {
        version: local.version(),
        claim: child.detail().claim.token().is_some(),
        by: context.me,
    };
    let theirs =
        Rank { version: seen.report.version, claim: seen.report.token.is_some(), by: seen.by };
    offer_order(local, seen, context)
        .unwrap_or_else(|| compare(theirs, mine, local, context) == Ordering::Greater)
}

/// Returns whether the other instance ranks higher, if the two are the ends of a start-first move
/// that balancing began. The recipient wins whatever its placement score (R21).
fn offer_order(local: &Local, theirs: &RemoteReport, context: &PlanContext<'_>) -> Option<bool> {
    let gives = local.extras().offer.is_some_and(|offer| offer.to == theirs.by);
    let receives = theirs.report.offer().is_some_and(|offer| offer.to == context.me);
    let is_move =
        local.spec().handover == Handover::StartFirst && theirs.report.version == local.version();
    (is_move && gives != receives).then_some(gives)
}

fn is_superseded_by(
    child: &Child,
    local: &Local,
    theirs: &RemoteReport,
    better: bool,
    context: &PlanContext<'_>,
) -> bool {
    if local.attempt() == 0
        && matches!(local.phase(), Phase::Preparing(_))
        && blocks_start(local, theirs)
    {
        return true;
    }
    if theirs.report.version < local.version() || !theirs.is_holder() {
        return false;
    }

    // A start-first move overlaps on purpose. If the new instance yielded before it was ready, it
    // could never replace the old one.
    let moving_here =
        local.spec().handover == Handover::StartFirst && child.owner() == Some(context.me);
    match local.phase() {
        Phase::Running { .. } if is_mutated("gives way to what only starts") => better,
        Phase::Running { .. } => theirs.is_running() && better,
        Phase::Starting { .. } => theirs.is_running() && !moving_here,
        // With no local run to lose, yield to a higher-ranked instance even if that is not running
        // yet.
        Phase::Preparing(_) | Phase::Backoff { .. } | Phase::Quarantined { .. } => {
            let alive = matches!(
                theirs.report.phase,
                ReportPhase::Starting
                    | ReportPhase::Running
                    | ReportPhase::Backoff { .. }
                    | ReportPhase::Quarantined { .. }
            );
            if theirs.is_running() { !moving_here } else { alive && better }
        }
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Ended { .. }
        | Phase::Released { .. }
        | Phase::Done { .. }
        | Phase::Stuck { .. } => false,
    }
}

/// Returns whether a stuck instance cancels the local start. A temporary child has already reserved
/// its single start, so it waits for a stuck older version instead (R5).
fn blocks_start(local: &Local, theirs: &RemoteReport) -> bool {
    theirs.is_stuck()
        && (local.spec().restart != Restart::Temporary || theirs.report.version >= local.version())
}

fn compare(a: Rank, b: Rank, local: &Local, context: &PlanContext<'_>) -> Ordering {
    let start_first = local.spec().handover == Handover::StartFirst;
    let ignores_draining = !start_first || is_mutated("drained holder ranks as before");
    let stays = |boot| ignores_draining || !is_draining(boot, context.members);

    a.version
        .cmp(&b.version)
        .then(a.claim.cmp(&b.claim))
        .then_with(|| stays(a.by).cmp(&stays(b.by)))
        .then_with(|| is_stalling(b.by, context).cmp(&is_stalling(a.by, context)))
        .then_with(|| {
            by_placement(ChildKey::new(local.spec().id.as_str()), a.by, b.by, context.members)
        })
        .then(a.by.cmp(&b.by))
}

/// Returns whether a member is draining. Its start-first children then yield to their successors
/// regardless of placement score (R7). Peers receive a member's status before its later reports.
fn is_draining(boot: BootId, members: &Members) -> bool {
    members.get(boot).is_some_and(|member| member.info.status == MemberStatus::Draining)
}

/// Returns whether a member is on probation because it keeps stalling (R11).
fn is_stalling(boot: BootId, context: &PlanContext<'_>) -> bool {
    if boot == context.me {
        return context.is_stalling;
    }
    context.members.get(boot).is_some_and(|member| member.failures.stalling)
}

/// Compares two holders by placement score, even if they are currently ineligible.
fn by_placement(key: ChildKey, a: BootId, b: BootId, members: &Members) -> Ordering {
    let (Some(a), Some(b)) = (members.get(a), members.get(b)) else { return Ordering::Equal };
    let a = candidate(a);
    let b = candidate(b);

    if precedes(key, &a, &b) {
        Ordering::Greater
    } else if precedes(key, &b, &a) {
        Ordering::Less
    } else {
        Ordering::Equal
    }
}

fn candidate(member: &Member) -> Candidate<'_> {
    Candidate::new(&member.info.id.name, member.info.metadata.weight)
}
