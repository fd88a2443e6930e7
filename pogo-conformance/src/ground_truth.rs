//! The ground truth about each member, against which reported events are checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use pogo_core::{
    id::{BootId, FencingToken, MemberId},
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
    /// The sessions that joins have returned.
    sessions: BTreeSet<MemberId>,
    /// The number of each process's joins that have failed or are in progress.
    unsuccessful_joins: BTreeMap<BootId, usize>,
    violations: Vec<Violation>,
}

#[derive(Debug)]
struct Violation {
    text: String,
    /// The session whose end was reported wrongly, if that is the violation.
    ended: Option<MemberId>,
}

impl Facts {
    /// Returns whether `id` may be the registration of a failed join, which the backend must remove.
    fn may_be_abandoned(&self, id: &MemberId) -> bool {
        let has_unsuccessful_join = self.unsuccessful_joins.get(&id.boot).is_some_and(|it| *it > 0);
        has_unsuccessful_join && !self.sessions.contains(id)
    }
}

impl GroundTruth {
    pub(crate) fn fate(&self, id: &MemberId) -> Fate {
        self.facts().fates.get(id).copied().unwrap_or(Fate::Unharmed)
    }

    pub(crate) fn set_fate(&self, id: &MemberId, fate: Fate) {
        self.facts().fates.insert(id.clone(), fate);
    }

    pub(crate) fn begin_join(&self, boot: BootId) {
        *self.facts().unsuccessful_joins.entry(boot).or_default() += 1;
    }

    /// Records that a join has returned the session `me`.
    pub(crate) fn joined(&self, me: &MemberId) {
        let mut facts = self.facts();
        facts.unsuccessful_joins.entry(me.boot).and_modify(|count| *count -= 1);
        facts.sessions.insert(me.clone());
    }

    /// Records a grant. Checks that the token never decreases and is never shared between holders.
    pub(crate) fn granted(&self, owner: &MemberId, key: &Key, token: FencingToken) {
        let mut facts = self.facts();
        match facts.grants.get(key) {
            Some((last, holder)) if token < *last || (token == *last && holder != owner) => {
                let text = format!(
                    "{owner:?} got token {token} for {key:?} after {holder:?} had got {last}"
                );
                facts.violations.push(Violation { text, ended: None });
            }
            Some(_) | None => drop(facts.grants.insert(key.clone(), (token, owner.clone()))),
        }
    }

    pub(crate) fn forget_grants(&self) {
        self.facts().grants.clear();
    }

    /// Records that an event received by `observer` violated an invariant.
    pub(crate) fn violation(&self, observer: &MemberId, what: &str) {
        let text = format!("the feed of {observer}: {what}");
        self.facts().violations.push(Violation { text, ended: None });
    }

    /// Records that `observer` was told of the end of the session `ended`, although the case has not ended it.
    ///
    /// The feed can deliver that before the join returns. It is therefore judged later, and does not count if the join fails.
    pub(crate) fn unexpected_end(&self, observer: &MemberId, ended: &MemberId, what: &str) {
        let text = format!("the feed of {observer}: {what}");
        self.facts().violations.push(Violation { text, ended: Some(ended.clone()) });
    }

    /// Returns the first invariant violation, if any.
    pub(crate) fn first_violation(&self) -> Option<String> {
        let facts = self.facts();
        let is_excused = |violation: &Violation| {
            violation.ended.as_ref().is_some_and(|id| facts.may_be_abandoned(id))
        };

        facts.violations.iter().find(|it| !is_excused(it)).map(|it| it.text.clone())
    }

    /// Locks the state, ignoring poisoning. A panic cannot leave it inconsistent.
    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::Incarnation;

    use super::*;

    fn session(incarnation: u64) -> MemberId {
        let name = "one".parse().unwrap();
        MemberId { name, incarnation: Incarnation::new(incarnation), boot: BootId::from_random(1) }
    }

    #[test]
    fn registration_of_a_failed_join_may_end() {
        let truth = GroundTruth::default();
        let abandoned = session(1);
        let retried = session(2);
        truth.begin_join(abandoned.boot);
        truth.begin_join(retried.boot);
        truth.joined(&retried);

        truth.unexpected_end(&retried, &abandoned, "the first has left");
        assert_eq!(truth.first_violation(), None);

        truth.unexpected_end(&retried, &retried, "the second has left");
        assert!(truth.first_violation().unwrap().ends_with("the second has left"));
    }

    #[test]
    fn end_during_a_join_counts_once_the_join_succeeds() {
        let truth = GroundTruth::default();
        let me = session(1);
        truth.begin_join(me.boot);

        truth.unexpected_end(&me, &me, "it has left");
        assert_eq!(truth.first_violation(), None);

        truth.joined(&me);
        assert!(truth.first_violation().is_some());
    }
}
