//! Logs each singleton or scheduled job that this member starts, takes over, hands over or stops.

use std::{collections::BTreeMap, mem};

use pogo_core::{
    id::{ChildId, MemberName},
    invisible::Escaped,
    membership::DownReason,
    node::{ChildInfo, Inspect, Status, StopReason},
    time::Timestamp,
};

use super::{LOG, cause_of, members::Members, own_name};

/// The latest run of each job.
#[derive(Debug, Default)]
pub(super) struct Jobs(BTreeMap<ChildId, LastRun>);

#[derive(Debug, Default)]
enum LastRun {
    /// The job runs here, or has not run.
    #[default]
    Unremarkable,
    /// This member has told the run to stop.
    StoppedHere { at: Timestamp },
    /// `stopped` is when this member first saw that the run had been told to stop.
    Elsewhere { member: MemberName, stopped: Option<Timestamp> },
    /// The time of a failure is unknown, so such a run has no downtime.
    Failed { member: MemberName },
}

impl Jobs {
    pub(super) fn forget(&mut self, id: &ChildId) {
        self.0.remove(id);
    }

    pub(super) fn on_changed(&mut self, now: Timestamp, job: &ChildInfo, node: Inspect<'_>) {
        let last_run = self.0.entry(job.id.clone()).or_default();
        let is_other = |name: &&MemberName| node.me().is_none_or(|me| me.name != **name);
        let is_up = matches!(job.status, Status::Starting | Status::Running);

        if let Some(member) = job.member.as_ref().filter(is_other)
            && (is_up || !matches!(last_run, LastRun::Elsewhere { .. }))
        {
            let stopped = (!is_up).then_some(now);
            *last_run = LastRun::Elsewhere { member: member.clone(), stopped };
        } else if job.status == Status::Paused {
            *last_run = LastRun::Unremarkable;
        } else if let LastRun::Elsewhere { stopped, .. } = last_run {
            stopped.get_or_insert(now);
        }
    }

    pub(super) fn on_member_gone(&mut self, name: &MemberName, reason: DownReason) {
        if reason == DownReason::Left {
            return;
        }

        for last_run in self.0.values_mut() {
            if matches!(last_run, LastRun::Elsewhere { member, .. } if member == name) {
                *last_run = LastRun::Failed { member: name.clone() };
            }
        }
    }

    /// Logs a start. The job may have worked during its grace period, so the time since its stop request only bounds its downtime.
    pub(super) fn on_started(
        &mut self,
        now: Timestamp,
        id: &ChildId,
        is_retry: bool,
        members: &Members,
        node: Inspect<'_>,
    ) {
        let job = Escaped(id);
        let member = own_name(node);

        match self.0.get_mut(id).map_or_default(mem::take) {
            // The failure before a retry has its own warning.
            LastRun::Unremarkable if is_retry => {}
            LastRun::Unremarkable => tracing::info!(target: LOG, %job, %member, "started a job"),
            LastRun::StoppedHere { at } => {
                let max_downtime_ms = now.since(at).as_millis();
                tracing::info!(target: LOG, %job, %member, max_downtime_ms, "started a job again");
            }
            LastRun::Elsewhere { member: from, stopped } => {
                let cause = if members.is_leaving(&from) {
                    "that member is leaving"
                } else {
                    "planned move"
                };
                let max_downtime_ms = stopped.map(|at| now.since(at).as_millis());
                tracing::info!(target: LOG, %job, %member, from = %Escaped(from), cause, max_downtime_ms, "took over a job");
            }
            LastRun::Failed { member: from } => {
                tracing::info!(target: LOG, %job, %member, from = %Escaped(from), cause = "that member failed", "took over a job");
            }
        }
    }

    pub(super) fn on_stopping(
        &mut self,
        now: Timestamp,
        id: &ChildId,
        reason: &StopReason,
        members: &Members,
        node: Inspect<'_>,
    ) {
        // A run can be told to stop for a second reason.
        let last_run = self.0.entry(id.clone()).or_default();
        if matches!(last_run, LastRun::StoppedHere { .. }) {
            return;
        }
        *last_run = LastRun::StoppedHere { at: now };

        let job = Escaped(id);
        let member = own_name(node);

        if let StopReason::Moving { to } = reason {
            let is_leaving = node.me().is_some_and(|me| members.is_leaving(&me.name));
            let cause = cause_of(if is_leaving { &StopReason::Draining } else { reason }, node);
            tracing::info!(target: LOG, %job, %member, to = %Escaped(to), cause, "handing over a job");
        } else {
            tracing::info!(target: LOG, %job, %member, cause = cause_of(reason, node), "stopping a job");
        }
    }
}
