//! Rule 4: tracks how long the views of the voters have listed only voters that this member knows.
//!
//! A view that lists only known voters lacks every unknown one. Rule 3 therefore applies to all unknown voters at once.

use std::collections::BTreeSet;

use super::absence::{Absence, Witness};
use crate::{id::BootId, mutant::is_mutated, node::wire::ViewRecord, time::Timestamp};

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct UnknownVoters {
    evidence: Evidence,
    sightings: Option<Sightings>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Evidence {
    absence: Absence,
    /// The fewest witnesses that there have been since a wait or a waiver showed that no unknown voter runs a child.
    /// Witnesses may now replace each other, because a voter cannot start a child without their agreement.
    proven: usize,
}

/// The unknown voters that peers have listed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Sightings {
    boots: BTreeSet<BootId>,
    /// The evidence from before a peer listed the first of these voters.
    earlier: Evidence,
}

impl UnknownVoters {
    /// Returns the absence of the unknown voters, or `None` if a wait with `needed` witnesses is known to be unnecessary.
    pub(super) fn absence(&self, needed: usize) -> Option<&Absence> {
        (self.evidence.proven < needed).then_some(&self.evidence.absence)
    }

    pub(super) const fn is_awaited(&self) -> bool {
        self.evidence.proven < self.evidence.absence.witnesses()
    }

    /// Records that no unknown voter runs a child.
    pub(super) const fn rule_out(&mut self) {
        self.evidence.proven = self.evidence.absence.witnesses();
    }

    /// Discards the sightings after the takeover wait has ended.
    pub(super) fn forget_sightings(&mut self) {
        self.sightings = None;
    }

    /// Applies the views of the other voters, and returns whether anything has changed. `known` is sorted.
    pub(super) fn count_views(
        &mut self,
        me: Witness,
        views: &[(Witness, &ViewRecord)],
        known: &[BootId],
        has_reported: impl Fn(BootId) -> bool,
        now: Timestamp,
    ) -> bool {
        let before = self.clone();

        let mut witnesses = vec![me];
        for (peer, view) in views {
            let mut unknown = view.voters_outside(known).peekable();
            if unknown.peek().is_none() || is_mutated("listed unknown voter is ignored") {
                witnesses.push(*peer);
            } else {
                let first = || Sightings { boots: BTreeSet::new(), earlier: self.evidence.clone() };
                self.sightings.get_or_insert_with(first).boots.extend(unknown);
            }
        }
        self.evidence.absence.update(&witnesses, now);
        self.evidence.proven = self.evidence.proven.min(witnesses.len());

        if let Some(sightings) = &mut self.sightings {
            sightings.boots.retain(|boot| !has_reported(*boot));
            sightings.earlier.proven = sightings.earlier.proven.min(1 + views.len());
        }

        // A peer often sees a joining voter before this member does. If this member has since read the reports of every
        // such voter, the earlier evidence applies again.
        if let Some(Sightings { earlier, .. }) =
            self.sightings.take_if(|seen| seen.boots.is_empty())
            && !is_mutated("joiner restarts the wait")
        {
            self.evidence.absence.restore(&earlier.absence);
            self.evidence.proven = self.evidence.proven.max(earlier.proven.min(witnesses.len()));
        }

        *self != before
    }
}
