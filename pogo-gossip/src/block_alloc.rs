//! Deserializes record lists so that short values share a few block allocations.
//!
//! Values are created on the gossip thread, then read once and dropped on a supervisor's thread.
//! Allocating each separately would scatter them and cause a cross-thread free per value. Replicas
//! copy short values, so they never keep a block alive.

use std::{borrow::Cow, fmt, marker::PhantomData};

use bytes::{Bytes, BytesMut};
use pogo_core::record::{Key, Record, Stamp};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, SeqAccess, Visitor},
};

use crate::{
    owned_records::{self, Change},
    shared_records::{self, ScopedKey},
};

/// Maximum block size. Bounds the memory that an event consumer pins by retaining one value.
const BLOCK_BYTES: usize = 2048;
/// Maximum number of items to preallocate, because the sender's length prefix is untrusted.
const MAX_PREALLOCATED_ITEMS: usize = 1024;

/// Deserializes owned-record changes, using the same format as the derived `Deserialize`.
pub(crate) fn changes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Change>, D::Error> {
    list::<BorrowedChange<'de>, D>(from)
}

/// Deserializes shared records, using the same format as the derived `Deserialize`.
pub(crate) fn records<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<(ScopedKey, Record)>, D::Error> {
    list::<(ScopedKey, BorrowedRecord<'de>), D>(from)
}

fn list<'de, T: Borrowed + Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<T::Owned>, D::Error> {
    // Text formats cannot provide borrowed byte slices.
    if from.is_human_readable() {
        return Vec::deserialize(from);
    }
    from.deserialize_seq(List::<T>(PhantomData))
}

/// An item whose value is borrowed from the input frame.
trait Borrowed {
    type Owned: DeserializeOwned;

    fn into_owned(self, block: &mut Block) -> Self::Owned;
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Value<'a>(#[serde(borrow)] Cow<'a, [u8]>);

#[derive(Deserialize)]
struct BorrowedChange<'a> {
    key: Option<Key>,
    number: u64,
    #[serde(borrow)]
    value: Option<Value<'a>>,
}

impl Borrowed for BorrowedChange<'_> {
    type Owned = Change;

    fn into_owned(self, block: &mut Block) -> Change {
        let value =
            self.value.map(|value| block.copy_value(&value.0, owned_records::SHORT_VALUE_BYTES));
        Change { key: self.key, number: self.number, value, proof: None }
    }
}

#[derive(Deserialize)]
struct BorrowedRecord<'a> {
    stamp: Stamp,
    #[serde(borrow)]
    value: Option<Value<'a>>,
}

impl Borrowed for (ScopedKey, BorrowedRecord<'_>) {
    type Owned = (ScopedKey, Record);

    fn into_owned(self, block: &mut Block) -> Self::Owned {
        let (key, BorrowedRecord { stamp, value }) = self;
        (
            key,
            Record {
                stamp,
                value: value
                    .map(|value| block.copy_value(&value.0, shared_records::SHORT_VALUE_BYTES)),
            },
        )
    }
}

#[derive(Default)]
struct Block {
    buffer: BytesMut,
    /// Number of items expected after the current one.
    remaining: usize,
}

impl Block {
    /// Copies `value` into the block, or into its own allocation if it exceeds `short` bytes.
    fn copy_value(&mut self, value: &[u8], short: usize) -> Bytes {
        let fits = value.len() <= self.buffer.capacity();
        if value.len() > short || (!fits && self.remaining == 0) {
            return Bytes::copy_from_slice(value);
        }
        if !fits {
            self.buffer = BytesMut::with_capacity(((1 + self.remaining) * short).min(BLOCK_BYTES));
        }
        self.buffer.extend_from_slice(value);
        self.buffer.split().freeze()
    }
}

struct List<T>(PhantomData<T>);

