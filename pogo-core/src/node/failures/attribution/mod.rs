//! The member crashes that are attributed to one child (R11).
//!
//! Three crashes during its start quarantine the child. Later crashes add to its [`Suspicion`].

pub(in crate::node) mod suspicion;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::suspicion::wait_limit;
use crate::{
    id::{BootId, MemberId, MemberName},
    node::wire::{CrashesRecord, Suspicion},
    record::{Stamp, Version},
    time::WallTime,
};

/// Number of member crashes at which a child is quarantined.
const QUARANTINE_THRESHOLD: usize = 3;
/// Maximum number of further crashes that each extend the quarantine.
pub(in crate::node) const MAX_EXTRA_DELAYS: u32 = 6;

/// The member crashes that are attributed to a child.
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
    /// The member names of those processes, if known.
    names: BTreeMap<BootId, MemberName>,
    /// The suspicion in the shared record.
    suspicion: Option<Suspicion>,
    /// A suspicion from a crash that this member observed, and that the shared record lacks.
    newer_suspicion: Option<Suspicion>,
    stamp: Option<Stamp>,
}

impl Crashes {
    pub(in crate::node) const NONE: Self = Self(None);

    /// Returns whether no crash or crash record has ever been seen.
    pub(in crate::node) const fn is_untouched(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the stamp of the shared record, if there is one.
    pub(in crate::node) fn stamp(&self) -> Option<Stamp> {
        self.0.as_ref()?.stamp
    }

    /// Counts a crash that this member observed.
    pub(in crate::node) fn add(&mut self, version: Version, member: &MemberId) {
        let deaths = self.of(version);
        deaths.seen.insert(member.boot);
        deaths.names.insert(member.boot, member.name.clone());
    }

    /// Applies the shared record unless a newer one is known.
    pub(in crate::node) fn merge(&mut self, stamp: Stamp, record: Option<CrashesRecord>) {
        let deaths = self.0.get_or_insert_default();
        if deaths.stamp >= Some(stamp) {
            return;
        }
        deaths.stamp = Some(stamp);
        let Some(record) = record else {
            self.clear_starts();
            return self.clear_suspicion();
        };
        let deaths = self.of(record.version);
        deaths.recorded = record.boots;
        deaths.names.extend(record.names);
        let boots = || record.suspicion.iter().flat_map(Suspicion::boots);
        deaths.newer_suspicion.take_if(|it| boots().any(|boot| it.last_crash() == Some(boot)));
        deaths.suspicion = record.suspicion;
    }

    fn of(&mut self, version: Version) -> &mut Deaths {
        let deaths = self.0.get_or_insert_default();
        if deaths.version.replace(version) != Some(version) {
            **deaths = Deaths { version: Some(version), stamp: deaths.stamp, ..Deaths::default() };
        }
        deaths
    }

    /// Returns the value for the shared record, or `None` if there are no crashes.
    pub(in crate::node) fn to_record(&self) -> Option<CrashesRecord> {
        let deaths = self.0.as_ref()?;
        let boots: BTreeSet<_> = deaths.seen.union(&deaths.recorded).copied().collect();
        let version = deaths.version.filter(|_| !self.is_empty())?;
        let names = deaths.names.clone().into_iter().filter(|(it, _)| boots.contains(it)).collect();
        Some(CrashesRecord { version, boots, names, suspicion: self.suspicion(version).cloned() })
    }

    /// Removes a process that turned out to be alive. Returns whether the shared record lists it.
    pub(in crate::node) fn retract_crash(&mut self, boot: BootId) -> bool {
        let Some(deaths) = &mut self.0 else { return false };
        let is_wrong = |it: &mut Suspicion| it.boots().any(|other| other == boot);
        deaths.newer_suspicion.take_if(is_wrong);
        let was_suspected = deaths.suspicion.take_if(is_wrong).is_some();
        self.retract_starts(|other| other == boot) || was_suspected
    }

    /// Removes the crashes during starts of every process that matches the predicate. Returns whether the shared
    /// record lists one.
    pub(in crate::node) fn retract_starts(&mut self, is_alive: impl Fn(BootId) -> bool) -> bool {
        let Some(deaths) = &mut self.0 else { return false };
        let before = deaths.recorded.len();
        deaths.seen.retain(|boot| !is_alive(*boot));
        deaths.recorded.retain(|boot| !is_alive(*boot));
        deaths.names.retain(|boot, _| !is_alive(*boot));
        deaths.recorded.len() < before
    }

    /// Forgets the crashes during starts.
    pub(in crate::node) fn clear_starts(&mut self) {
        self.retract_starts(|_| true);
    }

    /// Sets the suspicion after a crash that this member observed.
    pub(in crate::node) fn suspect(&mut self, version: Version, suspicion: Suspicion) {
        self.of(version).newer_suspicion = Some(suspicion);
    }

    pub(in crate::node) fn clear_suspicion(&mut self) {
        let Some(deaths) = &mut self.0 else { return };
        deaths.suspicion = None;
        deaths.newer_suspicion = None;
    }

    /// Returns the newest suspicion against this spec version.
    pub(in crate::node) fn suspicion(&self, version: Version) -> Option<&Suspicion> {
        let deaths = self.0.as_ref().filter(|it| it.version == Some(version))?;
        deaths.newer_suspicion.as_ref().or(deaths.suspicion.as_ref())
    }

    /// Returns the suspicion against this spec version in the shared record.
    pub(in crate::node) fn recorded_suspicion(&self, version: Version) -> Option<&Suspicion> {
        self.0.as_ref().filter(|it| it.version == Some(version))?.suspicion.as_ref()
    }

    /// Iterates over the suspicions against any spec version.
    fn suspicions(&self) -> impl Iterator<Item = &Suspicion> {
        self.0.iter().flat_map(|it| it.suspicion.iter().chain(&it.newer_suspicion))
    }

    /// Returns whether a suspicion has led to a quarantine.
    pub(in crate::node) fn is_culprit(&self) -> bool {
        self.suspicions().any(Suspicion::is_culprit)
    }

    /// Returns whether there is a suspicion against any spec version.
    pub(in crate::node) fn has_suspicion(&self) -> bool {
        self.suspicions().next().is_some()
    }

    /// Returns the number of crashes during starts of this spec version.
    pub(in crate::node) fn against(&self, version: Version) -> usize {
        let deaths = self.0.as_ref().filter(|it| it.version == Some(version));
        deaths.map_or(0, |it| it.seen.union(&it.recorded).count())
    }

    /// Iterates over the member name of each crash, which is `None` if it is unknown.
    fn members(&self) -> impl Iterator<Item = Option<&MemberName>> {
        self.0.iter().flat_map(|it| it.seen.union(&it.recorded).map(|boot| it.names.get(boot)))
    }

    /// Returns whether this spec version must be quarantined on the member `here`. If all crashes
    /// were of one other member, that member is the likelier cause.
    pub(in crate::node) fn are_too_many(
        &self,
        version: Version,
        here: Option<&MemberName>,
    ) -> bool {
        let mut members = self.members();
        let first = members.next().flatten();
        let is_one_other = first.is_some() && first != here && members.all(|it| it == first);
        self.against(version) >= QUARANTINE_THRESHOLD && !is_one_other
    }

    /// Returns whether a short run on the member `here` clears the child. It does after a
    /// quarantine, and if only other members crashed.
    pub(in crate::node) fn is_on_trial(&self, version: Version, here: Option<&MemberName>) -> bool {
        self.are_too_many(version, here) || self.members().all(|it| it.is_some() && it != here)
    }

    /// Returns the number of extra delays before the next retry. The real culprit accumulates more
    /// crashes, so innocent children that started with it are retried first.
    pub(in crate::node) fn turn(&self, version: Version) -> u32 {
        u32::try_from(self.against(version).saturating_sub(QUARANTINE_THRESHOLD))
            .unwrap_or(MAX_EXTRA_DELAYS)
            .min(MAX_EXTRA_DELAYS)
    }

    /// Returns the limit of a quarantine for crashes during starts.
    pub(in crate::node) fn wait_limit(&self, version: Version) -> Duration {
        wait_limit(self.turn(version))
    }

    /// Returns the age of the shared record, or zero if it lacks the latest crash.
    pub(in crate::node) fn age(&self, now: WallTime) -> Duration {
        let deaths =
            self.0.as_ref().filter(|it| it.newer_suspicion.is_none() && self.is_recorded());
        let Some(stamp) = deaths.and_then(|it| it.stamp) else { return Duration::ZERO };
        Duration::from_millis(now.as_millis().saturating_sub(stamp.version.hlc))
    }

    pub(in crate::node) fn is_recorded(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.seen.is_subset(&it.recorded))
    }

    pub(in crate::node) fn names(&self, boot: BootId) -> bool {
        self.0.as_ref().is_some_and(|it| it.seen.contains(&boot) || it.recorded.contains(&boot))
            || self.suspicions().flat_map(Suspicion::boots).any(|it| it == boot)
    }

    /// Returns whether a member has crashed during a start of any spec version.
    pub(in crate::node) fn has_starts(&self) -> bool {
        self.0.as_ref().is_some_and(|it| !it.seen.is_empty() || !it.recorded.is_empty())
    }

    pub(in crate::node) fn is_empty(&self) -> bool {
        !self.has_starts() && !self.has_suspicion()
    }
}
