//! Fuzz properties of snapshots and calls, used by the fuzz targets in `pogo-membership-gossip/fuzz`. Each property panics
//! if it is violated.

use std::io::Cursor;

use pogo_core::{fuzz::sample_snapshots, node::features::snapshot::ClusterSnapshot};
use xxhash_rust::xxh3::xxh3_64;

pub use crate::calls::fuzz::{frames, samples as frame_samples};
use crate::operations::snapshot::file::SnapshotFile;

/// Checks that the in-memory and the streaming codec agree on `bytes`, with and without an appended checksum.
pub fn snapshot(bytes: &[u8]) {
    compare_codecs(bytes);
    compare_codecs(&[bytes, xxh3_64(bytes).to_le_bytes().as_slice()].concat());
}

fn compare_codecs(bytes: &[u8]) {
    let whole = ClusterSnapshot::from_bytes(bytes);
    let file = SnapshotFile::open(Cursor::new(bytes));
    assert_eq!(whole.is_ok(), file.is_ok(), "{whole:?}, but {file:?}");

    let Ok(whole) = whole else { return };
    let Ok(mut file) = file else { return };
    assert_eq!(whole.summary(), file.summary());

    let mut written = Vec::new();
    assert!(file.write_to(&mut written).is_ok(), "a verified file cannot be read again");
    assert_eq!(written, whole.to_bytes());
    assert_eq!(ClusterSnapshot::from_bytes(&written), Ok(whole));
}

/// Returns valid inputs of [`snapshot`], as a seed corpus.
pub fn snapshot_samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();
    for snapshot in sample_snapshots().into_iter().flatten() {
        let mut bytes = snapshot.to_bytes();
        samples.push(bytes.clone());

        // The property appends the checksum, so mutations of this copy reach the decoder.
        bytes.truncate(bytes.len() - size_of::<u64>());
        samples.push(bytes);
    }

    samples
}
