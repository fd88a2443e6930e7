//! The wire format of calls. A frame consists of a length prefix, a postcard header and a JSON
//! body.

use bytes::{Buf, Bytes, BytesMut};
use pogo_core::{id::ChildId, spec::limits};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::messages::response::Outcome;

/// Size of the length prefix in bytes.
const LENGTH: usize = 4;
/// Space allowed for a frame's header, in bytes.
const HEAD: usize = 1024;

/// The header of a frame sent by the caller. Add new variants at the end.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RequestHeader {
    /// A request for a child. The frame's body holds the request.
    Call {
        number: u64,
        /// Remaining timeout of the call in milliseconds.
        within_ms: u64,
        child: ChildId,
        /// The kind that the child must have. An empty string accepts any kind.
        kind: String,
        /// True if the caller expects a reply; false if it only needs confirmation that the request
        /// is queued.
        replies: bool,
    },
    /// The caller has stopped waiting for this request.
    Cancel { number: u64 },
}

/// The header of the response to the request with the same number.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResponseHeader {
    pub(super) number: u64,
    pub(super) outcome: Outcome,
}

/// The bytes are not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed frame in the call protocol")]
pub(super) struct Malformed;

/// Encodes a frame and appends it to `out`.
pub(super) fn put(head: &impl Serialize, body: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    let start = out.len();
    // This reserves space for the length, which is known only after the header has been encoded.
    out.extend_from_slice(&[0; LENGTH]);
    let written = postcard::to_extend(head, out);
    out.extend_from_slice(body);

    let length = u32::try_from(out.len() - start - LENGTH);
    let place = out.get_mut(start..).and_then(|frame| frame.first_chunk_mut::<LENGTH>());
    if let (Ok(()), Ok(length), Some(place)) = (written, length, place) {
        *place = length.to_le_bytes();
        return Ok(());
    }
    out.truncate(start);
    Err(Malformed)
}

/// Removes and decodes the first frame in the buffer. Returns `None` if it is incomplete.
pub(super) fn take<T: DeserializeOwned>(
    buffer: &mut BytesMut,
) -> Result<Option<(T, Bytes)>, Malformed> {
    let Some(length) = buffer.first_chunk::<LENGTH>() else { return Ok(None) };
    let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|_error| Malformed)?;
    if length > limits::CALL_BYTES + HEAD {
        return Err(Malformed);
    }
    if buffer.len() < LENGTH + length {
        buffer.reserve(LENGTH + length - buffer.len());
        return Ok(None);
    }

    buffer.advance(LENGTH);
    let frame = buffer.split_to(length).freeze();
    let (head, rest) = postcard::take_from_bytes(&frame).map_err(|_error| Malformed)?;
    let body = frame.slice_ref(rest);
    Ok(Some((head, body)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn call(number: u64) -> RequestHeader {
        let child = ChildId::new("a/1").unwrap();
        let kind = "a".to_owned();
        RequestHeader::Call { number, within_ms: 5, child, kind, replies: true }
    }

    #[test]
    fn frames_round_trip_when_received_byte_by_byte() {
        let mut bytes = Vec::new();
        put(&call(1), b"{}", &mut bytes).unwrap();
        put(&RequestHeader::Cancel { number: 1 }, b"", &mut bytes).unwrap();
        let mut buffer = BytesMut::new();
        let mut taken = Vec::new();
        for byte in bytes {
            buffer.extend_from_slice(&[byte]);
            taken.extend(take::<RequestHeader>(&mut buffer).unwrap());
        }
        let cancel = (RequestHeader::Cancel { number: 1 }, Bytes::new());
        assert_eq!(taken, [(call(1), Bytes::from_static(b"{}")), cancel]);
        assert!(buffer.is_empty());
    }

    #[test]
    fn oversized_frame_is_rejected_before_allocation() {
        let mut buffer = BytesMut::from(&u32::MAX.to_le_bytes()[..]);
        assert_eq!(take::<RequestHeader>(&mut buffer), Err(Malformed));
        assert!(buffer.capacity() < limits::CALL_BYTES);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_decoded_or_rejected(bytes: Vec<u8>) {
            for framed in [false, true] {
                let mut buffer = BytesMut::new();
                if framed {
                    buffer.extend_from_slice(&u32::try_from(bytes.len()).unwrap().to_le_bytes());
                }
                buffer.extend_from_slice(&bytes);
                while let Ok(Some((_, body))) = take::<RequestHeader>(&mut buffer.clone()) {
                    prop_assert!(body.len() <= bytes.len());
                    if take::<RequestHeader>(&mut buffer).is_err() { break; }
                }
                drop(take::<ResponseHeader>(&mut buffer));
            }
        }
    }
}
