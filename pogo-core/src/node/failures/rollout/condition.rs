//! Decides whether an instance *runs well*: it is ready and healthy, and has not recently failed on its present member.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{
    id::{BootId, Kind},
    node::{
        child::{Child, Local},
        table::Children,
        wire::{Report, ReportPhase},
    },
    spec::AppStatus,
};

/// Why an entity with a large state is unhealthy. It still serves requests, so no deploy waits for this to end.
pub const LARGE_STATE_REASON: &str =
    "its state is over 768 KiB, near the limit of 1 MiB: remove old data or split the entity";

/// Returns whether a run's health allows it to do its work. The health of a monitor or schedule describes its target or
/// last run, so it does not count. Neither does the size of an entity.
pub fn is_able_to_work(kind: &Kind, unhealthy: Option<&str>, status: Option<&AppStatus>) -> bool {
    let has_schedule = |status: Value| status.get("schedule").is_some_and(|it| !it.is_null());

    unhealthy.is_none_or(|it| it == LARGE_STATE_REASON)
        || kind.as_str() == "service_monitor"
        || status.is_some_and(|it| it.decode().is_ok_and(has_schedule))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Well,
    /// The instance is unhealthy, or has recently failed.
    Unwell,
    /// It is starting or stopping, or its customer causes its failures.
    Unknown,
}

impl Condition {
    pub(super) fn of_local(local: &Local) -> Self {
        let extras = local.extras();
        let is_able = is_able_to_work(
            &local.spec().kind,
            extras.unhealthy.as_deref(),
            extras.app_status.as_ref(),
        );

        let has_failed = local.has_failed_here();
        if has_failed && local.failures().is_customers() {
            return Self::Unknown;
        }

        Self::new(local.is_running(), has_failed || !is_able)
    }

    fn of_report(kind: &Kind, report: &Report) -> Self {
        let more = report.more.as_deref();
        let is_able = more.is_none_or(|it| {
            is_able_to_work(kind, it.unhealthy.as_deref(), it.app_status.as_ref())
        });

        let has_failed = report.failures > 0 && !more.is_some_and(|it| it.are_failures_inherited);
        let is_down = matches!(
            report.phase,
            ReportPhase::Backoff { .. } | ReportPhase::Quarantined { .. } | ReportPhase::Stuck
        );

        if has_failed && report.last_failure().is_some_and(|failure| failure.is_customers) {
            return Self::Unknown;
        }

        Self::new(report.phase == ReportPhase::Running, has_failed || is_down || !is_able)
    }

    const fn new(is_running: bool, is_unwell: bool) -> Self {
        match (is_unwell, is_running) {
            (true, _) => Self::Unwell,
            (false, true) => Self::Well,
            (false, false) => Self::Unknown,
        }
    }
}

/// Iterates over the holders of the child's current spec, each with the condition of its instance.
pub(super) fn instances(child: &Child, me: BootId) -> impl Iterator<Item = (BootId, Condition)> {
    child.live_spec().into_iter().flat_map(move |(spec, version)| {
        let local = child.local().filter(|it| it.is_instance() && it.version() == version);
        let remote =
            child.reports().filter(move |it| it.is_holder() && it.report.version == version);

        remote
            .map(|it| (it.by, Condition::of_report(&spec.kind, &it.report)))
            .chain(local.map(|it| (me, Condition::of_local(it))))
    })
}

/// Returns a member on which the child is in this condition.
pub(super) fn holder_in(condition: Condition, child: &Child, me: BootId) -> Option<BootId> {
    instances(child, me).find(|(_, it)| *it == condition).map(|(holder, _)| holder)
}

/// The members that run at least one child of each kind well.
#[derive(Debug, Clone, Default)]
pub(super) struct Survey(BTreeMap<Kind, BTreeSet<BootId>>);

impl Survey {
    /// Scans every child.
    pub(super) fn of(children: &Children, me: BootId) -> Self {
        let mut survey = Self::default();

        for (_, child) in children.iter().filter(|(_, it)| it.has_instance()) {
            if let Some(holder) = holder_in(Condition::Well, child, me)
                && let Some((spec, _)) = child.live_spec()
            {
                survey.0.entry(spec.kind.clone()).or_default().insert(holder);
            }
        }

        survey
    }

    pub(super) fn members(&self, kind: &Kind) -> impl Iterator<Item = BootId> {
        self.0.get(kind).into_iter().flatten().copied()
    }
}
