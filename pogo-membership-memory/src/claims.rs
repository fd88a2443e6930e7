//! In-memory claims (locks). There is one global table, so grants are linearizable even during a
//! partition.
//!
//! A fencing token combines an epoch and a revision (R18). Each grant increments the revision and
//! each data loss increments the epoch, so tokens always increase.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{FencingToken, MemberId},
    membership::{ClaimOutcome, TokenEpoch},
    record::Key,
};

use super::session::SessionId;

/// The table of held claims.
#[derive(Debug, Clone)]
pub(super) struct Claims {
    epoch: u64,
    revision: u64,
    held: BTreeMap<Key, Claim>,
    by_session: BTreeMap<SessionId, BTreeSet<Key>>,
}

#[derive(Debug, Clone)]
struct Claim {
    session: SessionId,
    owner: MemberId,
    token: FencingToken,
}

impl Default for Claims {
    fn default() -> Self {
        Self { epoch: 1, revision: 0, held: BTreeMap::new(), by_session: BTreeMap::new() }
    }
}

impl Claims {
    /// Grants the claim if it is free. The current holder gets its existing token.
    pub(super) fn acquire(
        &mut self,
        session: SessionId,
        owner: &MemberId,
        key: &Key,
    ) -> ClaimOutcome {
        match self.held.get(key) {
            Some(claim) if claim.session == session => ClaimOutcome::Held { token: claim.token },
            Some(claim) => ClaimOutcome::HeldBy { owner: claim.owner.clone(), token: claim.token },
            None => {
                self.revision += 1;
                let token = FencingToken::of(self.epoch, self.revision);
                self.held.insert(key.clone(), Claim { session, owner: owner.clone(), token });
                self.by_session.entry(session).or_default().insert(key.clone());
                ClaimOutcome::Held { token }
            }
        }
    }

    pub(super) fn is_held_by(&self, session: SessionId, key: &Key) -> bool {
        self.held.get(key).is_some_and(|it| it.session == session)
    }

    /// Frees those of `keys` that the session holds; returns them.
    pub(super) fn release(&mut self, session: SessionId, keys: &[Key]) -> BTreeSet<Key> {
        let Some(mine) = self.by_session.get_mut(&session) else { return BTreeSet::new() };
        let freed: BTreeSet<Key> = keys.iter().filter(|key| mine.remove(key)).cloned().collect();
        for key in &freed {
            self.held.remove(key);
        }
        freed
    }

    /// Releases all of the session's claims and returns their keys.
    pub(super) fn release_all(&mut self, session: SessionId) -> BTreeSet<Key> {
        let freed = self.by_session.remove(&session).unwrap_or_default();
        for key in &freed {
            self.held.remove(key);
        }
        freed
    }

    pub(super) fn is_free(&self, key: &Key) -> bool {
        !self.held.contains_key(key)
    }

    /// Raises the epoch if it is below `at_least`, and returns it.
    pub(super) fn raise_epoch(&mut self, at_least: u64) -> TokenEpoch {
        self.epoch = self.epoch.max(at_least);
        TokenEpoch { number: self.epoch, counter: None }
    }

    /// Starts a new epoch after a data loss has reset the revision.
    pub(super) const fn begin_epoch(&mut self) {
        self.epoch += 1;
        self.revision = 0;
    }
}
