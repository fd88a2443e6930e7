//! Deaths of members while a child started (R11): three of them quarantine it.

use std::collections::BTreeSet;

use crate::{
    id::BootId,
    node::wire::StrikesRecord,
    record::{Stamp, Version},
};

/// Members that may die while a child starts before it is quarantined.
const MOST: usize = 3;
/// So many further deaths each make its quarantine longer.
const LONGER: u32 = 6;

/// Processes that died while a child started (R11).
#[derive(Debug, Clone)]
pub(in crate::node) struct Strikes(Option<Box<Deaths>>);

#[derive(Debug, Clone, Default)]
struct Deaths {
    /// The write that they died of: a new one starts afresh.
    version: Option<Version>,
    /// Those that this member saw die.
    seen: BTreeSet<BootId>,
    /// Those in the shared record.
    recorded: BTreeSet<BootId>,
    stamp: Option<Stamp>,
}

impl Strikes {
    pub(super) const NONE: Self = Self(None);

    /// Whether nothing was ever counted or read.
    pub(super) const fn is_untouched(&self) -> bool {
        self.0.is_none()
    }

    /// Counts a death that this member saw.
    pub(super) fn add(&mut self, version: Version, boot: BootId) {
        self.of(version).seen.insert(boot);
    }

    /// Takes the shared record, unless a newer one was taken.
    pub(super) fn merge(&mut self, stamp: Stamp, record: Option<StrikesRecord>) {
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

    /// What the shared record should say.
    pub(in crate::node) fn to_record(&self) -> Option<StrikesRecord> {
        let deaths = self.0.as_ref()?;
        let boots: BTreeSet<_> = deaths.seen.union(&deaths.recorded).copied().collect();
        let version = deaths.version.filter(|_| !boots.is_empty())?;
        Some(StrikesRecord { version, boots })
    }

    /// A process that is seen again did not die; answers whether the record says that it did.
    pub(super) fn absolve(&mut self, boot: BootId) -> bool {
        self.absolve_all(|other| other == boot)
    }

    /// As [`Strikes::absolve`], for every process of which `is_there` holds.
    pub(super) fn absolve_all(&mut self, is_there: impl Fn(BootId) -> bool) -> bool {
        let Some(deaths) = &mut self.0 else { return false };
        let before = deaths.recorded.len();
        deaths.seen.retain(|boot| !is_there(*boot));
        deaths.recorded.retain(|boot| !is_there(*boot));
        deaths.recorded.len() < before
    }

    pub(in crate::node) fn clear(&mut self) {
        self.absolve_all(|_| true);
    }

    /// How many bear on this write.
    pub(in crate::node) fn against(&self, version: Version) -> usize {
        let deaths = self.0.as_ref().filter(|it| it.version == Some(version));
        deaths.map_or(0, |it| it.seen.union(&it.recorded).count())
    }

    /// Whether they quarantine this write.
    pub(in crate::node) fn are_too_many(&self, version: Version) -> bool {
        self.against(version) >= MOST
    }

    /// How many turns later than others of its quarantine this write is tried: the one to blame has killed
    /// again since, and must not do so before they have had their trial.
    pub(in crate::node) fn turn(&self, version: Version) -> u32 {
        u32::try_from(self.against(version).saturating_sub(MOST)).unwrap_or(LONGER).min(LONGER)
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
