//! Keeps the specs from a data directory that peers replace before a local member has seen them.
//!
//! A member combines a spec that it knows with a concurrent one that outranks it, for example to keep a pause (R32). After a
//! restart, only the disk may know the first of the two. If the previous process has crashed before it could combine them, the
//! log has both.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::Scope,
    node::{is_spec_key, lacks_pause_of},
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
    /// Notes that the log has the record `newer` after `older`.
    pub(super) fn note_replayed(&mut self, key: &ScopedKey, older: &Record, newer: &Record) {
        if lacks_pause_of(newer, older) {
            self.keep(key, older);
        }
    }

    /// Ends the replay of the log. Forgets each pause that the `current` record of its key has by now.
    pub(super) fn end_replay<'a>(
        &mut self,
        last_arrival: u64,
        current: impl Fn(&ScopedKey) -> Option<&'a Record>,
    ) {
        self.last_arrival = last_arrival;

        for (scope, records) in &mut self.replaced {
            records.retain(|(key, older)| {
                let key = ScopedKey { scope: scope.clone(), key: key.clone() };
                current(&key).is_some_and(|newer| lacks_pause_of(newer, older))
            });
        }
    }

    /// Notes that a merge has replaced the record with this arrival number.
    pub(super) fn note_replaced(&mut self, key: &ScopedKey, record: &Record, arrival: u64) {
        if arrival <= self.last_arrival
            && is_spec_key(&key.key)
            && !self.joined.contains(&key.scope)
        {
            self.keep(key, record);
        }
    }

    fn keep(&mut self, key: &ScopedKey, record: &Record) {
        let replaced = self.replaced.entry(key.scope.clone()).or_default();
        replaced.push((key.key.clone(), record.clone()));
    }

    /// Returns the replaced specs of `scope`, and stops keeping them.
    pub(super) fn take(&mut self, scope: &Scope) -> Vec<(Key, Record)> {
        self.joined.insert(scope.clone());
        self.replaced.remove(scope).unwrap_or_default()
    }
}
