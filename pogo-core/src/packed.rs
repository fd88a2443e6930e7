//! The encoding of binary records: a version byte, followed by postcard.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::id::IdError;

/// The format version, which is the first byte of every postcard record.
pub(crate) const PACKED_VERSION: u8 = 1;
/// A buffer size that fits most records, so that encoding does not reallocate.
pub(crate) const ENCODE_BUFFER_BYTES: usize = 512;

/// The error for a record that cannot be decoded or encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("invalid JSON record: {0}")]
    Json(String),
    #[error("invalid binary record: {0}")]
    Bytes(String),
    #[error("unsupported record format {0}; this member may need an upgrade")]
    Format(u8),
    #[error(transparent)]
    Id(#[from] IdError),
    #[error("unknown record key; this member may need an upgrade")]
    Key,
}

pub(crate) fn to_packed<T: Serialize>(value: &T) -> Result<Bytes, RecordError> {
    let mut bytes = Vec::with_capacity(ENCODE_BUFFER_BYTES);
    bytes.push(PACKED_VERSION);
    postcard::to_extend(value, &mut bytes).map_err(|e| RecordError::Bytes(e.to_string()))?;
    Ok(Bytes::copy_from_slice(&bytes))
}

/// Decodes a postcard record, ignoring trailing bytes added by newer releases.
pub(crate) fn from_packed<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    take_packed(bytes).map(|(value, _)| value)
}

/// Decodes a postcard record and also returns its trailing bytes.
pub(crate) fn take_packed<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), RecordError> {
    match bytes.split_first() {
        Some((&PACKED_VERSION, rest)) => {
            postcard::take_from_bytes(rest).map_err(|e| RecordError::Bytes(e.to_string()))
        }
        Some((format, _)) => Err(RecordError::Format(*format)),
        None => Err(RecordError::Bytes("empty".to_owned())),
    }
}
