//! Compresses large frames with DEFLATE, before they are encrypted.
//!
//! Frames are compressed independently, so a link
//! holds no compression state and a broadcast is compressed only once.

use std::{borrow::Cow, cell::OnceCell};

use miniz_oxide::{
    deflate::compress_to_vec,
    inflate::{TINFLStatus, decompress_to_vec_with_limit},
};
use pogo_core::codec::{MAX_MESSAGE, Refusal};

use crate::message::Message;

/// The first byte of a compressed frame body. Other bodies start with a small enum tag.
const MARKER: u8 = 0x7f;
/// Smaller bodies fit in one packet anyway.
const MIN_BYTES: usize = 1024;
/// Records are very repetitive, so higher levels gain little.
const LEVEL: u8 = 2;

/// Decides which messages to compress on one link.
#[derive(Debug, Clone, Copy)]
pub struct Compression {
    is_loopback: bool,
}

impl Compression {
    /// Returns the policy for a link.
    pub const fn new(is_loopback: bool) -> Self {
        Self { is_loopback }
    }

    /// Returns whether to compress `message` if it is large. On loopback, new writes are exempt
    /// because compression would only delay them.
    pub const fn applies_to<A>(self, message: &Message<A>) -> bool {
        let is_write = matches!(message, Message::Put { .. })
            || matches!(message, Message::Owned(delta) if delta.from > 0);
        let has_records =
            matches!(message, Message::Put { .. } | Message::Owned(_) | Message::Sync(_));
        has_records && !(is_write && self.is_loopback)
    }
}

/// An encoded frame body that is compressed at most once, on demand.
#[derive(Debug)]
pub struct FrameBody<'a> {
    plain: &'a [u8],
    compressed: OnceCell<Vec<u8>>,
}

impl<'a> FrameBody<'a> {
    /// Wraps an encoded message.
    pub const fn new(plain: &'a [u8]) -> Self {
        Self { plain, compressed: OnceCell::new() }
    }

    /// Returns the bytes to send. They are compressed if `compress` is set and that saves space.
    pub fn bytes(&self, compress: bool) -> &[u8] {
        if !compress || !(MIN_BYTES..=MAX_MESSAGE).contains(&self.plain.len()) {
            return self.plain;
        }
        let compressed = self.compressed.get_or_init(|| {
            let mut bytes = compress_to_vec(self.plain, LEVEL);
            bytes.insert(0, MARKER);
            bytes
        });
        if compressed.len() < self.plain.len() { compressed } else { self.plain }
    }
}

/// Returns the encoded message in a received frame body, which may be uncompressed.
///
/// # Errors
/// Returns a [`Refusal`] if the compressed data is invalid or expands beyond [`MAX_MESSAGE`].
pub fn decompress(body: &[u8]) -> Result<Cow<'_, [u8]>, Refusal> {
    let [MARKER, compressed @ ..] = body else { return Ok(Cow::Borrowed(body)) };
    match decompress_to_vec_with_limit(compressed, MAX_MESSAGE) {
        Ok(plain) => Ok(Cow::Owned(plain)),
        Err(error) if error.status == TINFLStatus::HasMoreOutput => Err(Refusal::Oversized),
        Err(_) => Err(Refusal::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::random::Rng;

    use super::*;

    #[test]
    fn new_writes_are_compressed_except_on_loopback() {
        let put: Message = Message::Put { batch: 1, records: Vec::new(), more: false };
        assert!(Compression::new(false).applies_to(&put));
        assert!(!Compression::new(true).applies_to(&put));
    }

    #[test]
    fn bodies_round_trip_and_never_grow() {
        let mut rng = Rng::new(1);
        let random = [1].into_iter().chain((0..999).flat_map(|_| rng.next_u64().to_le_bytes()));
        for plain in [Vec::new(), vec![1; MIN_BYTES], vec![1; MAX_MESSAGE], random.collect()] {
            let body = FrameBody::new(&plain);
            assert!(body.bytes(false) == plain);
            assert!(body.bytes(true).len() <= plain.len());
            assert!(*decompress(body.bytes(true)).unwrap() == *plain);
        }
    }

    #[test]
    fn oversized_and_truncated_bodies_are_rejected() {
        let body = [vec![MARKER], compress_to_vec(&vec![1; MAX_MESSAGE + 1], LEVEL)].concat();
        assert_eq!(decompress(&body).err(), Some(Refusal::Oversized));
        assert_eq!(decompress(&body[..20]).err(), Some(Refusal::Malformed));
    }
}
