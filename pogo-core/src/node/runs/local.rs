//! The local instance of a child and the phases of its life cycle.

use std::sync::Arc;

use bytes::Bytes;

use super::failures::Failures;
use crate::{
    id::{BootId, FencingToken, MemberName, RunId, StateSequence},
    node::{
        RestartPolicy, StopReason,
        transfer::{InstanceState, STATE_IS_MISSING},
        wire::{More, Offer, PendingStop, Report, ReportPhase, Suspension},
    },
    record::Version,
    spec::{AppStatus, ChildSpec, Restart},
    time::Timestamp,
};

/// This member's instance of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Local {
    pub(in crate::node) version: Version,
    pub(in crate::node) spec: Arc<ChildSpec>,
    pub(in crate::node) phase: Phase,
    /// The current run, if any.
    pub(in crate::node) run: Option<RunId>,
    pub(in crate::node) attempt: u32,
    /// Whether the run holds a busy guard. Guards alone are not published, so they cause no traffic in steady state.
    pub(in crate::node) is_busy: bool,
    /// The voluntary stop that has not begun, as the report shows it (R30).
    pub(in crate::node) stop: PendingStop,
    /// Whether the child moved here and has not yet run stably (R31).
    pub(super) is_on_probation: bool,
    /// Whether an on-demand child has failed to start, so that it becomes idle when its backoff ends (R11).
    pub(super) awaits_caller: bool,
    /// Optional report fields, allocated on first use.
    extras: Option<Box<ReportExtras>>,
    /// The application state that its next attempt inherits.
    pub(in crate::node) state: InstanceState,
    /// For a superseded instance, when it began to overlap with its duplicate.
    pub(in crate::node) beside: Option<Timestamp>,
    pub(in crate::node) failures: Failures,
    /// How many times this member had gained a quorum when it created the instance (R17).
    pub(in crate::node) returns: u64,
    /// When this member created the instance.
    pub(in crate::node) taken: Timestamp,
}

/// The optional fields of an instance's report.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct ReportExtras {
    pub(super) endpoint: Option<String>,
    /// The application-defined status.
    pub(super) finding: Option<AppStatus>,
    /// The reason why the latest run reported itself unhealthy.
    pub(super) unhealthy: Option<String>,
    /// The error with which a completed child ended, if any.
    pub(in crate::node) failure: Option<String>,
    /// The backend error that keeps a starting child from getting its claim.
    pub(in crate::node) waits_for: Option<String>,
    /// The member to which a balanced child should move (R21).
    pub(in crate::node) offer: Option<Offer>,
}

/// The life-cycle phase of an instance.
#[derive(Debug, Clone)]
pub(in crate::node) enum Phase {
    /// Waiting for the prerequisites of a run. Reported as starting.
    Preparing(Needs),
    Starting {
        /// When the start timeout begins. An extension moves this time forward.
        since: Timestamp,
    },
    Running {
        since: Timestamp,
    },
    Stopping {
        cause: StopCause,
    },
    /// The run has exited and its state is being written.
    Exporting {
        then: AfterExport,
    },
    /// The run has exited and its claim is being released.
    Unclaiming {
        to: BootId,
        lineage: Option<StateSequence>,
    },
    Backoff {
        until: Timestamp,
    },
    Quarantined {
        until: Timestamp,
    },
    /// Released to the member `to`, until that member reports the child or `until` passes. The
    /// timeout starts when the release is published (R7).
    Released {
        to: BootId,
        lineage: Option<StateSequence>,
        until: Option<Timestamp>,
    },
    /// The run exited normally. The child completes at `until` unless this member starts to leave
    /// (R4).
    Ended {
        run: RunId,
        state: Option<Bytes>,
        until: Timestamp,
    },
    /// Complete. Reported until 60 s after the completion is stored (R4).
    Done {
        until: Option<Timestamp>,
    },
    /// Aborted but still blocking a thread. `cause` is `None` if the run ended by itself and one of
    /// its tasks blocks.
    Stuck {
        cause: Option<StopCause>,
    },
}

