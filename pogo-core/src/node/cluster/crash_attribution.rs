//! Counts members that crashed while starting a child. Three crashes quarantine the child (R11).

use std::collections::BTreeSet;

use crate::{
    id::BootId,
    node::wire::CrashesRecord,
    record::{Stamp, Version},
};

/// Number of member crashes at which a child is quarantined.
const QUARANTINE_THRESHOLD: usize = 3;
/// Maximum number of further crashes that each extend the quarantine.
const MAX_EXTRA_DELAYS: u32 = 6;

/// The member processes that crashed while starting a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Crashes(Option<Box<Deaths>>);

#[derive(Debug, Clone, Default)]
struct Deaths {
    /// The spec version that was starting. A new version resets the count.
    version: Option<Version>,
    /// Crashes that this member observed.
    seen: BTreeSet<BootId>,
    /// Crashes listed in the shared record.
    recorded: BTreeSet<BootId>,
    stamp: Option<Stamp>,
}

impl Crashes {
    pub(super) const NONE: Self = Self(None);

    /// Returns whether no crash or crash record has ever been seen.
    pub(super) const fn is_untouched(&self) -> bool {
        self.0.is_none()
    }

    /// Counts a crash that this member observed.
    pub(super) fn add(&mut self, version: Version, boot: BootId) {
        self.of(version).seen.insert(boot);
    }

    /// Applies the shared record unless a newer one is known.
    pub(super) fn merge(&mut self, stamp: Stamp, record: Option<CrashesRecord>) {
        let deaths = self.0.get_or_insert_default();
        if deaths.stamp >= Some(stamp) {
            return;
        }
        deaths.stamp = Some(stamp);
        match record {
            Some(record) => self.of(record.version).recorded = record.boots,
            None => self.clear(),
        }
    }

    fn of(&mut self, version: Version) -> &mut Deaths {
        let deaths = self.0.get_or_insert_default();
        if deaths.version.replace(version) != Some(version) {
            deaths.seen.clear();
            deaths.recorded.clear();
        }
        deaths
    }

    /// Returns the value for the shared record, or `None` if there are no crashes.
    pub(in crate::node) fn to_record(&self) -> Option<CrashesRecord> {
        let deaths = self.0.as_ref()?;
        let boots: BTreeSet<_> = deaths.seen.union(&deaths.recorded).copied().collect();
        let version = deaths.version.filter(|_| !boots.is_empty())?;
        Some(CrashesRecord { version, boots })
    }

    /// Removes a process that turned out to be alive. Returns whether the shared record lists it.
    pub(super) fn retract_crash(&mut self, boot: BootId) -> bool {
        self.retract_crashes(|other| other == boot)
    }

    /// Like [`Crashes::retract_crash`], for every process that matches the predicate.
    pub(super) fn retract_crashes(&mut self, is_alive: impl Fn(BootId) -> bool) -> bool {
        let Some(deaths) = &mut self.0 else { return false };
        let before = deaths.recorded.len();
        deaths.seen.retain(|boot| !is_alive(*boot));
        deaths.recorded.retain(|boot| !is_alive(*boot));
        deaths.recorded.len() < before
    }

    pub(in crate::node) fn clear(&mut self) {
        self.retract_crashes(|_| true);
    }

    /// Returns the number of crashes attributed to this spec version.
    pub(in crate::node) fn against(&self, version: Version) -> usize {
        let deaths = self.0.as_ref().filter(|it| it.version == Some(version));
        deaths.map_or(0, |it| it.seen.union(&it.recorded).count())
    }

    /// Returns whether this spec version has enough crashes to be quarantined.
    pub(in crate::node) fn are_too_many(&self, version: Version) -> bool {
        self.against(version) >= QUARANTINE_THRESHOLD
    }

    /// Returns the number of extra delays before the next retry. The real culprit accumulates more
    /// crashes, so innocent children that started with it are retried first.
    pub(in crate::node) fn turn(&self, version: Version) -> u32 {
        u32::try_from(self.against(version).saturating_sub(QUARANTINE_THRESHOLD))
            .unwrap_or(MAX_EXTRA_DELAYS)
            .min(MAX_EXTRA_DELAYS)
    }

    pub(in crate::node) fn is_recorded(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.seen.is_subset(&it.recorded))
    }

    pub(super) fn names(&self, boot: BootId) -> bool {
        self.0.as_ref().is_some_and(|it| it.seen.contains(&boot) || it.recorded.contains(&boot))
    }

    pub(in crate::node) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.seen.is_empty() && it.recorded.is_empty())
    }
}
