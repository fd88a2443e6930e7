//! Fuzz properties of the call protocol, used by the gossip fuzz targets. Decoding arbitrary bytes
//! never panics, and every decoded frame survives a round trip.

use std::fmt::Debug;

use bytes::BytesMut;
use pogo_core::id::ChildId;
use serde::{Serialize, de::DeserializeOwned};

use super::wire::{RequestHeader, ResponseHeader, put, take};
use crate::messages::response::{Outcome, Unread};

/// Checks the properties by decoding `bytes` both as requests and as responses.
///
/// # Panics
/// Panics if a property is violated.
pub fn frames(bytes: &[u8]) {
    frames_of::<RequestHeader>(bytes);
    frames_of::<ResponseHeader>(bytes);
}

fn frames_of<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    while let Ok(Some((head, body))) = take::<T>(&mut buffer) {
        let mut again = Vec::new();
        assert_eq!(put(&head, &body, &mut again), Ok(()), "{head:?}");
        let decoded = take::<T>(&mut BytesMut::from(&again[..]));
        assert_eq!(decoded, Ok(Some((head, body))));
    }
}

/// Returns one valid frame of each type, as a seed corpus.
pub fn samples() -> Vec<Vec<u8>> {
    let header = |number, child| RequestHeader::Call {
        number,
        within_ms: 5_000,
        child,
        kind: "counter".to_owned(),
        replies: true,
    };
    let questions = ChildId::new("counter/1").map(|child| header(300, child)).into_iter();
    let questions = questions.chain([RequestHeader::Cancel { number: u64::MAX }]);

    let outcomes = [
        Outcome::Replied { token: Some(7) },
        Outcome::Taken,
        Outcome::Unread(Unread::Illegible("no number".to_owned())),
        Outcome::Lost,
        Outcome::Unsaid("no JSON".to_owned()),
    ];
    let answers = outcomes.into_iter().map(|outcome| ResponseHeader { number: 300, outcome });

    let mut samples: Vec<_> = questions.map(|header| sample(&header)).collect();
    samples.extend(answers.map(|header| sample(&header)));
    samples
}

fn sample(head: &impl Serialize) -> Vec<u8> {
    let mut frame = Vec::new();
    let is_encoded = put(head, b"{\"add\":1}", &mut frame).is_ok();
    debug_assert!(is_encoded, "a small header must be encodable");
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_hold_for_valid_frames_and_single_bit_flips() {
        for mut sample in samples() {
            assert!(sample.len() > 10);
            frames(&sample);
            for bit in 0..sample.len() * 8 {
                sample[bit / 8] ^= 1 << (bit % 8);
                frames(&sample);
                sample[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }
}