/// The unmet prerequisites of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "a set: each need is met on its own")]
pub(in crate::node) struct Needs {
    /// The `Starting` report is not published yet. Peers need it to detect a child that crashes its
    /// member (R11).
    pub(in crate::node) report: bool,
    /// The single start of a temporary child is not reserved yet (R5).
    pub(super) spent: bool,
    /// The claim is not held yet.
    pub(in crate::node) claim: bool,
    /// The state record has not been read yet.
    pub(in crate::node) state: bool,
    /// Member crashes attributed to the child are not stored yet.
    pub(super) crashes: bool,
}

impl Needs {
    pub(in crate::node) fn only_claim(claim: bool) -> Self {
        Self { claim, ..Self::default() }
    }

    pub(in crate::node) const fn is_met(self) -> bool {
        !(self.report || self.spent || self.claim || self.state || self.crashes)
    }
}

/// The reason for stopping a run, which determines what happens after it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum StopCause {
    Terminated,
    Replaced,
    RestartAsked,
    StartTimeout,
    Moving { to: BootId },
    NobodyEligible,
    Superseded { by: BootId },
    OwnershipLost,
    NameTaken,
    SupervisorStopped,
    Suspended(Suspension),
}

impl StopCause {
    pub(in crate::node) fn reason(
        &self,
        name_of: impl Fn(BootId) -> Option<MemberName>,
    ) -> StopReason {
        match self {
            Self::Terminated => StopReason::Terminated,
            Self::Replaced => StopReason::Replaced,
            Self::RestartAsked | Self::StartTimeout => StopReason::Restarted,
            Self::Moving { to } => match name_of(*to) {
                Some(to) => StopReason::Moving { to },
                None => StopReason::Draining,
            },
            Self::NobodyEligible => StopReason::Draining,
            Self::Superseded { .. } | Self::NameTaken => StopReason::Superseded,
            Self::OwnershipLost => StopReason::OwnershipLost,
            Self::SupervisorStopped => StopReason::SupervisorStopped,
            Self::Suspended(Suspension::Idle) => StopReason::Idle,
            Self::Suspended(Suspension::Paused) => StopReason::Paused,
        }
    }
}

/// The action to take once an instance's state is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum AfterExport {
    /// Release the child to its successor.
    Release { to: BootId },
    /// Remove the instance. The next start on any member inherits the state.
    Drop,
    /// Restart the child on this member.
    Restart,
    /// Remove the instance. The surviving duplicate receives the state.
    Absorb { by: BootId },
    /// Mark the child as idle and remove the instance (R32).
    Idle,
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
}

impl FailureHistory {
    /// Returns the failure history of a removed instance, if it has any.
    pub(in crate::node) fn of(local: Local) -> Option<Box<Self>> {
        let Local { version, failures, phase, .. } = local;
        let waits = Some(phase).filter(|it| it.retries_at().is_some());
        (!failures.is_clear())
            .then(|| Box::new(Self { version, failures, waits, was_elsewhere: false }))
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
            Box::new(Self { version: report.version, failures, waits, was_elsewhere: true })
        })
    }

    /// Applies the history to a new instance. Returns the backoff or quarantine to resume, if any.
    pub(super) fn apply_to(self, local: &mut Local, now: Timestamp) -> Option<Phase> {
        let waits = self.waits.filter(|it| it.retries_at() > Some(now));
        if self.version != local.version || (self.was_elsewhere && waits.is_none()) {
            return None;
        }
        local.failures = self.failures;
        waits
    }
}

impl Phase {
    /// Returns the time of the next attempt during backoff or quarantine.
    const fn retries_at(&self) -> Option<Timestamp> {
        match self {
            Self::Backoff { until } | Self::Quarantined { until } => Some(*until),
            Self::Preparing(_)
            | Self::Starting { .. }
            | Self::Running { .. }
            | Self::Stopping { .. }
            | Self::Exporting { .. }
            | Self::Unclaiming { .. }
            | Self::Ended { .. }
            | Self::Released { .. }
            | Self::Done { .. }
            | Self::Stuck { .. } => None,
        }
    }
}

