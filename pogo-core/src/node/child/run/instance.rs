//! The local instance of a child, and its report.

use std::sync::Arc;

use super::{AfterExport, Needs, Phase, StopCause, failures::Failures};
use crate::{
    id::{BootId, FencingToken, MemberName, RunId},
    node::{
        RestartPolicy,
        child::{
            state::{InstanceState, STATE_IS_MISSING},
            stop::RunHold,
        },
        wire::{More, Offer, Report, ReportPhase, reasons::StartWait},
    },
    record::Version,
    spec::{AppStatus, ChildSpec, Restart, Shutdown},
    time::Timestamp,
};

/// This member's instance of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Local {
    pub(super) version: Version,
    pub(super) spec: Arc<ChildSpec>,
    pub(super) phase: Phase,
    pub(super) attempt: u32,
    /// The part of the `stop` machine that belongs to this instance.
    pub(in crate::node) hold: RunHold,
    /// Whether the child moved here and has not yet run stably (R31).
    pub(super) is_on_probation: bool,
    /// Whether an on-demand child has failed to start, so that it becomes idle when its backoff ends (R11).
    pub(super) awaits_caller: bool,
    /// Whether the latest run has become ready.
    pub(super) was_ready: bool,
    /// Optional report fields, allocated on first use.
    extras: Option<Box<ReportExtras>>,
    /// The part of the `state` machine that belongs to this instance.
    pub(in crate::node) state: InstanceState,
    /// For a superseded instance, when it began to overlap with its duplicate.
    pub(super) beside: Option<Timestamp>,
    pub(super) failures: Failures,
    /// How many times this member had gained a quorum when it created the instance (R17).
    pub(super) returns: u64,
    /// When this member created the instance.
    pub(super) taken: Timestamp,
}

/// The optional fields of an instance, most of which are part of its report.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct ReportExtras {
    pub(super) endpoint: Option<String>,
    /// The application-defined status.
    pub(in crate::node) app_status: Option<AppStatus>,
    /// The reason why the latest run reported itself unhealthy.
    pub(in crate::node) unhealthy: Option<String>,
    /// The error with which a completed child ended, if any.
    pub(in crate::node) failure: Option<String>,
    /// The backend error that keeps a starting child from getting its claim.
    pub(in crate::node) waits_for: Option<String>,
    /// Whether the start waits because of the limit of its kind (R52).
    pub(in crate::node) awaits_turn: bool,
    /// The member to which a balanced child should move (R21).
    pub(in crate::node) offer: Option<Offer>,
    /// The grace period with which the latest run started, if it has adopted another since.
    pub(super) first_shutdown: Option<Shutdown>,
    /// Until when the run may continue, although a list has changed its spec (R54).
    pub(super) replace_by: Option<Timestamp>,
}

/// The failure history of a child that no longer has a local instance (R11).
#[derive(Debug, Clone)]
pub(in crate::node) struct FailureHistory {
    version: Version,
    failures: Failures,
    /// The backoff or quarantine that the instance was in.
    waits: Option<Phase>,
    /// Whether the history comes from another member, in which case the child may have recovered
    /// since.
    was_elsewhere: bool,
    /// Whether the instance was still on probation (R31).
    was_on_probation: bool,
}

impl FailureHistory {
    /// Returns the failure history of a removed instance, if it has any.
    pub(super) fn of(local: Local) -> Option<Box<Self>> {
        let Local { version, failures, phase, is_on_probation: was_on_probation, .. } = local;
        let backoff = failures.backoff_end().map(|until| Phase::Backoff { until });
        let waits = Some(phase).filter(|phase| phase.retries_at().is_some()).or(backoff);

        (!failures.is_clear()).then(|| {
            Box::new(Self { version, failures, waits, was_elsewhere: false, was_on_probation })
        })
    }

    /// Returns the history from another member's report if that implies a quarantine.
    pub(in crate::node) fn reported(
        report: &Report,
        policy: &RestartPolicy,
        now: Timestamp,
    ) -> Option<Box<Self>> {
        let mut failures = Failures::default();
        failures.inherit(report, policy, now);

        let until = now + policy.quarantine_retry;
        let waits = Some(Phase::Quarantined { until });
        failures.is_excessive(policy).then(|| {
            let version = report.version;
            Box::new(Self {
                version,
                failures,
                waits,
                was_elsewhere: true,
                was_on_probation: false,
            })
        })
    }

