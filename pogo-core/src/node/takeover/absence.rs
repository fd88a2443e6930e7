//! The wait for one voter that is absent from the views (rules 3 and 4).
//!
//! The same voters must lack the absent one throughout the wait. If only their number mattered, they could take turns to
//! answer its probes.

use std::time::Duration;

use crate::{id::BootId, mutant::is_mutated, time::Timestamp};

/// A voter whose view lacks the absent one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Witness {
    pub(super) boot: BootId,
    /// How often the witness has readmitted a lost voter. Peers may skip a view, so only this number reveals a brief return.
    pub(super) readmissions: u32,
}

/// How long an absent voter can keep a child running.
#[derive(Debug, Clone, Copy)]
pub(super) struct StopBound {
    /// How long the voter keeps its quorum after its last answered probe.
    pub(super) window: Duration,
    /// How long the child may then take to stop.
    pub(super) grace: Duration,
}

/// How far a wait has come. If several waits apply, the greatest value decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Over,
    /// The time has passed, but a witness may have published a view that has not arrived.
    AwaitsAnswer,
    Until(Timestamp),
}

/// The witnesses of an absence, each with the time since which its view has lacked the voter. The earliest comes first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Absence(Vec<(Timestamp, Witness)>);

impl Absence {
    pub(super) const fn witnesses(&self) -> usize {
        self.0.len()
    }

    /// Replaces the witnesses. Those that remain keep their times. Returns whether anything has changed.
    pub(super) fn update(&mut self, witnesses: &[Witness], now: Timestamp) -> bool {
        let before = self.0.clone();

        self.0.retain(|(_, known)| witnesses.contains(known));
        for witness in witnesses {
            if self.since(*witness).is_none() {
                self.0.push((now, *witness));
            }
        }

        if is_mutated("witnesses may take turns") {
            self.0.iter_mut().zip(&before).for_each(|(entry, earlier)| entry.0 = earlier.0);
        }
        self.0 != before
    }

    /// Gives each witness the time that it had in `earlier`, if it was a witness then.
    pub(super) fn restore(&mut self, earlier: &Self) {
        for (since, witness) in &mut self.0 {
            *since = earlier.since(*witness).unwrap_or(*since);
        }
        self.0.sort_by_key(|(since, _)| *since);
    }

    pub(super) fn remove(&mut self, boot: BootId) {
        self.0.retain(|(_, witness)| witness.boot != boot);
    }

    fn since(&self, witness: Witness) -> Option<Timestamp> {
        self.0.iter().find(|(_, known)| *known == witness).map(|(since, _)| *since)
    }

    /// Returns the progress of a wait that needs `needed` witnesses, or `None` if there are fewer.
    ///
    /// `is_current_at` returns whether this member has read every view that a witness had published by a given time.
    pub(super) fn progress(
        &self,
        needed: usize,
        bound: StopBound,
        is_current_at: impl Fn(BootId, Timestamp) -> bool,
        now: Timestamp,
    ) -> Option<Progress> {
        let window = with_drift(bound.window);
        let wait = with_drift(bound.window.saturating_add(bound.grace));
        let starts = self.0.get(needed.saturating_sub(1)..).filter(|rest| !rest.is_empty())?;

        // A later start has more witnesses, so it can do without one that has stopped answering.
        for (start, _) in starts {
            if *start + wait > now {
                let is_first = starts.first().is_some_and(|(first, _)| first == start);
                return Some(if is_first {
                    Progress::Until(*start + wait)
                } else {
                    Progress::AwaitsAnswer
                });
            }

            // The absent voter has lost its quorum if these witnesses have lacked it for a whole window.
            let confirms = |(since, witness): &&(Timestamp, Witness)| {
                since <= start && is_current_at(witness.boot, *start + window)
            };
            if self.0.iter().filter(confirms).count() >= needed {
                return Some(Progress::Over);
            }
        }
        Some(Progress::AwaitsAnswer)
    }
}

/// Adds 1 %, because the absent voter measures `duration` on another clock.
fn with_drift(duration: Duration) -> Duration {
    duration.saturating_add(duration / 100)
}
