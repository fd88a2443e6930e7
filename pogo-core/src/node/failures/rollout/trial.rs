//! The state machine of a process's one trial.
//!
//! ```text
//! Waiting ──► Passing ──► Proven
//!    ▲           ▲
//!    ▼           ▼
//! Failing ◄──► Inconclusive
//! ```
//!
//! The readiness probe fails in `Waiting` and `Failing`, unless it has once succeeded for a minute.

use std::time::Duration;

use crate::{
    id::BootId,
    node::wire::{Fault, TrialStage},
    time::Timestamp,
};

/// How long after its join a process waits for its share of the children. A move can be blocked indefinitely.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// How long a process must run baseline children well, and without any fault, to be proven.
const PROOF_TIME: Duration = Duration::from_secs(60);
/// How long the probe must succeed without interruption, so that no verdict fails it again.
const FINAL_AFTER: Duration = Duration::from_secs(60);
/// The minimum time between two descriptions of a fault. Each one republishes the metadata.
const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(5);

/// The strongest evidence against a process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Finding {
    #[default]
    NoFault,
    /// No other member is known to do better.
    Unwitnessed,
    /// A child is moving or being retried, or the evidence may be outdated, so the last verdict stands.
    Undecided,
    /// A fault, with some of its witnesses.
    Witnessed(Fault, Vec<BootId>),
}

impl Finding {
    /// Returns the stronger finding, or `self` if they are equally strong.
    pub(super) fn or_stronger(self, other: Self) -> Self {
        if other.strength() > self.strength() { other } else { self }
    }

    fn strength(&self) -> u8 {
        match self {
            Self::NoFault => 0,
            Self::Unwitnessed => 1,
            Self::Undecided => 2,
            Self::Witnessed(fault, _) => 3 + u8::from(fault.has_earlier_witness),
        }
    }
}

/// What a process observes about itself.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub(super) finding: Finding,
    pub(super) awaits_share: bool,
    /// Whether a baseline child runs well on this process.
    pub(super) does_work: bool,
    pub(super) is_store_unreachable: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Trial {
    stage: TrialStage,
    has_baseline: bool,
    /// `None` once the wait for the share has ended.
    waits_until: Option<Timestamp>,
    /// When the process is proven, if it keeps working without a fault.
    proven_at: Option<Timestamp>,
    /// Since when the probe has succeeded without interruption.
    ready_since: Option<Timestamp>,
    /// Whether the probe has once succeeded for `FINAL_AFTER`.
    is_probe_final: bool,
    fault: Option<Fault>,
    described_at: Timestamp,
}

impl Trial {
    pub(super) fn begin(now: Timestamp, has_baseline: bool) -> Self {
        Self { has_baseline, waits_until: Some(now + LONGEST_WAIT), ..Self::default() }
    }

    pub(super) const fn stage(&self) -> TrialStage {
        self.stage
    }

    pub(super) const fn probe_stage(&self) -> TrialStage {
        if self.is_probe_final { TrialStage::Proven } else { self.stage }
    }