    /// Applies the history to a new instance. Returns the backoff or quarantine to resume, if any.
    pub(super) fn apply_to(self, local: &mut Local, now: Timestamp) -> Option<Phase> {
        let waits = self.waits.filter(|phase| phase.retries_at() > Some(now));

        // A replacement does not show that this member can run the child.
        local.is_on_probation |= self.was_on_probation
            && self.version.hlc == local.version.hlc
            && self.version != local.version;

        if self.version != local.version || (self.was_elsewhere && waits.is_none()) {
            return None;
        }
        local.failures = self.failures;
        waits
    }
}

impl Local {
    pub(super) fn new(version: Version, spec: Arc<ChildSpec>, taken: Timestamp) -> Self {
        Self {
            version,
            spec,
            phase: Phase::Preparing(Needs::default()),

            attempt: 0,
            hold: RunHold::default(),
            is_on_probation: false,
            awaits_caller: false,
            was_ready: false,
            extras: None,
            state: InstanceState::default(),
            beside: None,
            failures: Failures::default(),
            returns: 0,
            taken,
        }
    }

    pub(in crate::node) const fn version(&self) -> Version {
        self.version
    }

    pub(in crate::node) const fn spec(&self) -> &Arc<ChildSpec> {
        &self.spec
    }

    /// Returns the grace period with which the latest run started. The fence of a quorum run keeps it (R17).
    pub(in crate::node) fn first_shutdown(&self) -> Shutdown {
        self.extras().first_shutdown.unwrap_or(self.spec.shutdown)
    }

    pub(in crate::node) const fn phase(&self) -> &Phase {
        &self.phase
    }

    pub(in crate::node) const fn attempt(&self) -> u32 {
        self.attempt
    }

    pub(in crate::node) const fn failures(&self) -> &Failures {
        &self.failures
    }

    pub(in crate::node) const fn beside(&self) -> Option<Timestamp> {
        self.beside
    }

    pub(in crate::node) const fn returns(&self) -> u64 {
        self.returns
    }

    pub(in crate::node) const fn taken(&self) -> Timestamp {
        self.taken
    }

    /// Returns the run that has started and has not exited.
    pub(in crate::node) const fn run(&self) -> Option<RunId> {
        if let Phase::Stopping { run, .. } | Phase::Stuck { run, .. } = self.phase {
            Some(run)
        } else {
            self.active_run()
        }
    }

    /// Returns the run if it is starting or running.
    pub(in crate::node) const fn active_run(&self) -> Option<RunId> {
        if let Phase::Starting { run, .. } | Phase::Running { run, .. } = self.phase {
            Some(run)
        } else {
            None
        }
    }

    pub(in crate::node) const fn is_active(&self) -> bool {
        self.active_run().is_some()
    }

