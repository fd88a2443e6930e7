//! Handles status updates from a run: readiness, application status, health and being stuck.

use std::time::Duration;

use super::{Local, Phase, phase::set_phase};
use crate::{
    id::RunId,
    node::{
        Event, ExitReason,
        child::{ChildView, Effect, state},
        wire::OwnedKey,
    },
    spec::{AppStatus, limits::ENDPOINT_BYTES},
};

pub(in crate::node) fn on_ready(view: &mut ChildView<'_>, run: RunId, endpoint: Option<String>) {
    let endpoint = short_enough(view, endpoint);
    view.push(Effect::Changed);

    let Some(local) = view.child.local_with(run) else { return };
    if matches!(local.phase, Phase::Starting { .. }) {
        local.set_endpoint(endpoint);
        local.failures.on_ready();
        local.was_ready = true;
        view.child.has_run = true;
        set_phase(view, Phase::Running { run, since: view.member.now.mono }, "ready");
        state::take_over(view);
    } else if local.is_running() && endpoint.is_some() {
        // The run is already ready and is only setting or changing its endpoint.
        local.set_endpoint(endpoint);
        view.push(Effect::ReportChanged);
    }
}

/// Drops an oversized endpoint. The backend would reject it and block all of this member's reports.
fn short_enough(view: &mut ChildView<'_>, endpoint: Option<String>) -> Option<String> {
    let len = endpoint.as_ref().map_or(0, String::len);
    if len <= ENDPOINT_BYTES {
        return endpoint;
    }

    let reason = format!("the endpoint has {len} bytes; shorten it to at most {ENDPOINT_BYTES}");
    view.emit_event(Event::garbage(&OwnedKey::Report(view.id.clone()).to_key(), &reason));
    None
}

/// Postpones the start timeout of a run that is not ready yet (R10).
pub(in crate::node) fn extend_start(view: &mut ChildView<'_>, run: RunId, by: Duration) {
    if let Some(Local { phase: Phase::Starting { since, .. }, .. }) = view.child.local_with(run) {
        *since = *since + by;
        view.push(Effect::Revisit);
    }
}

pub(in crate::node) fn on_app_status(view: &mut ChildView<'_>, run: RunId, status: AppStatus) {
    if let Some(local) = view.child.local_with(run)
        && local.extras().app_status.as_ref() != Some(&status)
    {
        local.extras_mut().app_status = Some(status);
        view.publish();
    }
}

pub(in crate::node) fn on_health(view: &mut ChildView<'_>, run: RunId, unhealthy: Option<String>) {
    if let Some(local) = view.child.local_with(run)
        && local.extras().unhealthy != unhealthy
    {
        local.extras_mut().unhealthy = unhealthy;
        view.publish();
    }
}

/// Publishes a failure that need not end the run.
pub(in crate::node) fn on_failure_report(
    view: &mut ChildView<'_>,
    run: RunId,
    reason: String,
    is_customers: bool,
) {
    let policy = &view.member.config.restart;
    let Some(local) = view.child.local_with(run) else { return };

    let reason = ExitReason::Failed(reason);
    local.failures.set_latest(policy, view.member.now.wall, &reason, is_customers);
    view.publish();
}

/// Counts served requests as health, so that a rare bad request does not delay the others (R11).
pub(in crate::node) fn on_served(view: &mut ChildView<'_>, run: RunId) {
    if let Some(local) = view.child.local_with(run) {
        local.failures.end_series();
    }
}

/// Attributes the imminent failure of a run to its alarm, so that the next run starts promptly and serves requests (R35).
pub(in crate::node) fn on_alarm_failed(view: &mut ChildView<'_>, run: RunId) {
    if let Some(local) = view.child.local_with(run).filter(|local| local.is_running()) {
        local.failures.clear();
        local.is_on_probation = false;
        state::delay_alarm(view);
    }
}

/// Resets the failure and crash counters after a long enough healthy run (R11).
pub(in crate::node) fn clear_failures(view: &mut ChildView<'_>) {
    if let Some(local) = view.child.local_mut() {
        local.failures.clear();
    }
    if view.child.detail().crashes.has_starts() {
        view.child.crashes_mut().clear_starts();
        state::store_crashes(view);
    }
    view.publish();
}

pub(in crate::node) fn on_stuck(view: &mut ChildView<'_>, run: RunId) {
    if let Some(local) = view.child.local_with(run)
        && !matches!(local.phase, Phase::Stuck { .. })
    {
        let cause = local.stop_cause();
        set_phase(view, Phase::Stuck { run, cause }, "stuck: it blocks its thread");
    }
}