impl<'de, T: Borrowed + Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = Vec<T::Owned>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence of records")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut seq: S) -> Result<Self::Value, S::Error> {
        let expected = |seq: &S| seq.size_hint().unwrap_or_default().min(MAX_PREALLOCATED_ITEMS);
        let mut all = Vec::with_capacity(expected(&seq));
        let mut block = Block::default();
        while let Some(item) = seq.next_element::<T>()? {
            block.remaining = expected(&seq);
            all.push(item.into_owned(&mut block));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::{
        codec,
        id::{BootId, Scope},
        record::{Stage, Version},
    };
    use proptest::{collection::vec, option, prelude::any, prop_oneof};

    use super::*;
    use crate::{
        engine::LinkId,
        message::Message,
        owned_records::{Applied, Delta, MemberChanges, OwnedStore},
        peer::PeerId,
        shared_records::{Merged, SharedStore},
    };

    /// Wraps the values in one shared-record message and one owned-record message.
    fn messages(values: &[Option<Vec<u8>>]) -> [Message; 2] {
        let scope = Scope::new("s").unwrap();
        let boot = BootId::from_random(1);
        let stamp = Stamp { version: Version::of(1, boot, None), stage: Stage::Spent(boot) };
        let mut records = Vec::new();
        let mut changes = Vec::new();
        for (number, value) in values.iter().enumerate() {
            let key = Key::new(number.to_string());
            let value = value.clone().map(Bytes::from);
            changes.push(Change {
                key: Some(key.clone()),
                number: 1,
                value: value.clone(),
                proof: None,
            });
            records.push((ScopedKey { scope: scope.clone(), key }, Record { stamp, value }));
        }
        let owner = PeerId::from_random(1);
        let members = vec![MemberChanges { scope, boot, changes }];
        let delta = Delta { owner, from: 0, to: 1, part: 0, more: false, members, proof: None };
        [Message::Put { batch: 1, records, more: false }, Message::Owned(delta)]
    }

    fn received(count: usize, len: usize) -> (Vec<(ScopedKey, Record)>, Delta) {
        let sent = messages(&vec![Some(vec![7; len]); count]);
        let received: [Message; 2] = codec::decode(&postcard::to_vec(&sent).unwrap()).unwrap();
        let [Message::Put { records, .. }, Message::Owned(delta)] = received else { panic!() };
        (records, delta)
    }

    /// Counts allocations by dropping values in order: only the last value of a block is unique.
    fn allocations(values: impl Iterator<Item = Option<Bytes>>) -> usize {
        values.flatten().filter(Bytes::is_unique).count()
    }

    proptest::proptest! {
        #[test]
        fn message_round_trips_and_truncation_is_rejected(
            values in vec(option::of(prop_oneof![vec(any::<u8>(), 0..50), vec(any::<u8>(), 250..260)]), 0..40),
            cut: usize,
        ) {
            for message in messages(&values) {
                let bytes = postcard::to_vec(&message).unwrap();
                assert_eq!(codec::decode(&bytes).as_ref(), Ok(&message));
                assert_eq!(codec::decode::<Message>(&bytes[..cut % bytes.len()]), Err(codec::Refusal::Malformed));
                let json = serde_json::to_string(&message).unwrap();
                assert_eq!(serde_json::from_str::<Message>(&json).unwrap(), message);
            }
        }
    }

    #[test]
    fn thousand_short_values_take_twenty_allocations() {
        let (records, delta) = received(1_000, 40);
        assert_eq!(allocations(records.into_iter().map(|(_, it)| it.value)), 20);
        let changes = delta.members.into_iter().flat_map(|it| it.changes);
        assert_eq!(allocations(changes.map(|it| it.value)), 20);
    }

    #[test]
    fn replicas_keep_no_block_alive() {
        for len in 1..300 {
            let (records, mut delta) = received(2, len);
            let firsts = [records[0].1.value.clone(), delta.members[0].changes[0].value.clone()];
            let mut shared = SharedStore::default();
            let mut owned = OwnedStore::new(PeerId::from_random(2));
            // The stores receive only the second value, so only a shared block could pin the first.
            assert_eq!(shared.merge_copy(&records[1].0, &records[1].1), Merged::Applied);
            drop(records);
            delta.members[0].changes.remove(0);
            assert!(matches!(owned.apply(LinkId(1), delta), Applied::Changes { .. }));
            assert_eq!(allocations(firsts.into_iter()), 2, "{len}");
        }
    }
}
