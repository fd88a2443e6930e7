//! The quorum that must acknowledge a write or respond to a read (R9).

use std::{collections::BTreeSet, num::NonZeroU32};

use pogo_core::id::Scope;

use super::Engine;
use crate::peer::{Address, PeerId};

/// A number of voters of one scope.
#[derive(Debug, Clone)]
pub(super) struct Quorum {
    scope: Scope,
    size: usize,
}

impl<A: Address> Engine<A> {
    pub(super) fn quorum(&self, scope: &Scope, size: NonZeroU32) -> Quorum {
        let mut size = size.get() as usize;
        if !self.is_mesh() && self.view.chosen_voters(self.config.mesh).is_none() {
            // Only linked peers respond, and there are fewer of them than a majority of so large a cluster.
            size = size.min(self.members_on(scope, &self.expected_responders()));
        }
        Quorum { scope: scope.clone(), size }
    }

    /// Returns whether this peer and `peers` together host a quorum, or none is needed.
    pub(super) fn has_quorum(&self, quorum: Option<&Quorum>, peers: &BTreeSet<PeerId>) -> bool {
        let counts = |peer| peer == self.config.me || peers.contains(&peer);
        quorum.is_none_or(|it| self.is_quorum(it, counts))
    }

    /// Returns whether the peers that `counts` selects host a quorum.
    pub(super) fn is_quorum(&self, quorum: &Quorum, counts: impl Fn(PeerId) -> bool) -> bool {
        self.view.voter_hosts(&quorum.scope).filter(|it| counts(*it)).count() >= quorum.size
    }

    fn members_on(&self, scope: &Scope, peers: &BTreeSet<PeerId>) -> usize {
        self.view
            .voter_hosts(scope)
            .filter(|it| *it == self.config.me || peers.contains(it))
            .count()
    }
}