    pub(in crate::node) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running { .. })
    }

    /// Returns whether a run with an outdated spec may wait for its turn to restart (R54).
    pub(in crate::node) fn may_await_replacement(&self, now: Timestamp) -> bool {
        self.is_running() && self.extras().replace_by > Some(now)
    }

    /// Returns whether the child has recently failed on this member, or waits here after a failure.
    pub(in crate::node) fn has_failed_here(&self) -> bool {
        let is_preparing = matches!(self.phase, Phase::Preparing(_));
        let is_retry = self.attempt > 1 || (self.attempt == 1 && is_preparing);

        self.phase.retries_at().is_some() || (is_retry && !self.failures.is_clear())
    }

    /// Returns whether the latest run was launched and has not become ready.
    pub(in crate::node) const fn has_unfinished_start(&self) -> bool {
        self.attempt > 0 && !self.was_ready
    }

    /// Returns why the run is stopping, if it is.
    pub(in crate::node) const fn stop_cause(&self) -> Option<StopCause> {
        if let Phase::Stopping { cause, .. } = self.phase { Some(cause) } else { None }
    }

    pub(in crate::node) fn extras(&self) -> &ReportExtras {
        static NONE: ReportExtras = ReportExtras {
            endpoint: None,
            app_status: None,
            unhealthy: None,
            failure: None,
            waits_for: None,
            awaits_turn: false,
            offer: None,
            first_shutdown: None,
            replace_by: None,
        };
        self.extras.as_deref().unwrap_or(&NONE)
    }

    pub(super) fn extras_mut(&mut self) -> &mut ReportExtras {
        self.extras.get_or_insert_default()
    }

    pub(super) fn set_endpoint(&mut self, endpoint: Option<String>) {
        if endpoint != self.extras().endpoint {
            self.extras_mut().endpoint = endpoint;
        }
    }

    /// Clears the endpoint, status and health that the previous run published, and its grace period.
    pub(super) fn forget_previous_run(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.endpoint = None;
            extras.app_status = None;
            extras.unhealthy = None;
            extras.first_shutdown = None;
            extras.replace_by = None;
        }
    }

    /// Builds the report that this member publishes for the instance.
    pub(in crate::node) fn to_report(
        &self,
        token: Option<FencingToken>,
        to: Option<MemberName>,
    ) -> Report {
        let phase = match &self.phase {
            Phase::Preparing(_) | Phase::Starting { .. } => ReportPhase::Starting,
            Phase::Running { .. } => ReportPhase::Running,
            Phase::Stopping { .. }
            | Phase::Exporting { .. }
            | Phase::Unclaiming { .. }
            | Phase::Ended { .. } => {
                to.map_or(ReportPhase::Stopping, |to| ReportPhase::Moving { to })
            }
            Phase::Backoff { .. } => ReportPhase::Backoff { last: self.failures.last() },
            Phase::Quarantined { .. } => ReportPhase::Quarantined { last: self.failures.last() },
            Phase::Released { to, lineage, .. } => {
                ReportPhase::Released { to: *to, lineage: *lineage }
            }
            Phase::Done { .. } => ReportPhase::Done,
            Phase::Stuck { .. } => ReportPhase::Stuck,
        };

        // The successor needs the last failure to explain an inherited quarantine.
        let is_charged =
            matches!(phase, ReportPhase::Released { .. }) && self.failures.published_count() > 0;
        let ReportExtras { endpoint, app_status, unhealthy, failure, offer, .. } = self.extras();

        let unhealthy =
            self.state.store_error().or(unhealthy.as_ref()).filter(|_| self.is_active()).cloned();
        let offer = offer.filter(|offer| self.is_instance() || offer.is_forwarding());
        let failure = if phase == ReportPhase::Starting {
            self.wait_reason()
        } else if is_charged {
            Some(self.failures.last())
        } else {
            failure.clone()
        };
        let are_failures_inherited =
            self.failures.published_count() > 0 && self.is_instance() && !self.has_failed_here();

        let more = More {
            app_status: app_status.clone(),
            failure,
            stop: self.hold.pending_stop(),
            offer,
            unhealthy,
            are_failures_inherited,
            successive_failures: self.failures.published_series(),
            last_failure: self.failures.latest().cloned(),
        };
        Report {
            version: self.version,
            phase,
            restarts: self.failures.restarts(),
            failures: self.failures.published_count(),
            token,
            endpoint: endpoint.clone(),
            more: (more != More::default()).then(|| Box::new(more)),
        }
    }

    /// Returns why a start does not proceed. Peers attribute no crash to a child that has such a reason (R11).
    fn wait_reason(&self) -> Option<String> {
        let ReportExtras { waits_for: claim_error, awaits_turn, .. } = self.extras();
        let missing_state = self.state.awaits_operator().then_some(STATE_IS_MISSING);
        let turn = awaits_turn.then_some(StartWait::TURN_REASON);

        claim_error.as_deref().or(missing_state).or(turn).map(str::to_owned)
    }

    /// Returns whether the first attempt is still being prepared and another member could make it
    /// instead.
    pub(in crate::node) fn is_unstarted(&self) -> bool {
        matches!(self.phase, Phase::Preparing(_))
            && self.attempt == 0
            && self.spec.restart != Restart::Temporary
    }

    /// Returns whether the single start of a temporary child is being reserved (R5).
    pub(in crate::node::child) const fn is_reserving_start(&self) -> bool {
        matches!(self.phase, Phase::Preparing(Needs { spent: true, .. }))
    }

    /// Returns the destination member during a move.
    pub(in crate::node) const fn moving_to(&self) -> Option<BootId> {
        let (Phase::Stopping { cause: StopCause::Moving { to }, .. }
        | Phase::Exporting { then: AfterExport::Release { to } }
        | Phase::Unclaiming { to, .. }) = self.phase
        else {
            return None;
        };
        Some(to)
    }

    /// Returns whether this member still holds the child, which is neither released nor complete.
    pub(in crate::node) const fn is_instance(&self) -> bool {
        !matches!(self.phase, Phase::Released { .. } | Phase::Done { .. })
    }
}
