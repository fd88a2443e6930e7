//! This member's instance of a child, or what is left of it.

use std::sync::Arc;

use bytes::Bytes;

use super::failures::Failures;
use crate::{
    id::{BootId, FencingToken, Lineage, MemberName, RunId},
    node::{
        RestartPolicy, StopReason,
        transfer::InstanceState,
        wire::{More, Report, ReportPhase},
    },
    record::Version,
    spec::{ChildSpec, Finding, Restart},
    time::Timestamp,
};

/// This member's instance of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Local {
    pub(in crate::node) version: Version,
    pub(in crate::node) spec: Arc<ChildSpec>,
    pub(in crate::node) phase: Phase,
    /// The run that exists, if one does.
    pub(in crate::node) run: Option<RunId>,
    pub(in crate::node) attempt: u32,
    /// Made when there is something to say.
    words: Option<Box<Words>>,
    /// The application state that its next attempt inherits.
    pub(in crate::node) state: InstanceState,
    /// Since when another instance has run beside it, once it gives way.
    pub(in crate::node) beside: Option<Timestamp>,
    pub(in crate::node) failures: Failures,
    /// How often this member had come into a quorum when it took the child (R17).
    pub(in crate::node) returns: u64,
    /// When it took the child.
    pub(in crate::node) taken: Timestamp,
}

/// What is said of an instance beside its phase.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Words {
    pub(super) endpoint: Option<String>,
    /// What the run tells of what it does.
    pub(super) finding: Option<Finding>,
    /// What a child that is complete failed of, where it did.
    pub(in crate::node) failure: Option<String>,
    /// Why one that starts gets no claim.
    pub(in crate::node) waits_for: Option<String>,
}

/// What an instance does.
#[derive(Debug, Clone)]
pub(in crate::node) enum Phase {
    /// Reported as starting; the run begins once nothing is needed any more.
    Preparing(Needs),
    Starting {
        since: Timestamp,
    },
    Running {
        since: Timestamp,
    },
    Stopping {
        cause: StopCause,
    },
    /// Its run ended; its state is being written.
    Exporting {
        then: AfterExport,
        lineage: Lineage,
    },
    /// Its run ended; its claim is being released.
    Unclaiming {
        to: BootId,
        lineage: Option<Lineage>,
    },
    Backoff {
        until: Timestamp,
    },
    Quarantined {
        until: Timestamp,
    },
    /// Given up for `to`, until that reports it or the time is over, which counts from when the backend has the
    /// release (R7).
    Released {
        to: BootId,
        lineage: Option<Lineage>,
        until: Option<Timestamp>,
    },
    /// Its run ended well; then it is complete, unless this member leaves first (R4).
    Ended {
        run: RunId,
        state: Option<Bytes>,
        until: Timestamp,
    },
    /// Complete; reported until 60 s after the mark is acknowledged (R4).
    Done {
        until: Option<Timestamp>,
    },
    /// Aborted without effect; without a cause it ended of itself, and something of it blocks.
    Stuck {
        cause: Option<StopCause>,
    },
}

/// What an instance waits for before its run begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "a set: each need is met on its own")]
pub(in crate::node) struct Needs {
    /// Its `Starting` report is not yet with the backend (R11: a child that kills its member must
    /// have been seen starting).
    pub(in crate::node) report: bool,
    /// Its one start is not yet marked as taken (R5).
    pub(super) spent: bool,
    /// Its claim is not yet held.
    pub(in crate::node) claim: bool,
    /// Its state is not yet read.
    pub(in crate::node) state: bool,
    /// New strikes are not yet recorded.
    pub(super) strikes: bool,
}

impl Needs {
    pub(in crate::node) const fn is_met(self) -> bool {
        !(self.report || self.spent || self.claim || self.state || self.strikes)
    }
}

/// Why a run was told to stop, and so what follows its end.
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
        }
    }
}

/// What follows an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum AfterExport {
    /// The successor may take the child.
    Release { to: BootId },
    /// Nothing more: the state is for the next start, wherever that is.
    Drop,
    /// The next attempt, here: that is what a restart asks for.
    Restart,
    /// Nothing more: the state is for the instance that survives.
    Absorb { by: BootId },
}

