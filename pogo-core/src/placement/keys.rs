//! Many keys, laid out for scores in bulk.

use std::marker::PhantomData;

use super::{ChildKey, MemberKey, score::halves};

/// A list of [`ChildKey`]s or [`MemberKey`]s, for [`Lanes`](super::Lanes).
///
/// A score is made of the halves of keys, so each half has a row of its own: a vector of whole keys would hold half as
/// many, and have to be taken apart first.
#[derive(Debug, Clone)]
pub struct Keys<K> {
    low: Vec<u32>,
    high: Vec<u32>,
    of: PhantomData<K>,
}

impl<K> Default for Keys<K> {
    fn default() -> Self {
        Self { low: Vec::new(), high: Vec::new(), of: PhantomData }
    }
}

impl<K> Keys<K> {
    pub(crate) const fn len(&self) -> usize {
        self.low.len()
    }

    /// The low and the high halves, of `size` keys at a time.
    #[inline]
    pub(super) fn blocks(&self, size: usize) -> impl Iterator<Item = (&[u32], &[u32])> {
        self.low.chunks(size).zip(self.high.chunks(size))
    }

    fn raw(&self, place: usize) -> Option<u64> {
        Some(u64::from(*self.high.get(place)?) << 32 | u64::from(*self.low.get(place)?))
    }

    fn of_raw(keys: impl Iterator<Item = u64>) -> Self {
        let (low, high) = keys.map(halves).unzip();
        Self { low, high, of: PhantomData }
    }
}

impl Keys<ChildKey> {
    pub(crate) fn get(&self, place: usize) -> Option<ChildKey> {
        self.raw(place).map(ChildKey::from_raw)
    }

    pub(crate) fn push(&mut self, key: ChildKey) {
        let (low, high) = halves(key.raw());
        self.low.push(low);
        self.high.push(high);
    }

    pub(crate) fn swap_remove(&mut self, place: usize) {
        self.low.swap_remove(place);
        self.high.swap_remove(place);
    }
}

impl Keys<MemberKey> {
    pub(crate) fn get(&self, place: usize) -> Option<MemberKey> {
        self.raw(place).map(MemberKey)
    }

    pub(crate) fn insert(&mut self, place: usize, key: MemberKey) {
        let (low, high) = halves(key.0);
        self.low.insert(place, low);
        self.high.insert(place, high);
    }

    pub(crate) fn remove(&mut self, place: usize) {
        self.low.remove(place);
        self.high.remove(place);
    }
}

impl FromIterator<ChildKey> for Keys<ChildKey> {
    fn from_iter<T: IntoIterator<Item = ChildKey>>(iter: T) -> Self {
        Self::of_raw(iter.into_iter().map(ChildKey::raw))
    }
}

impl FromIterator<MemberKey> for Keys<MemberKey> {
    fn from_iter<T: IntoIterator<Item = MemberKey>>(iter: T) -> Self {
        Self::of_raw(iter.into_iter().map(|key| key.0))
    }
}
