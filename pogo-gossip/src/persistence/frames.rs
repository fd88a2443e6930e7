//! Log file format: a sequence of checksummed frames.
//!
//! ```text
//! file    "pogodata"  version  frame  frame ...
//! frame   marker  length  checksum  payload
//! ```
//!
//! The first payload is the cluster name. Every later payload is a list of changes. The marker lets
//! the reader resynchronize after a corrupt frame.

use std::io::{self, Read};

use bytes::{Buf, BytesMut};
use pogo_core::codec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    LOG,
    shared_records::{Change, VALUE_MAX, record_bytes},
};

const MARK: [u8; 4] = [0xf5, b'p', b'g', 0x1e];
/// Size of a frame header: marker, length and checksum.
const HEADER_BYTES: usize = 4 + 4 + 8;
/// Maximum payload size: the largest value plus space for its key.
const MAX_PAYLOAD_BYTES: usize = VALUE_MAX + (64 << 10);
/// Approximate payload size. A single large change may exceed it.
const TARGET_PAYLOAD_BYTES: usize = 64 << 10;
/// Number of bytes per read.
const CHUNK: usize = 256 << 10;

/// Result of scanning a log: the sizes of its valid and corrupt regions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// Offset of the end of the last valid frame.
    pub end: u64,
    /// Number of corrupt bytes before `end`.
    pub damaged: u64,
    /// Number of trailing bytes after `end`, left by an incomplete write.
    pub torn: u64,
}

/// Appends a frame.
pub(super) fn frame(payload: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&MARK);
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&checksum(payload).to_le_bytes());
    out.extend_from_slice(payload);
}

/// Encodes `changes` as frames and appends them to `out`.
pub fn encode(changes: &[Change], out: &mut Vec<u8>) {
    let mut payload = Vec::new();
    for change in changes {
        if let Change::Merged(key, record) = change
            && payload.len() + record_bytes(key, record) > TARGET_PAYLOAD_BYTES
            && !payload.is_empty()
        {
            frame(&payload, out);
            payload.clear();
        }
        if let Err(error) = codec::encode(change, &mut payload) {
            tracing::error!(target: LOG, %error, "failed to encode a change for the data file");
        }
        if payload.len() > TARGET_PAYLOAD_BYTES {
            frame(&payload, out);
            payload.clear();
        }
    }
    if !payload.is_empty() {
        frame(&payload, out);
    }
}

/// Decodes the changes in a frame payload. Returns `None` if it is malformed.
pub fn decode(mut payload: &[u8]) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    while !payload.is_empty() {
        let (change, rest) = postcard::take_from_bytes(payload).ok()?;
        changes.push(change);
        payload = rest;
    }
    Some(changes)
}

/// Calls `take` with the payload of each valid frame. If `take` returns `false`, the frame counts
/// as corrupt.
///
/// # Errors
/// Returns read errors from `source`. Earlier frames may already have been delivered.
pub fn read(mut source: impl Read, mut take: impl FnMut(&[u8]) -> bool) -> io::Result<Extent> {
    let mut extent = Extent::default();
    let mut buffer = BytesMut::new();
    let mut at_eof = false;
    loop {
        while !at_eof && buffer.len() < HEADER_BYTES + MAX_PAYLOAD_BYTES {
            at_eof = fill(&mut source, &mut buffer)? == 0;
        }
        if buffer.is_empty() {
            return Ok(extent);
        }
        if let Some(payload) = first(&buffer).filter(|payload| take(payload)) {
            let length = frame_length(payload);
            buffer.advance(length);
            extent.damaged += extent.torn;
            extent.end += extent.torn + length as u64;
            extent.torn = 0;
        } else {
            let next = next_mark(&buffer);
            buffer.advance(next);
            extent.torn += next as u64;
        }
    }
}

fn fill(source: &mut impl Read, buffer: &mut BytesMut) -> io::Result<usize> {
    let before = buffer.len();
    buffer.resize(before + CHUNK, 0);
    let read = source.read(buffer.get_mut(before..).unwrap_or_default());
    buffer.truncate(before + read.as_ref().map_or(0, |read| *read));
    read
}

/// Returns the size of the frame for `payload`, including its header.
pub(super) const fn frame_length(payload: &[u8]) -> usize {
    HEADER_BYTES + payload.len()
}

/// Returns the payload if `bytes` starts with a valid frame.
pub(super) fn first(bytes: &[u8]) -> Option<&[u8]> {
    let rest = bytes.strip_prefix(&MARK)?;
    let (length, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let payload = rest.get(..length).filter(|_| length <= MAX_PAYLOAD_BYTES)?;
    (checksum(payload) == u64::from_le_bytes(*sum)).then_some(payload)
}

/// Returns the offset of the next possible frame start, which is at least 1.
fn next_mark(bytes: &[u8]) -> usize {
    let found = bytes.windows(MARK.len()).skip(1).position(|it| it == MARK);
    // Keep the last few bytes, which may be the start of a partially read marker.
    found.map_or_else(|| bytes.len().saturating_sub(MARK.len() - 1), |at| at + 1).max(1)
}

fn checksum(payload: &[u8]) -> u64 {
    xxh3_64_with_seed(payload, payload.len() as u64)
}
