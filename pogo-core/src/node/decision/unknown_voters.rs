//! Tracks how long no peer has listed a voter that this member does not know. Such a voter may run quorum children (R17).

use std::collections::BTreeSet;

use crate::{id::BootId, node::wire::ViewRecord, time::Timestamp};

/// Entry `n` is the time since which `n + 1` voters have listed no unknown one. It is `None` if there cannot have been any.
type Absences = Vec<Option<Timestamp>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct UnknownVoters {
    absences: Absences,
    /// The unknown voters that peers have listed, and the times from before the first of them.
    sightings: Option<(BTreeSet<BootId>, Absences)>,
}

impl UnknownVoters {
    /// Returns the entry for this many voters, or `None` if fewer agree.
    pub(super) fn absent_since(&self, voters: usize) -> Option<&Option<Timestamp>> {
        self.absences.get(voters - 1)
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.absences.iter().any(Option::is_some)
    }

    /// Records that there is no unknown voter.
    pub(super) fn rule_out(&mut self) {
        self.absences.fill(None);
    }

    /// Forgets the voters that have been waited for.
    pub(super) fn forget_sightings(&mut self) {
        self.sightings = None;
    }

    /// Applies the views of the other voters. `known` is sorted.
    ///
    /// A peer often sees a joining voter first. That restarts no wait if this member has `found` the voter since.
    pub(super) fn recount<'a>(
        &mut self,
        views: impl Iterator<Item = &'a ViewRecord>,
        known: &[BootId],
        is_found: impl Fn(BootId) -> bool,
        now: Timestamp,
    ) {
        let mut voters = 1;
        let mut agreeing = 1;
        for view in views {
            voters += 1;
            let mut unknown = view.voters_outside(known).peekable();
            if unknown.peek().is_none() {
                agreeing += 1;
            } else {
                let sightings =
                    self.sightings.get_or_insert_with(|| (BTreeSet::new(), self.absences.clone()));
                sightings.0.extend(unknown);
            }
        }
        if let Some((boots, before)) = &mut self.sightings {
            boots.retain(|boot| !is_found(*boot));
            before.truncate(voters);
        }
        self.absences.resize(agreeing, Some(now));
        if let Some((_, before)) = self.sightings.take_if(|(boots, _)| boots.is_empty()) {
            for (since, earlier) in self.absences.iter_mut().zip(before) {
                *since = earlier.min(*since);
            }
        }
    }
}
