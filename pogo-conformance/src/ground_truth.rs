//! The ground truth about each member, against which reported events are checked.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use pogo_core::{
    id::{FencingToken, MemberId},
    record::Key,
};

/// What the case actually did to a member's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The member is alive and reachable.
    Unharmed,
    /// The member crashed, was isolated, or lost its store.
    Harmed,
    /// The member left gracefully.
    Left,
    /// The member rejoined with a new session.
    Replaced,
}

/// The actual member states, granted tokens and invariant violations of one case.
#[derive(Debug, Default)]
pub(crate) struct GroundTruth(Mutex<Facts>);

#[derive(Debug, Default)]
struct Facts {
    fates: BTreeMap<MemberId, Fate>,
    /// The highest token of each claim, and to whom it was granted.
    grants: BTreeMap<Key, (FencingToken, MemberId)>,
    violations: Vec<String>,
}

impl GroundTruth {
    pub(crate) fn fate(&self, id: &MemberId) -> Fate {
        self.facts().fates.get(id).copied().unwrap_or(Fate::Unharmed)
    }

    pub(crate) fn set_fate(&self, id: &MemberId, fate: Fate) {
        self.facts().fates.insert(id.clone(), fate);
    }

    /// Records a grant. Checks that the token never decreases and is never shared between holders.
    pub(crate) fn granted(&self, owner: &MemberId, key: &Key, token: FencingToken) {
        let mut facts = self.facts();
        match facts.grants.get(key) {
            Some((last, holder)) if token < *last || (token == *last && holder != owner) => {
                let violation = format!(
                    "{owner:?} got token {token} for {key:?} after {holder:?} had got {last}"
                );
                facts.violations.push(violation);
            }
            Some(_) | None => drop(facts.grants.insert(key.clone(), (token, owner.clone()))),
        }
    }

    pub(crate) fn forget_grants(&self) {
        self.facts().grants.clear();
    }

    /// Records that an event received by `observer` violated an invariant.
    pub(crate) fn violation(&self, observer: &MemberId, what: &str) {
        self.facts().violations.push(format!("the feed of {observer}: {what}"));
    }

    /// Returns the first invariant violation, if any.
    pub(crate) fn first_violation(&self) -> Option<String> {
        self.facts().violations.first().cloned()
    }

    /// Locks the state, ignoring poisoning. A panic cannot leave it inconsistent.
    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
