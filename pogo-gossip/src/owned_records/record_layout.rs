//! In-memory layout of an owned record. Every peer stores one per child, so a typical record needs
//! no allocation of its own.

use std::sync::Arc;

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    record::Key,
};

use super::{Change, OwnedKey, RecordSignature, change_order::SlotKind};

/// Maximum size of an inline value. A child's steady-state report takes at most 41 bytes.
pub(crate) const SHORT_VALUE_BYTES: usize = 46;

/// The member that owns a record.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Member {
    pub(super) scope: Scope,
    pub(super) boot: BootId,
}

/// An [`OwnedKey`] with a reference-counted member. Both types have the same ordering.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SlotKey {
    pub(super) member: Arc<Member>,
    pub(super) key: Option<Key>,
}

impl SlotKey {
    pub(super) fn to_key(&self) -> OwnedKey {
        OwnedKey { scope: self.member.scope.clone(), boot: self.member.boot, key: self.key.clone() }
    }
}

/// Builds slot keys, sharing one `Member` allocation between consecutive keys.
#[derive(Debug, Default)]
pub(super) struct SlotKeys(Option<Arc<Member>>);

impl SlotKeys {
    pub(super) fn make(&mut self, OwnedKey { scope, boot, key }: OwnedKey) -> SlotKey {
        SlotKey { member: Arc::clone(self.share(Member { scope, boot })), key }
    }

    pub(super) fn share(&mut self, member: Member) -> &Arc<Member> {
        self.0.take_if(|last| **last != member);
        self.0.get_or_insert_with(|| Arc::new(member))
    }
}

/// A record or its removal.
#[derive(Debug)]
pub(super) struct Slot {
    /// The version of the last change.
    pub(super) number: u64,
    value: Option<Value>,
    pub(super) proof: Option<RecordSignature>,
}

#[derive(Debug)]
enum Value {
    Short { len: u8, bytes: [u8; SHORT_VALUE_BYTES] },
    Long(Bytes),
}

impl Value {
    fn new(value: &Bytes) -> Self {
        let mut bytes = [0; SHORT_VALUE_BYTES];
        let (Some(room), Ok(len)) = (bytes.get_mut(..value.len()), u8::try_from(value.len()))
        else {
            return Self::Long(value.clone());
        };
        room.copy_from_slice(value);
        Self::Short { len, bytes }
    }
}

impl Slot {
    pub(super) fn new(number: u64, value: Option<&Bytes>, proof: Option<RecordSignature>) -> Self {
        Self { number, value: value.map(Value::new), proof }
    }

    pub(super) const fn kind(&self) -> SlotKind {
        if self.value.is_some() { SlotKind::Present } else { SlotKind::Removed }
    }

    pub(super) fn value(&self) -> Option<&[u8]> {
        match self.value.as_ref()? {
            Value::Short { len, bytes } => bytes.get(..usize::from(*len)),
            Value::Long(bytes) => Some(bytes),
        }
    }

    pub(super) fn to_value(&self) -> Option<Bytes> {
        match self.value.as_ref()? {
            Value::Short { .. } => self.value().map(Bytes::copy_from_slice),
            Value::Long(bytes) => Some(bytes.clone()),
        }
    }

    pub(super) fn to_change(&self, key: Option<Key>) -> Change {
        Change { key, number: self.number, value: self.to_value(), proof: self.proof.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_short_ones_are_inline() {
        for len in 0..600 {
            let value: Bytes = (1..=255).cycle().take(len).collect();
            let slot = Slot::new(1, Some(&value), None);
            assert_eq!(len == 0 || value.is_unique(), len <= SHORT_VALUE_BYTES, "{len}");
            assert_eq!((slot.value(), slot.kind()), (Some(&value[..]), SlotKind::Present));
            assert_eq!(slot.to_value(), Some(value));
        }
        assert!(size_of::<(SlotKey, Slot)>() <= 96);
    }

    #[test]
    fn slot_keys_round_trip_keep_their_order_and_share_equal_members() {
        let keys = [("a", 1, None), ("a", 1, Some("k")), ("a", 2, None), ("b", 2, None)];
        let keys = keys.map(|(scope, boot, key)| OwnedKey {
            scope: Scope::new(scope).unwrap(),
            boot: BootId::from_random(boot),
            key: key.map(Key::new),
        });
        let mut maker = SlotKeys::default();
        let made = keys.clone().map(|key| maker.make(key));
        assert_eq!(made.each_ref().map(SlotKey::to_key), keys);
        assert!(keys.is_sorted() && made.is_sorted());
        assert!(Arc::ptr_eq(&made[0].member, &made[1].member));
    }
}
