//! A list of placement hashes, laid out for SIMD scoring.

use std::marker::PhantomData;

use super::{ChildKey, MemberKey, score::halves};

/// A list of [`ChildKey`]s or [`MemberKey`]s, for use with [`Lanes`](super::Lanes).
///
/// Scoring works on 32-bit halves, so the low and high halves are stored in separate arrays. They
/// can then be loaded into SIMD registers without shuffling.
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

    /// Iterates over the low and high halves in chunks of `size` keys.
    #[inline]
    pub(super) fn blocks(&self, size: usize) -> impl Iterator<Item = (&[u32], &[u32])> {
        self.low.chunks(size).zip(self.high.chunks(size))
    }

    fn raw(&self, index: usize) -> Option<u64> {
        Some(u64::from(*self.high.get(index)?) << 32 | u64::from(*self.low.get(index)?))
    }

    fn of_raw(keys: impl Iterator<Item = u64>) -> Self {
        let (low, high) = keys.map(halves).unzip();
        Self { low, high, of: PhantomData }
    }
}

impl Keys<ChildKey> {
    pub(crate) fn get(&self, index: usize) -> Option<ChildKey> {
        self.raw(index).map(ChildKey::from_raw)
    }

    pub(crate) fn push(&mut self, key: ChildKey) {
        let (low, high) = halves(key.raw());
        self.low.push(low);
        self.high.push(high);
    }

    pub(crate) fn swap_remove(&mut self, index: usize) {
        self.low.swap_remove(index);
        self.high.swap_remove(index);
    }
}

impl Keys<MemberKey> {
    pub(crate) fn get(&self, index: usize) -> Option<MemberKey> {
        self.raw(index).map(MemberKey)
    }

    pub(crate) fn insert(&mut self, index: usize, key: MemberKey) {
        let (low, high) = halves(key.0);
        self.low.insert(index, low);
        self.high.insert(index, high);
    }

    pub(crate) fn remove(&mut self, index: usize) {
        self.low.remove(index);
        self.high.remove(index);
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
