//! Keeps the specs from a data directory that peers replace before a local member has seen them.
//!
//! A member combines a spec that it knows with a concurrent one that outranks it, for example to keep a pause (R32). After a
//! restart, only the disk may know the first of the two.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::Scope,
    node::is_spec_key,
    record::{Key, Record},
};

use super::ScopedKey;

#[derive(Debug, Default)]
pub(super) struct RestoredSpecs {
    /// The arrival number of the last record that came from the disk.
    last_arrival: u64,
    replaced: BTreeMap<Scope, Vec<(Key, Record)>>,
    /// The scopes that have had a member, which sees every further change itself.
    joined: BTreeSet<Scope>,
}

impl RestoredSpecs {
    pub(super) fn until(last_arrival: u64) -> Self {
        Self { last_arrival, ..Self::default() }
    }

    /// Notes that a merge has replaced the record with this arrival number.
    pub(super) fn note_replaced(&mut self, key: &ScopedKey, record: &Record, arrival: u64) {
        if arrival <= self.last_arrival
            && is_spec_key(&key.key)
            && !self.joined.contains(&key.scope)
        {
            let replaced = self.replaced.entry(key.scope.clone()).or_default();
            replaced.push((key.key.clone(), record.clone()));
        }
    }

    /// Returns the replaced specs of `scope`, and stops keeping them.
    pub(super) fn take(&mut self, scope: &Scope) -> Vec<(Key, Record)> {
        self.joined.insert(scope.clone());
        self.replaced.remove(scope).unwrap_or_default()
    }
}
