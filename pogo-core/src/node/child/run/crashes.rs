//! Delays and clears a child to which member crashes are attributed (R11).

use std::time::Duration;

use super::{Local, Phase, exits::quarantine_until};
use crate::{
    id::{BootId, RunId},
    mutant::is_mutated,
    node::{
        Output,
        child::{ChildView, Effect, state},
        failures::attribution::MAX_EXTRA_DELAYS,
        wire::Measure,
    },
    shard,
    time::Timestamp,
};

/// Returns the phase in which the new instance `local` waits. `waits` is the one that its own failures require.
///
/// If the child `has_moved` here, the time that it has spent on its previous holder counts towards the wait.
pub(super) fn delay(
    view: &mut ChildView<'_>,
    local: &mut Local,
    waits: Option<Phase>,
    has_moved: bool,
) -> Option<Phase> {
    // A delay would hit all entities of a shard. The host finds the culprit among them instead (R47).
    if shard::is_shard(&local.spec) && !is_mutated("shard is delayed after crashes") {
        return waits;
    }

    let member = view.member;
    let now = member.now.mono;
    let crashes = &view.child.detail().crashes;
    let waited = if has_moved { crashes.age(member.now.wall) } else { Duration::ZERO };
    let suspicion = crashes.suspicion(local.version);

    let (why, phase) = match suspicion.map(|suspicion| (suspicion.measure, suspicion)) {
        _ if crashes.are_too_many(local.version, member.members.name(member.boot)) => {
            let count = crashes.against(local.version);
            let why = format!("{count} members crashed while starting this child");
            let extra_delays = crashes.turn(local.version);
            let limit = crashes.wait_limit(local.version);
            let until = limited_quarantine(view, extra_delays, limit).earlier_by(waited);
            (why, Phase::Quarantined { until })
        }
        Some((Measure::Quarantine { retries }, suspicion)) => {
            let count = suspicion.count;
            let why = format!("{count} successive member crashes have only this child in common");
            let extra_delays = retries.min(MAX_EXTRA_DELAYS);
            let limit = suspicion.wait_limit();
            let until = limited_quarantine(view, extra_delays, limit).earlier_by(waited);
            (why, Phase::Quarantined { until })
        }
        Some((Measure::Separate { turn: turn @ 1.. }, suspicion)) if waits.is_none() => {
            let count = suspicion.count;
            let why = format!(
                "it was running at {count} successive member crashes; the suspects start in turns to find the cause"
            );
            // Only the wait is limited. A shorter trial would clear the culprit.
            let wait = suspicion.trial().saturating_mul(turn).min(suspicion.wait_limit());
            (why, Phase::Backoff { until: now + wait.saturating_sub(waited) })
        }
        Some(_) | None => return waits,
    };

    let own_end = waits.as_ref().and_then(Phase::retries_at).unwrap_or(now);
    if phase.retries_at() <= Some(own_end) {
        return waits;
    }

    local.failures.blame(&member.config.restart, why);
    Some(phase)
}

/// Tells the host if crashes are attributed to the shard whose `run` has just been started (R47).
pub(super) fn report_suspected_shard(view: &mut ChildView<'_>, run: RunId) {
    let Some(local) = view.child.local() else { return };
    let crashes = &view.child.detail().crashes;
    let is_suspect =
        crashes.against(local.version) > 0 || crashes.suspicion(local.version).is_some();

    if is_suspect && shard::is_shard(&local.spec) {
        view.emit(Output::ShardSuspected { child: view.id.clone(), run });
    }
}

/// Returns the end of a quarantine that starts now, and lasts at most for `limit`.
fn limited_quarantine(view: &mut ChildView<'_>, extra_delays: u32, limit: Duration) -> Timestamp {
    let later = (view.member.config.restart.quarantine_retry / 3).saturating_mul(extra_delays);
    // Children that started together share the blame for a crash, so retry them at different times.
    let spread = u64::try_from((limit / 4).as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
    let jitter = Duration::from_nanos(view.generators.rng.next_u64() % spread);

    let latest = view.member.now.mono + limit.saturating_sub(jitter);
    latest.min(quarantine_until(view) + later)
}

/// Stops blaming the child for the member `boot`, which was declared failed but is alive.
pub(in crate::node) fn retract_crash(view: &mut ChildView<'_>, boot: BootId) {
    view.push(Effect::Changed);
    let was_recorded = view.child.crashes_mut().retract_crash(boot);

    if let Some(local) = view.child.local_mut()
        && let Phase::Quarantined { until } = &mut local.phase
        && !local.failures.is_excessive(&view.member.config.restart)
    {
        *until = view.member.now.mono;
    }
    end_wait_for_turn(view);

    if was_recorded && view.is_owner() {
        state::store_crashes(view);
    }
}

/// Clears a suspect. The holder updates the record, and so does this member if it `is_writer`.
pub(in crate::node) fn clear_suspicion(view: &mut ChildView<'_>, is_writer: bool) {
    view.push(Effect::Changed);
    view.child.crashes_mut().clear_suspicion();
    end_wait_for_turn(view);
    if is_writer || view.child.local().is_some() {
        state::store_crashes(view);
    }
}

/// Ends a backoff that no failure of the child has caused.
fn end_wait_for_turn(view: &mut ChildView<'_>) {
    if let Some(local) = view.child.local_mut()
        && let Phase::Backoff { until } = &mut local.phase
        && local.failures.is_clear()
        && local.attempt == 0
    {
        *until = view.member.now.mono;
    }
}
