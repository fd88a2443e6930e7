//! Format of the `peers` file, which lists the addresses to dial after a restart.
//!
//! ```text
//! file    "pogopeer"  version  frame
//! ```
//!
//! The frame's payload is UTF-8 text with one address per line.

use super::frames::{first, frame};

/// The magic bytes, followed by the version as a little-endian `u32`.
const HEADER: &[u8; 12] = b"pogopeer\x01\0\0\0";

/// Upper bound on the size of a valid file.
pub(super) const MAX_BYTES: u64 = 64 << 10;

/// Returns the contents of a file that lists `addresses`.
pub(super) fn encode(addresses: &[String]) -> Vec<u8> {
    let mut bytes = HEADER.to_vec();
    frame(addresses.join("\n").as_bytes(), &mut bytes);
    bytes
}

/// Returns the listed addresses, or `None` if the file is damaged or has another version.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<String>> {
    let text = str::from_utf8(first(bytes.strip_prefix(HEADER)?)?).ok()?;
    Some(text.lines().map(str::to_owned).collect())
}
