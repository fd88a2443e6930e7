//! Rule 4: tracks how long the views of the voters have listed only voters that this member knows.
//!
//! A view that lists only known voters lacks every unknown one. Rule 3 therefore applies to all unknown voters at once.

use std::collections::BTreeSet;

use crate::{id::BootId, mutant::is_mutated, node::wire::ViewRecord, time::Timestamp};

/// How long some views have listed no unknown voter. A longer absence sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Absence {
    /// A waiver has shown that no unknown voter runs a child.
    Proven,
    Since(Timestamp),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct UnknownVoters {
    /// Entry `n` records how long at least `n + 1` views, including this member's, have listed no unknown voter.
    absences: Vec<Absence>,
    sightings: Option<Sightings>,
}

/// The unknown voters that peers have listed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Sightings {
    boots: BTreeSet<BootId>,
    /// A copy of `absences` from before a peer listed the first of these voters.
    earlier: Vec<Absence>,
}

impl UnknownVoters {
    /// Returns how long `needed` views have listed no unknown voter, or `None` if there are fewer such views.
    pub(super) fn absence(&self, needed: usize) -> Option<Absence> {
        self.absences.get(needed - 1).copied()
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.absences.iter().any(|it| *it != Absence::Proven)
    }

    /// Records that no unknown voter runs a child.
    pub(super) fn rule_out(&mut self) {
        self.absences.fill(Absence::Proven);
    }

    /// Discards the sightings after the takeover wait has ended.
    pub(super) fn forget_sightings(&mut self) {
        self.sightings = None;
    }

    /// Applies the views of the other voters, and returns whether anything has changed. `known` is sorted.
    pub(super) fn count_views(
        &mut self,
        views: &[&ViewRecord],
        known: &[BootId],
        has_reported: impl Fn(BootId) -> bool,
        now: Timestamp,
    ) -> bool {
        let before = self.clone();
        let mut without_unknown = 1;
        for view in views {
            let mut unknown = view.voters_outside(known).peekable();
            if unknown.peek().is_none() || is_mutated("listed unknown voter is ignored") {
                without_unknown += 1;
            } else {
                let first = || Sightings { boots: BTreeSet::new(), earlier: self.absences.clone() };
                self.sightings.get_or_insert_with(first).boots.extend(unknown);
            }
        }
        self.absences.resize(without_unknown, Absence::Since(now));
        if let Some(sightings) = &mut self.sightings {
            sightings.boots.retain(|boot| !has_reported(*boot));
            sightings.earlier.truncate(1 + views.len());
        }
        // A peer often sees a joining voter before this member does. If this member has since read the reports of every
        // such voter, the earlier absences apply again.
        if let Some(sightings) = self.sightings.take_if(|it| it.boots.is_empty())
            && !is_mutated("joiner restarts the wait")
        {
            for (absence, earlier) in self.absences.iter_mut().zip(sightings.earlier) {
                *absence = earlier.min(*absence);
            }
        }
        *self != before
    }
}
