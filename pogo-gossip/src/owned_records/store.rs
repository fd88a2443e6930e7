//! Local replicas of every peer's owned records.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use super::{
    Delta, OwnedKey, Progress, Signer,
    multipart::{self, Joined, Parts},
    replica::Replica,
};
use crate::{
    LOG,
    engine::LinkId,
    peer::PeerId,
    shared_records::{KEY_MAX, VALUE_MAX},
};

/// The result of applying a delta.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// The delta was applied. `updates` may be empty.
    Changes {
        /// The changed records. `None` marks a removal.
        updates: Vec<(OwnedKey, Option<Bytes>)>,
    },
    /// The part was buffered, and more are expected.
    Part,
    /// The delta was ignored because it is outdated or invalid.
    Known,
    /// The replica is missing earlier changes. The caller should request them from the sender.
    Gap {
        /// The replica's current version.
        at: u64,
    },
    /// The delta was ignored because it targets this peer's own records.
    Mine,
}

/// The owned records of all peers.
#[derive(Debug)]
pub struct OwnedStore {
    me: PeerId,
    mine: Replica,
    others: BTreeMap<PeerId, Replica>,
    parts: Parts,
    signer: Option<Arc<dyn Signer>>,
}

impl OwnedStore {
    /// Creates an empty store.
    pub fn new(me: PeerId) -> Self {
        let mine = Replica::default();
        let others = BTreeMap::new();
        let parts = Parts::default();
        Self { me, mine, others, parts, signer: None }
    }

    /// Sets the signer for the records that this peer publishes.
    #[must_use]
    pub fn signed(self, signer: Option<Arc<dyn Signer>>) -> Self {
        Self { signer, ..self }
    }

    /// Atomically updates this peer's records and returns their version. Unchanged values are
    /// skipped.
    pub fn publish(&mut self, updates: Vec<(OwnedKey, Option<Bytes>)>) -> u64 {
        let before = self.mine.at();
        let at = self.mine.publish(updates);
        if let Some(signer) = self.signer.as_deref().filter(|_| at != before) {
            // Signing from version 0 skips removals, but none exist at that point.
            self.mine.sign_changes(self.me, before, signer);
        }
        at
    }

    /// Returns the version of `owner`'s replica, or 0 if there is none. `owner` may be this peer.
    pub fn at(&self, owner: PeerId) -> u64 {
        self.replica(owner).map_or(0, Replica::at)
    }

    /// Returns the versions of all replicas, including this peer's, ordered by owner.
    pub fn progress(&self) -> Vec<Progress> {
        let mut all: Vec<Progress> =
            self.replicas().map(|(owner, it)| Progress { owner, at: it.at() }).collect();
        all.sort_unstable_by_key(|it| it.owner);
        all
    }

    /// Returns the deltas needed by a peer with the versions `theirs`. Unlisted owners count as 0.
    pub fn deltas(&self, theirs: &[Progress]) -> Vec<Delta> {
        let theirs: BTreeMap<PeerId, u64> = theirs.iter().map(|it| (it.owner, it.at)).collect();
        let at = |owner| theirs.get(&owner).copied().unwrap_or_default();
        self.replicas().flat_map(|(owner, it)| delta(owner, it, at(owner))).collect()
    }

    /// Returns the delta parts that bring a replica of `owner` from version `from` up to date.
    pub fn delta_since(&self, owner: PeerId, from: u64) -> Vec<Delta> {
        self.replica(owner).map_or_default(|it| delta(owner, it, from))
    }

    /// Applies a delta, or buffers one part of it, received on `link`.
    pub fn apply(&mut self, link: LinkId, delta: Delta) -> Applied {
        if delta.owner == self.me {
            return Applied::Mine;
        }
        let at = self.at(delta.owner);
        if delta.to <= at {
            self.parts.drop_delta(link, delta.owner);
            return Applied::Known;
        }
        if !is_valid(&delta) {
            tracing::debug!(
                target: LOG,
                ?link,
                owner = ?delta.owner,
                "ignored a record update with invalid versions or sizes"
            );
            self.parts.drop_delta(link, delta.owner);
            return Applied::Known;
        }
        match self.parts.join(link, delta) {
            Joined::Waiting => Applied::Part,
            Joined::Lost => Applied::Gap { at },
            Joined::Whole(delta) if delta.from > at => Applied::Gap { at },
            Joined::Whole(delta) => {
                let Delta { owner, from, to, members, proof, .. } = delta;
                let replica = self.others.entry(owner).or_default();
                let updates = replica.advance(from, to, proof, members);
                Applied::Changes { updates }
            }
        }
    }

    /// Discards the partial deltas of a closed link.
    pub fn drop_link(&mut self, link: LinkId) {
        self.parts.drop_link(link);
    }

    /// Returns the records of `owner` in key order.
    pub fn state(&self, owner: PeerId) -> impl Iterator<Item = (OwnedKey, Bytes)> {
        self.replica(owner).into_iter().flat_map(Replica::records)
    }

    /// Returns one record of `owner`.
    pub fn get(&self, owner: PeerId, key: &OwnedKey) -> Option<Bytes> {
        self.replica(owner)?.get(key)
    }

    /// Forgets the records of another peer.
    pub fn drop_owner(&mut self, owner: PeerId) {
        self.others.remove(&owner);
        self.parts.drop_owner(owner);
    }

    fn replica(&self, owner: PeerId) -> Option<&Replica> {
        if owner == self.me { Some(&self.mine) } else { self.others.get(&owner) }
    }

    fn replicas(&self) -> impl Iterator<Item = (PeerId, &Replica)> {
        let others = self.others.iter().map(|(owner, it)| (*owner, it));
        std::iter::once((self.me, &self.mine)).chain(others)
    }
}

fn delta(owner: PeerId, replica: &Replica, theirs: u64) -> Vec<Delta> {
    if theirs >= replica.at() {
        return Vec::new();
    }
    let from = replica.delta_base(theirs);
    multipart::split(owner, from, replica)
}

/// Returns whether the delta has consistent versions and respects the size limits.
fn is_valid(delta: &Delta) -> bool {
    let mut changes = delta.members.iter().flat_map(|it| &it.changes);
    delta.from < delta.to
        && changes.all(|change| {
            delta.from < change.number
                && change.number <= delta.to
                && (delta.from > 0 || change.value.is_some())
                && change.key.as_ref().is_none_or(|it| it.as_str().len() <= KEY_MAX)
                && change.value.as_ref().is_none_or(|it| it.len() <= VALUE_MAX)
        })
}
