//! Compact markers that remain after tombstone garbage collection (R19).
//!
//! A peer that is offline for longer than the tombstone lifetime could resurrect deleted records.
//! To prevent that, the key hash and version of each collected tombstone are kept. If an older
//! record arrives, the tombstone is restored. This depends only on write order (R2), not on current
//! clocks or restarts, and never affects a record that was not deleted.

use std::collections::BTreeMap;

use pogo_core::record::{Record, Stage, Stamp, Version};
use serde::{Deserialize, Serialize};

use super::tree::Place;

/// Minimum number of markers retained, newest first. Each takes about 50 bytes.
const LEAST: usize = 100_000;

/// The key hash and version of a garbage-collected tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grave {
    place: u64,
    version: Version,
}

/// Versions of collected tombstones, by key hash.
#[derive(Debug, Default)]
pub(super) struct Graves(BTreeMap<u64, Version>);

impl Graves {
    /// Stores a marker for a tombstone that is being collected.
    pub(super) fn dig(&mut self, place: Place, version: Version) -> Grave {
        let grave = Grave { place: place.bits(), version };
        if !pogo_core::mutant::planted("tombstone dropped at GC") {
            self.put(grave);
        }
        grave
    }

    pub(super) fn put(&mut self, grave: Grave) {
        let version = self.0.entry(grave.place).or_insert(grave.version);
        *version = grave.version.max(*version);
        if self.0.len() > 2 * LEAST {
            let mut ages: Vec<u64> = self.0.values().map(|it| it.hlc).collect();
            let (_, oldest, _) = ages.select_nth_unstable(LEAST);
            let oldest = *oldest;
            self.0.retain(|_, it| it.hlc >= oldest);
        }
    }

    /// Removes the marker for a key and returns the tombstone that it replaced.
    pub(super) fn open(&mut self, place: Place) -> Option<Record> {
        let version = self.0.remove(&place.bits())?;
        Some(Record { stamp: Stamp { version, stage: Stage::Live }, value: None })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Grave> {
        self.0.iter().map(|(place, version)| Grave { place: *place, version: *version })
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::BootId;

    use super::*;

    #[test]
    fn newest_stay_when_there_are_too_many() {
        let mut graves = Graves::default();
        for number in 0..=2 * LEAST as u64 {
            let version = Version::of(number, BootId::from_random(1), None);
            graves.put(Grave { place: number.wrapping_mul(0x9e37_79b9_7f4a_7c15), version });
        }
        assert_eq!(graves.0.len(), LEAST + 1);
        assert!(graves.all().all(|it| it.version.hlc >= LEAST as u64));
    }
}
