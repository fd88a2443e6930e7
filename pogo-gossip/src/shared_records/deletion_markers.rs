//! Compact markers that remain after tombstone garbage collection (R19).
//!
//! A peer that is offline for longer than the tombstone lifetime could resurrect deleted records.
//! To prevent that, the key hash and version of each collected tombstone are kept. If an older
//! record arrives, the tombstone is restored. This depends only on write order (R2), not on current
//! clocks or restarts, and never affects a record that was not deleted.

use std::collections::BTreeMap;

use pogo_core::record::{Record, Stage, Stamp, Version};
use serde::{Deserialize, Serialize};

use super::merkle_tree::KeyHash;

/// Minimum number of markers retained, newest first. Each takes about 50 bytes.
const MIN_RETAINED: usize = 100_000;

/// The key hash and version of a garbage-collected tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Grave")]
pub struct DeletionMarker {
    place: u64,
    version: Version,
}

/// Versions of collected tombstones, by key hash.
#[derive(Debug, Default)]
pub(super) struct DeletionMarkers(BTreeMap<u64, Version>);

impl DeletionMarkers {
    /// Stores a marker for a tombstone that is being collected.
    pub(super) fn add(&mut self, place: KeyHash, version: Version) -> DeletionMarker {
        let marker = DeletionMarker { place: place.bits(), version };
        if !pogo_core::mutant::is_mutated("tombstone dropped at GC") {
            self.put(marker);
        }
        marker
    }

    pub(super) fn put(&mut self, marker: DeletionMarker) {
        let version = self.0.entry(marker.place).or_insert(marker.version);
        *version = marker.version.max(*version);
        if self.0.len() > 2 * MIN_RETAINED {
            let mut ages: Vec<u64> = self.0.values().map(|it| it.hlc).collect();
            let (_, oldest, _) = ages.select_nth_unstable(MIN_RETAINED);
            let oldest = *oldest;
            self.0.retain(|_, it| it.hlc >= oldest);
        }
    }

    /// Removes the marker for a key and returns the tombstone that it replaced.
    pub(super) fn restore(&mut self, place: KeyHash) -> Option<Record> {
        let version = self.0.remove(&place.bits())?;
        Some(Record { stamp: Stamp { version, stage: Stage::Live }, value: None })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = DeletionMarker> {
        self.0.iter().map(|(place, version)| DeletionMarker { place: *place, version: *version })
    }
}

/// Returns the version of the tombstone that stands in for a collected record, if it needs one. For
/// a finished child, that version outranks every stage of the write that ran.
pub(super) fn marked_version(record: &Record) -> Option<Version> {
    let Stamp { version, stage } = record.stamp;
    if record.value.is_none() {
        return Some(version);
    }
    (stage != Stage::Live).then(|| Version { hash: version.hash.saturating_add(1), ..version })
}

#[cfg(test)]
mod tests {
    use pogo_core::id::BootId;

    use super::*;

    #[test]
    fn oldest_markers_are_evicted_over_the_limit() {
        let mut markers = DeletionMarkers::default();
        for number in 0..=2 * MIN_RETAINED as u64 {
            let version = Version::of(number, BootId::from_random(1), None);
            markers
                .put(DeletionMarker { place: number.wrapping_mul(0x9e37_79b9_7f4a_7c15), version });
        }
        assert_eq!(markers.0.len(), MIN_RETAINED + 1);
        assert!(markers.all().all(|it| it.version.hlc >= MIN_RETAINED as u64));
    }
}