    pub(super) const fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.waits_until.is_some()
    }

    pub(super) fn is_proven(&self) -> bool {
        self.stage == TrialStage::Proven
    }

    /// Returns when an unchanged observation may change the verdict.
    pub(super) fn deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let description = self.fault.as_ref().map(|_| self.described_at + DESCRIPTION_INTERVAL);
        let deadlines = [self.waits_until, self.proven_at, description];

        deadlines.into_iter().flatten().filter(|at| *at > now).min()
    }

    pub(super) fn observe(&mut self, now: Timestamp, observation: Observation) {
        let Observation { finding, awaits_share, does_work, is_store_unreachable } = observation;
        let has_fault = finding != Finding::NoFault;

        self.update_fault(now, finding);
        if self.is_proven() {
            return;
        }

        // Without the store, no child can arrive and no fault can be judged.
        if is_store_unreachable && self.is_waiting() {
            self.waits_until = Some(now + LONGEST_WAIT);
        }
        let must_wait = awaits_share || (is_store_unreachable && has_fault);
        self.waits_until.take_if(|until| !must_wait || *until <= now);

        if does_work && !has_fault {
            self.proven_at.get_or_insert(now + PROOF_TIME);
        } else {
            self.proven_at = None;
        }

        self.stage = if self.fault.is_some() {
            TrialStage::Failing
        } else if self.is_waiting() {
            TrialStage::Waiting
        } else if has_fault {
            TrialStage::Inconclusive
        } else if !self.has_baseline || self.proven_at.is_some_and(|at| at <= now) {
            TrialStage::Proven
        } else {
            TrialStage::Passing
        };
        self.track_probe(now);
    }

    /// Needs no timer, because only a new stage can make the probe fail.
    fn track_probe(&mut self, now: Timestamp) {
        self.is_probe_final |=
            self.ready_since.is_some_and(|since| now.since(since) >= FINAL_AFTER);

        if matches!(self.stage, TrialStage::Waiting | TrialStage::Failing) {
            self.ready_since = None;
        } else {
            self.ready_since.get_or_insert(now);
        }
    }

    fn update_fault(&mut self, now: Timestamp, finding: Finding) {
        match finding {
            Finding::NoFault | Finding::Unwitnessed => self.fault = None,
            Finding::Undecided => {}
            Finding::Witnessed(fault, _) => {
                let is_recent = now.since(self.described_at) < DESCRIPTION_INTERVAL;
                let is_described = self.fault.as_ref().is_some_and(|it| {
                    *it == fault
                        || (is_recent && it.has_earlier_witness == fault.has_earlier_witness)
                });

                if !is_described {
                    self.fault = Some(fault);
                    self.described_at = now;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Finding::*, TrialStage::*, *};

    fn witnessed() -> Finding {
        Witnessed(Fault { description: "no".to_owned(), has_earlier_witness: true }, Vec::new())
    }

    fn observe(trial: &mut Trial, second: u64, observation: Observation) -> TrialStage {
        trial.observe(Timestamp::from_start(Duration::from_secs(second)), observation);
        trial.stage()
    }

    #[test]
    fn proof_needs_a_minute_without_any_fault_and_is_final() {
        let mut trial = Trial::begin(Timestamp::ZERO, true);

        for (second, finding, stage) in [
            (0, NoFault, Passing),
            (10, Undecided, Inconclusive),
            (20, witnessed(), Failing),
            (30, Undecided, Failing),
            (40, Unwitnessed, Inconclusive),
            (50, NoFault, Passing),
            (109, NoFault, Passing),
            (110, NoFault, Proven),
            (120, witnessed(), Proven),
        ] {
            let observation = Observation { finding, does_work: true, ..Observation::default() };
            assert_eq!(observe(&mut trial, second, observation), stage, "at {second} s");
        }
    }

    #[test]
    fn probe_is_final_after_a_minute_without_interruption_even_without_work() {
        let mut trial = Trial::begin(Timestamp::ZERO, true);

        for (second, finding, stages) in [
            (0, NoFault, (Passing, Passing)),
            (59, witnessed(), (Failing, Failing)),
            (70, Unwitnessed, (Inconclusive, Inconclusive)),
            (100, NoFault, (Passing, Passing)),
            (130, witnessed(), (Failing, Proven)),
            (999, witnessed(), (Failing, Proven)),
        ] {
            observe(&mut trial, second, Observation { finding, ..Observation::default() });
            assert_eq!((trial.stage(), trial.probe_stage()), stages, "at {second} s");
        }
    }

    #[test]
    fn wait_outlasts_an_outage_of_the_store() {
        let mut trial = Trial::begin(Timestamp::ZERO, true);

        for (second, is_store_unreachable, stage) in [
            (10, true, Waiting),
            (200, true, Waiting),
            (259, false, Waiting),
            (260, false, Passing),
        ] {
            let observation =
                Observation { awaits_share: true, is_store_unreachable, ..Observation::default() };
            assert_eq!(observe(&mut trial, second, observation), stage, "at {second} s");
        }
    }

    #[test]
    fn process_waits_only_once_and_is_not_proven_without_work() {
        let mut trial = Trial::begin(Timestamp::ZERO, true);

        for (second, awaits_share, stage) in
            [(0, true, Waiting), (1, false, Passing), (2, true, Passing), (999, false, Passing)]
        {
            let observation = Observation { awaits_share, ..Observation::default() };
            assert_eq!(observe(&mut trial, second, observation), stage, "at {second} s");
        }
    }
}
