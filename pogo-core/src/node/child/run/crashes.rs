//! Delays and clears a child to which member crashes are attributed (R11).

use super::{Local, Phase, exits::quarantine_until};
use crate::{
    id::BootId,
    node::{
        child::{ChildView, Effect, state},
        cluster::MAX_EXTRA_DELAYS,
        wire::Measure,
    },
};

/// Returns the phase in which the new instance `local` waits. `waits` is the one that its own failures require.
pub(super) fn delay(
    view: &mut ChildView<'_>,
    local: &mut Local,
    waits: Option<Phase>,
) -> Option<Phase> {
    let member = view.member;
    let policy = &member.config.restart;
    let crashes = &view.child.detail().crashes;
    let suspicion = crashes.suspicion(local.version);
    let (why, extra_delays) = match suspicion.map(|it| (it.measure, it)) {
        _ if crashes.are_too_many(local.version, member.members.name(member.boot)) => {
            let count = crashes.against(local.version);
            let why = format!("{count} members crashed while starting this child");
            // Children that started together share the blame for a crash, so retry them at different times.
            (why, crashes.turn(local.version))
        }
        Some((Measure::Quarantine { retries }, suspicion)) => {
            let count = suspicion.count;
            let why = format!("{count} successive member crashes have only this child in common");
            (why, retries.min(MAX_EXTRA_DELAYS))
        }
        Some((Measure::Separate { turn: turn @ 1.. }, suspicion)) if waits.is_none() => {
            let count = suspicion.count;
            let why = format!(
                "it was running at {count} successive member crashes; the suspects start in turns to find the cause"
            );
            local.failures.blame(policy, why);
            let until = member.now.mono + suspicion.trial().saturating_mul(turn);
            return Some(Phase::Backoff { until });
        }
        Some(_) | None => return waits,
    };
    local.failures.blame(policy, why);
    let later = (policy.quarantine_retry / 3).saturating_mul(extra_delays);
    Some(Phase::Quarantined { until: quarantine_until(view) + later })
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
