//! Marks each list of voters under which a quorum child has stored a state (R42).
//!
//! If two lists meet, one replaces the other, and the records of both clusters are combined. That loses acknowledged writes
//! if the replaced list has a state. The mark travels with the list, so a peer knows this before it receives any record.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    node::is_quorum_state,
    record::{Key, Record, Stage, Stamp, Version},
};

use super::{Merged, ScopedKey, SharedStore, voter_lists::decode};
use crate::voter_list::VoterList;

/// The scope of the marks. No supervisor or snapshot sees it.
const SCOPE: &str = "@state/1";

impl ScopedKey {
    pub(crate) fn is_state_mark(&self) -> bool {
        self.scope.as_str() == SCOPE
    }

    fn of_state_mark(scope: &Scope, list: &VoterList) -> Option<Self> {
        let key = Key::new(format!("{scope}/{}", list.origin()));
        Some(Self { scope: Scope::new(SCOPE).ok()?, key })
    }
}

impl SharedStore {
    /// Notes whether `record` is the first quorum state of a scope that has a list.
    pub(super) fn note_state(&mut self, key: &ScopedKey, record: &Record) {
        if self.listed_scopes.contains(&key.scope)
            && !self.scopes_with_state.contains(&key.scope)
            && is_quorum_state(&key.key, record)
        {
            self.scopes_with_state.insert(key.scope.clone());
            self.has_new_voter_list = true;
        }
    }

    /// Notes whether `scope` has had a quorum state before its first list.
    pub(super) fn note_earlier_states(&mut self, scope: &Scope) {
        let mut entries = self.entries().filter(|entry| *entry.scope == *scope);
        let has_state = entries.any(|entry| is_quorum_state(&entry.key, &entry.record));
        drop(entries);

        self.scopes_with_state.extend(has_state.then(|| scope.clone()));
    }

    /// Marks the lists that have both a voter and a state. Every peer derives the same records.
    ///
    /// Returns whether a mark is new.
    pub(crate) fn mark_lists_with_state(&mut self) -> bool {
        let key_of = |scope| {
            let list = self.voter_list(scope).filter(VoterList::has_voter)?;
            ScopedKey::of_state_mark(scope, &list)
        };
        let keys: Vec<_> = self.scopes_with_state.iter().filter_map(key_of).collect();

        let version = Version::of(1, BootId::from_random(0), Some(&[]));
        let stamp = Stamp { version, stage: Stage::Live };
        let mut is_new = false;
        for key in keys {
            is_new |=
                self.merge(key, Record { stamp, value: Some(Bytes::new()) }) == Merged::Applied;
        }
        is_new
    }

    /// Returns the mark of the current list of `scope`, if there is one.
    pub(crate) fn state_mark(&self, scope: &Scope) -> Option<(ScopedKey, Record)> {
        let key = ScopedKey::of_state_mark(scope, &self.voter_list(scope)?)?;
        let record = self.get(&key)?.clone();
        Some((key, record))
    }

    pub(crate) fn has_state_mark(&self) -> bool {
        self.listed_scopes().any(|scope| self.state_mark(scope).is_some())
    }

    /// Returns whether `records` have the list of another cluster, and the list that would be replaced is marked.
    pub(crate) fn would_merge_states(&self, records: &[(ScopedKey, Record)]) -> bool {
        let would_merge = |(key, record): &(ScopedKey, Record)| {
            let scope = key.listed_scope()?;
            let mine = self.voter_list(&scope)?;
            let theirs = decode(record)?;
            if !mine.is_of_other_cluster(&theirs) {
                return None;
            }
            if mine.is_replaced_by(&theirs) {
                return Some(self.state_mark(&scope).is_some());
            }

            // A restored cluster refuses this peer itself, and tells it why.
            let has = |wanted: ScopedKey| records.iter().any(|(key, _)| *key == wanted);
            let mark = ScopedKey::of_state_mark(&scope, &theirs)?;
            Some(has(mark) && !has(ScopedKey { scope, key: theirs.seal_key() }))
        };

        records.iter().any(|record| would_merge(record) == Some(true))
    }
}
