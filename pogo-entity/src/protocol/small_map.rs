//! An ordered map for the few entries that each entity has. A `BTreeMap` would allocate eleven at once.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The entries in ascending order of their keys. It is serialized as a map.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SmallMap<K, V>(Vec<(K, V)>);

impl<K: Ord, V> SmallMap<K, V> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let (_, value) = self.0.get(self.search(key).ok()?)?;
        Some(value)
    }

    /// Returns the value of `key`, and first inserts `default` if there is none.
    #[expect(clippy::indexing_slicing, reason = "the entry has just been found or inserted")]
    pub(super) fn or_insert(&mut self, key: K, default: V) -> &mut V {
        let index = self.search(&key).unwrap_or_else(|index| {
            self.0.reserve_exact(1);
            self.0.insert(index, (key, default));
            index
        });
        &mut self.0[index].1
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&V) -> bool) {
        self.0.retain(|(_, value)| keeps(value));
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    fn search(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }
}

impl<K: Serialize, V: Serialize> Serialize for SmallMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SmallMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let sorted = BTreeMap::<K, V>::deserialize(deserializer)?;
        let mut entries = Vec::with_capacity(sorted.len());
        entries.extend(sorted);
        Ok(Self(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_that_of_an_ordered_map() {
        let mut map: SmallMap<u8, u8> = serde_json::from_str(r#"{"3":30,"1":10}"#).unwrap();
        *map.or_insert(2, 20) += 1;
        *map.or_insert(3, 0) += 1;
        assert_eq!([map.get(&1), map.get(&4)], [Some(&10), None]);
        assert_eq!(serde_json::to_string(&map).unwrap(), r#"{"1":10,"2":21,"3":31}"#);
    }
}