/// What still counts against a child of which nothing else is left here (R11).
#[derive(Debug, Clone)]
pub(in crate::node) struct Former {
    version: Version,
    failures: Failures,
    /// The delay or the quarantine that it was in.
    waits: Option<Phase>,
    /// Whether that was on another member: it may have run well elsewhere since.
    was_elsewhere: bool,
}

impl Former {
    /// What is kept of an instance that is dropped, if anything counts against it.
    pub(in crate::node) fn of(local: Local) -> Option<Box<Self>> {
        let Local { version, failures, phase, .. } = local;
        let waits = Some(phase).filter(|it| it.retries_at().is_some());
        (!failures.is_clear())
            .then(|| Box::new(Self { version, failures, waits, was_elsewhere: false }))
    }

    /// The quarantine that a child is in by the last report of another member, if it is.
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

    /// Makes it bear on the next instance; answers what that one has to wait for first.
    pub(super) fn bear_on(self, local: &mut Local, now: Timestamp) -> Option<Phase> {
        let waits = self.waits.filter(|it| it.retries_at() > Some(now));
        if self.version != local.version || (self.was_elsewhere && waits.is_none()) {
            return None;
        }
        local.failures = self.failures;
        waits
    }
}

impl Phase {
    /// When the next attempt is due, in back-off and quarantine.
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
    pub(super) fn new(version: Version, spec: Arc<ChildSpec>, taken: Timestamp) -> Self {
        Self {
            version,
            spec,
            phase: Phase::Preparing(Needs::default()),
            run: None,
            attempt: 0,
            words: None,
            state: InstanceState::default(),
            beside: None,
            failures: Failures::default(),
            returns: 0,
            taken,
        }
    }

    pub(in crate::node) fn words(&self) -> &Words {
        static NONE: Words =
            Words { endpoint: None, finding: None, failure: None, waits_for: None };
        self.words.as_deref().unwrap_or(&NONE)
    }

    pub(in crate::node) fn words_mut(&mut self) -> &mut Words {
        self.words.get_or_insert_default()
    }

    pub(super) fn set_endpoint(&mut self, endpoint: Option<String>) {
        if endpoint != self.words().endpoint {
            self.words_mut().endpoint = endpoint;
        }
    }

    /// Takes back what a former run has told.
    pub(super) fn unsay(&mut self) {
        if let Some(words) = &mut self.words {
            (words.endpoint, words.finding) = (None, None);
        }
    }

    /// What this member reports of it.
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
        // Whoever takes a released one may have to say why it is quarantined.
        let is_charged = matches!(phase, ReportPhase::Released { .. }) && self.failures.told() > 0;
        let Words { endpoint, finding, failure, waits_for } = self.words();
        let failure = if phase == ReportPhase::Starting {
            waits_for.clone()
        } else if is_charged {
            Some(self.failures.last())
        } else {
            failure.clone()
        };
        Report {
            version: self.version,
            phase,
            restarts: self.failures.restarts(),
            failures: self.failures.told(),
            token,
            endpoint: endpoint.clone(),
            more: (finding.is_some() || failure.is_some())
                .then(|| Box::new(More { finding: finding.clone(), failure })),
        }
    }

    /// Whether nothing of it has begun, been taken or been handed over.
    pub(super) fn is_only_decided(&self) -> bool {
        self.is_unbegun() && self.state.missing().is_none()
    }

    /// Whether its first attempt is being prepared, and another member could make that as well.
    pub(in crate::node) fn is_unbegun(&self) -> bool {
        matches!(self.phase, Phase::Preparing(_))
            && self.attempt == 0
            && self.spec.restart != Restart::Temporary
    }

    /// Whether its one start is being marked as taken (R5).
    pub(super) const fn takes_its_start(&self) -> bool {
        matches!(self.phase, Phase::Preparing(Needs { spent: true, .. }))
    }

    /// The member that it moves to, while it does.
    pub(in crate::node) const fn moving_to(&self) -> Option<BootId> {
        match &self.phase {
            Phase::Stopping { cause: StopCause::Moving { to } }
            | Phase::Exporting { then: AfterExport::Release { to }, .. }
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

    /// Whether it is an instance, as against what is left of one.
    pub(in crate::node) const fn is_instance(&self) -> bool {
        !matches!(self.phase, Phase::Released { .. } | Phase::Done { .. })
    }
}
