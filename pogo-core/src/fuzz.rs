//! The fuzz property of node records, and sample inputs for the fuzz targets in `pogo-membership-gossip/fuzz`.

use crate::{
    id::{BootId, MemberName, SetName},
    membership::TokenEpoch,
    node::{
        features::snapshot::{ClusterSnapshot, Coverage, SavedChild},
        record_fuzz,
    },
    record::{Record, Stage, Stamp, Version},
};

/// Checks decoding of `bytes` as the key or value of a node's record.
///
/// # Panics
/// Panics if the property is violated.
pub fn node_record(bytes: &[u8]) {
    record_fuzz::check(bytes);
}

/// Returns valid inputs of [`node_record`], as a seed corpus.
pub fn record_samples() -> Vec<Vec<u8>> {
    record_fuzz::samples()
}

/// Returns an empty snapshot, and one that has each kind of record.
pub fn sample_snapshots() -> Option<[ClusterSnapshot; 2]> {
    let record = |value: Option<bytes::Bytes>| {
        let version = Version::of(7, BootId::from_random(9), value.as_deref());
        Record { stamp: Stamp { version, stage: Stage::Live }, value }
    };
    let (id, spec, state) = record_fuzz::sample_child()?;
    let child = SavedChild { id, spec: record(Some(spec)), state: Some(record(Some(state))) };
    let full = ClusterSnapshot {
        epoch: Some(TokenEpoch { number: 2, counter: Some(5) }),
        running: 1,
        cordons: vec![(MemberName::new("m").ok()?, record(None))],
        children: vec![child],
        sets: vec![(SetName::new("s").ok()?, record(None))],
        alarms: [("a".parse().ok()?, record(None))].into(),
        origin: None,
        coverage: Coverage::Whole,
        forked: 0,
        homes: Vec::new(),
        rows: Vec::new(),
    };
    let empty = full.clone().select(|_, _| false);
    Some([ClusterSnapshot { origin: None, coverage: Coverage::Whole, ..empty }, full])
}
