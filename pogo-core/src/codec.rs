//! Messages as bytes: postcard.
//!
//! Lengths inside a message are not trusted: postcard allocates ahead at most what the bytes that
//! are there could fill, and ids are checked by their own types.

use serde::{Serialize, de::DeserializeOwned};

/// The longest encoded message, without what seals it.
pub const MAX_MESSAGE: usize = 4 * 1024 * 1024;

/// Why bytes were not taken for a message. Nothing of them had an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// It ends before it is complete.
    #[error("it is cut short")]
    Truncated,
    /// It is longer than the limit.
    #[error("it is too long")]
    Oversized,
    /// It does not begin as a stream between peers does.
    #[error("it does not speak this protocol")]
    Foreign,
    /// It is of another version of the format.
    #[error("it has version {0} of the format")]
    Version(u8),
    /// It was sealed with a key that is not here.
    #[error("it is sealed with another key")]
    Key,
    /// The seal is broken: another cluster's, altered, or out of its place in a stream.
    #[error("its seal is broken")]
    Seal,
    /// It is sealed rightly and is no message that this version knows.
    #[error("it is no message that is known here")]
    Malformed,
}

/// Appends the encoding of `value`.
///
/// # Errors
/// [`Refusal::Malformed`] for what has no encoding; nothing was appended.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let start = out.len();
    let encoded = postcard::to_io(value, &mut *out).map(drop);
    encoded.map_err(|_error| {
        out.truncate(start);
        Refusal::Malformed
    })
}

/// Decodes all of `bytes`.
///
/// # Errors
/// [`Refusal::Malformed`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) | Err(_) => Err(Refusal::Malformed),
    }
}
