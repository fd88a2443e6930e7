//! The fuzz property of key rings, used by the fuzz targets in `pogo-membership-gossip/fuzz`.

use crate::{
    key::{Key, KeyRing},
    key_ring::parse,
};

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

/// Returns valid inputs of [`key_ring`], as a seed corpus.
pub fn key_ring_samples() -> [Vec<u8>; 4] {
    let lines = key_lines(&[1, 2].map(|byte| Key::from_bytes([byte; Key::BYTES])));
    let wrapped = format!("{0}\n{0}\n", "03".repeat(Key::BYTES / 2));

    [format!("# new\n{lines} # old\n"), format!("{wrapped}{lines}"), wrapped, lines]
        .map(String::into_bytes)
}
