//! Stores each list of voters as a shared record, whose versions are merged instead of replaced (R42).
//!
//! The records have a scope of their own, so no supervisor or snapshot sees them.
//! The *seal* of a list is an ordinary record in the voters' scope, which a restore writes.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::{ScopedKey, SharedStore};
use crate::voter_list::{SEAL_PREFIX, VoterList};

const SCOPE: &str = "@voters/1";

impl ScopedKey {
    pub(crate) fn is_voter_list(&self) -> bool {
        self.scope.as_str() == SCOPE
    }

    pub(crate) fn is_seal(&self) -> bool {
        self.key.as_str().starts_with(SEAL_PREFIX)
    }

    /// Returns the voters' scope if this is the key of a list.
    pub(super) fn listed_scope(&self) -> Option<Scope> {
        self.is_voter_list().then(|| Scope::new(self.key.as_str()).ok())?
    }

    fn of_voter_list(scope: &Scope) -> Option<Self> {
        Some(Self { scope: Scope::new(SCOPE).ok()?, key: Key::new(scope.as_str()) })
    }
}

impl SharedStore {
    pub(crate) fn voter_list(&self, scope: &Scope) -> Option<VoterList> {
        decode(self.get(&ScopedKey::of_voter_list(scope)?)?)
    }

    pub(crate) fn voter_list_record(&self, scope: &Scope) -> Option<(ScopedKey, Record)> {
        let key = ScopedKey::of_voter_list(scope)?;
        let record = self.get(&key)?.clone();
        Some((key, record))
    }

    pub(crate) fn listed_scopes(&self) -> impl Iterator<Item = &Scope> {
        self.listed_scopes.iter()
    }

    /// Returns the seal of the current list of `scope`, if there is one.
    pub(crate) fn seal_record(&self, scope: &Scope) -> Option<(ScopedKey, Record)> {
        let key = ScopedKey { scope: scope.clone(), key: self.voter_list(scope)?.seal_key() };
        let record = self.get(&key)?.clone();
        Some((key, record))
    }

    pub(crate) fn has_seal(&self) -> bool {
        self.listed_scopes().any(|it| self.seal_record(it).is_some())
    }

    /// Returns whether `record` is a list that would replace a sealed one.
    pub(crate) fn would_break_seal(&self, key: &ScopedKey, record: &Record) -> bool {
        let scope = key.listed_scope().filter(|it| self.seal_record(it).is_some());
        let sealed = scope.and_then(|it| self.voter_list(&it));
        sealed.is_some_and(|sealed| decode(record).is_some_and(|it| sealed.is_replaced_by(&it)))
    }

    pub(crate) fn merge_voter_list(&mut self, scope: &Scope, list: &VoterList) {
        if let Some((key, record)) = ScopedKey::of_voter_list(scope).zip(encode(list, 1)) {
            self.merge(key, record);
        }
    }

    /// Returns whether a list has changed since the last call.
    pub(crate) fn take_voter_list_change(&mut self) -> bool {
        std::mem::take(&mut self.has_new_voter_list)
    }
}

/// Returns a record that supersedes two versions of a list, unless the newer one already contains the other.
pub(super) fn combine(stored: &Record, incoming: &Record) -> Option<Record> {
    let (newer, older) =
        if incoming.supersedes(stored) { (incoming, stored) } else { (stored, incoming) };
    let mut list = decode(newer)?;
    list.merge(&decode(older)?);
    encode(&list, newer.stamp.version.hlc.saturating_add(1)).filter(|it| it.value != newer.value)
}

pub(super) fn decode(record: &Record) -> Option<VoterList> {
    postcard::from_bytes(record.value.as_ref()?).ok()
}

/// The stamp has no author, so that peers which combine the same versions get the same record.
fn encode(list: &VoterList, clock: u64) -> Option<Record> {
    let value = Bytes::from(postcard::to_vec(list).ok()?);
    let version = Version::of(clock, BootId::from_random(0), Some(&value));
    Some(Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) })
}
