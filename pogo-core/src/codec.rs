//! Message encoding with postcard.
//!
//! Length fields are not trusted: postcard never preallocates more than the remaining input could
//! fill. Id types validate themselves when deserialized.

use serde::{Serialize, de::DeserializeOwned};

/// Maximum size of an encoded message in bytes, excluding encryption overhead.
pub const MAX_MESSAGE: usize = 4 * 1024 * 1024;

/// The reason why a received message was rejected. The message had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// The message is incomplete.
    #[error("the message is truncated")]
    Truncated,
    /// The message exceeds the size limit.
    #[error("the message is too long")]
    Oversized,
    /// The stream does not start with Pogo's protocol header.
    #[error("the peer does not speak this protocol")]
    Foreign,
    /// The message uses an unsupported format version.
    #[error("unsupported message format version {0}")]
    Version(u8),
    /// The message was encrypted with an unknown key.
    #[error("the message is encrypted with another key")]
    Key,
    /// The integrity check failed: the message is from another cluster, was modified, or is out of
    /// order.
    #[error("the message failed its integrity check")]
    Seal,
    /// The message passed the integrity check but cannot be decoded by this version.
    #[error("the message is malformed or of an unknown type")]
    Malformed,
}

/// Appends the encoding of `value` to `out`.
///
/// # Errors
/// Returns [`Refusal::Malformed`] if serialization fails. `out` is unchanged.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let start = out.len();
    postcard::to_extend(value, out).map_err(|_error| {
        out.truncate(start);
        Refusal::Malformed
    })
}

/// Decodes one value from `bytes`.
///
/// # Errors
/// Returns [`Refusal::Malformed`] if the input is invalid or has trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    postcard::from_bytes_exact(bytes).or(Err(Refusal::Malformed))
}
