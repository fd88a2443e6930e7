//! Encoding of the values kept in a store.
//!
//! Other programs can write to the store too. A value that cannot be decoded is logged and treated
//! as absent.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Incarnation, MemberId},
    membership::{MemberInfo, OwnedUpdate},
    stored::encode,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::LOG;

/// A member's registration in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The member is in the cluster.
    Here(MemberInfo),
    /// The member has announced that it is leaving. The key is deleted with its lease.
    Left(MemberId),
}

/// One entry in a member's log of owned-record updates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Whether this segment is a compacted copy of earlier ones. Readers that saw those can skip
    /// it.
    pub is_repeat: bool,
    /// Whether the batch continues in the next segment.
    pub has_more: bool,
    /// The updates, in order.
    pub updates: Vec<OwnedUpdate>,
}

/// Identifies a member's current connection, so that late writes from older connections can be
/// rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionId {
    /// The member's boot id.
    pub boot: BootId,
    /// The incarnation of the member's session.
    pub incarnation: Incarnation,
    /// The sequence number of the connection, starting at 1.
    pub number: u64,
}

/// Decodes a stored value. If it is invalid, logs a warning with `key` and returns `None`.
pub fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Option<T> {
    if let Ok(value) = postcard::from_bytes_exact(value) {
        return Some(value);
    }

    let key = String::from_utf8_lossy(key);
    tracing::warn!(target: LOG, %key, "ignoring a stored value that is corrupt or was not written by pogo");
    None
}

/// Splits updates into encoded segments of at most `max_bytes` bytes. A larger update gets its own
/// segment.
pub(super) fn segments(
    updates: Vec<OwnedUpdate>,
    max_bytes: usize,
    is_repeat: bool,
) -> Vec<Vec<u8>> {
    let mut parts: Vec<Vec<OwnedUpdate>> = vec![Vec::new()];
    let mut size = 0;
    for update in updates {
        let len = update.key.as_str().len() + update.value.as_ref().map_or(0, Bytes::len) + 16;
        if size > 0 && size + len > max_bytes {
            parts.push(Vec::new());
            size = 0;
        }

        size += len;
        if let Some(part) = parts.last_mut() {
            part.push(update);
        }
    }

    let last = parts.len() - 1;
    let encode_part =
        |(index, updates)| encode(&Segment { is_repeat, has_more: index < last, updates });
    parts.into_iter().enumerate().map(encode_part).collect()
}

#[cfg(test)]
mod tests {
    use pogo_core::record::Key;

    use super::*;

    fn update(key: &str, len: usize) -> OwnedUpdate {
        OwnedUpdate { key: Key::new(key), value: Some(vec![7; len].into()) }
    }

    #[test]
    fn batch_is_split_by_size_and_only_its_last_part_ends_it() {
        let updates: Vec<_> = (0..10).map(|n| update(&format!("k{n}"), 100)).collect();
        let parts = segments(updates.clone(), 300, false);
        let parts: Vec<Segment> = parts.iter().map(|part| decode(b"k", part).unwrap()).collect();
        assert!(parts.len() > 3);
        assert!(parts.iter().rev().skip(1).all(|part| part.has_more));
        assert!(!parts.last().unwrap().has_more);
        let joined: Vec<_> = parts.into_iter().flat_map(|part| part.updates).collect();
        assert_eq!(joined, updates);
    }

    #[test]
    fn one_large_update_has_a_segment_of_its_own() {
        let parts =
            segments(vec![update("a", 10), update("b", 5_000), update("c", 10)], 300, false);
        assert_eq!(parts.len(), 3);
    }

    #[test]
    fn invalid_values_are_treated_as_absent() {
        for value in [&b""[..], b"\xff\xff\xff\xff", b"hello, I am another program"] {
            assert_eq!(decode::<Presence>(b"k", value), None);
        }
        let mut value = encode(&Segment { is_repeat: false, has_more: false, updates: vec![] });
        assert!(decode::<Segment>(b"k", &value).is_some());
        value.push(0);
        assert_eq!(decode::<Segment>(b"k", &value), None);
    }
}