impl Local {
    pub(in crate::node) fn new(version: Version, spec: Arc<ChildSpec>, taken: Timestamp) -> Self {
        Self {
            version,
            spec,
            phase: Phase::Preparing(Needs::default()),
            run: None,
            attempt: 0,
            is_busy: false,
            stop: PendingStop::default(),
            is_on_probation: false,
            awaits_caller: false,
            extras: None,
            state: InstanceState::default(),
            beside: None,
            failures: Failures::default(),
            returns: 0,
            taken,
        }
    }

    pub(in crate::node) fn extras(&self) -> &ReportExtras {
        static NONE: ReportExtras = ReportExtras {
            endpoint: None,
            finding: None,
            unhealthy: None,
            failure: None,
            waits_for: None,
            offer: None,
        };
        self.extras.as_deref().unwrap_or(&NONE)
    }

    pub(in crate::node) fn extras_mut(&mut self) -> &mut ReportExtras {
        self.extras.get_or_insert_default()
    }

    pub(super) fn set_endpoint(&mut self, endpoint: Option<String>) {
        if endpoint != self.extras().endpoint {
            self.extras_mut().endpoint = endpoint;
        }
    }

    /// Clears the endpoint, status and health that the previous run published.
    pub(super) fn clear_published_status(&mut self) {
        if let Some(extras) = &mut self.extras {
            (extras.endpoint, extras.finding, extras.unhealthy) = (None, None, None);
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
        let ReportExtras { endpoint, finding, unhealthy, failure, waits_for, offer } =
            self.extras();
        let is_active = matches!(self.phase, Phase::Starting { .. } | Phase::Running { .. });
        let unhealthy =
            self.state.store_error().or(unhealthy.as_ref()).filter(|_| is_active).cloned();
        let offer = offer.filter(|it| self.is_instance() || it.is_forwarding());
        let failure = if phase == ReportPhase::Starting {
            waits_for
                .clone()
                .or_else(|| self.state.awaits_operator().then(|| STATE_IS_MISSING.to_owned()))
        } else if is_charged {
            Some(self.failures.last())
        } else {
            failure.clone()
        };
        let stop = self.stop;
        let has_more = finding.is_some()
            || failure.is_some()
            || stop != PendingStop::default()
            || offer.is_some()
            || unhealthy.is_some();
        Report {
            version: self.version,
            phase,
            restarts: self.failures.restarts(),
            failures: self.failures.published_count(),
            token,
            endpoint: endpoint.clone(),
            more: has_more.then(|| {
                Box::new(More { finding: finding.clone(), failure, stop, offer, unhealthy })
            }),
        }
    }

    /// Returns whether the first attempt is still being prepared and another member could make it
    /// instead.
    pub(in crate::node) fn is_unstarted(&self) -> bool {
        matches!(self.phase, Phase::Preparing(_))
            && self.attempt == 0
            && self.spec.restart != Restart::Temporary
    }

    /// Returns whether the single start of a temporary child is being reserved (R5).
    pub(super) const fn is_reserving_start(&self) -> bool {
        matches!(self.phase, Phase::Preparing(Needs { spent: true, .. }))
    }

    /// Returns the destination member during a move.
    pub(in crate::node) const fn moving_to(&self) -> Option<BootId> {
        match &self.phase {
            Phase::Stopping { cause: StopCause::Moving { to } }
            | Phase::Exporting { then: AfterExport::Release { to } }
            | Phase::Unclaiming { to, .. } => Some(*to),
            Phase::Preparing(_)
            | Phase::Starting { .. }
            | Phase::Running { .. }
            | Phase::Stopping { .. }
            | Phase::Exporting { .. }
            | Phase::Backoff { .. }
            | Phase::Quarantined { .. }
            | Phase::Ended { .. }
            | Phase::Released { .. }
            | Phase::Done { .. }
            | Phase::Stuck { .. } => None,
        }
    }

    /// Returns whether this member still holds the child, which is neither released nor complete.
    pub(in crate::node) const fn is_instance(&self) -> bool {
        !matches!(self.phase, Phase::Released { .. } | Phase::Done { .. })
    }
}
