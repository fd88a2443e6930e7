//! Fuzz properties of snapshots, key rings and node records, used by the gossip fuzz targets. Each function panics if
//! its property is violated.

use std::io::Cursor;

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    backend::{
        key::{Key, KeyRing},
        key_ring::parse,
    },
    id::{BootId, MemberName, SetName},
    membership::TokenEpoch,
    node::{
        features::snapshot::{ClusterSnapshot, Coverage, SavedChild},
        record_fuzz,
    },
    record::{Record, Stage, Stamp, Version},
    runtime::SnapshotFile,
};

/// Checks that the in-memory and the streaming codec agree on `bytes`, with and without an appended checksum.
pub fn snapshot(bytes: &[u8]) {
    compare_codecs(bytes);
    compare_codecs(&[bytes, xxh3_64(bytes).to_le_bytes().as_slice()].concat());
}

fn compare_codecs(bytes: &[u8]) {
    let whole = ClusterSnapshot::from_bytes(bytes);
    let file = SnapshotFile::open(Cursor::new(bytes));
    assert_eq!(whole.is_ok(), file.is_ok(), "{whole:?}, but {file:?}");
    let (Ok(whole), Ok(mut file)) = (whole, file) else { return };
    assert_eq!(whole.summary(), file.summary());
    let mut written = Vec::new();
    assert!(file.write_to(&mut written).is_ok(), "a verified file cannot be read again");
    assert_eq!(written, whole.to_bytes());
    assert_eq!(ClusterSnapshot::from_bytes(&written), Ok(whole));
}

/// Checks parsing of `bytes` as a key file with several keys.
///
/// # Panics
/// Panics if the parser accepts an invalid number of keys, or keys that do not round-trip.
pub fn key_ring(bytes: &[u8]) {
    let Ok(Ok(keys)) = str::from_utf8(bytes).map(parse) else { return };
    assert!((1..=KeyRing::MAX_KEYS).contains(&keys.len()), "{} keys", keys.len());
    assert!(parse(&key_lines(&keys)).is_ok_and(|it| it == keys), "the keys did not round-trip");
}

fn key_lines(keys: &[Key]) -> String {
    keys.iter().map(Key::to_text).collect::<Vec<_>>().join("\n")
}

/// Checks decoding of `bytes` as the key or value of a node's record.
pub fn node_record(bytes: &[u8]) {
    record_fuzz::check(bytes);
}

/// Returns valid inputs and the names of their targets, as a seed corpus.
pub fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let mut samples: Vec<_> =
        record_fuzz::samples().into_iter().map(|it| ("node_record", it)).collect();
    let lines = key_lines(&[1, 2].map(|byte| Key::from_bytes([byte; Key::BYTES])));
    let wrapped = format!("{0}\n{0}\n", "03".repeat(Key::BYTES / 2));
    for text in [format!("# new\n{lines} # old\n"), format!("{wrapped}{lines}"), wrapped, lines] {
        samples.push(("key_ring", text.into_bytes()));
    }
    for snapshot in sample_snapshots().into_iter().flatten() {
        let mut bytes = snapshot.to_bytes();
        samples.push(("snapshot", bytes.clone()));
        // The property appends the checksum, so mutations of this copy reach the decoder.
        bytes.truncate(bytes.len() - size_of::<u64>());
        samples.push(("snapshot", bytes));
    }
    samples
}

fn sample_snapshots() -> Option<[ClusterSnapshot; 2]> {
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
