//! The quorum that must acknowledge a write or respond to a read (R9).

use std::{collections::BTreeSet, num::NonZeroU32};

use pogo_core::id::Scope;

use super::{
    topology::Topology,
    view::{Announced, View},
};
use crate::peer::{Address, PeerId};

/// A number of voters of one scope.
#[derive(Debug, Clone)]
pub(super) struct Quorum {
    scope: Scope,
    size: usize,
}

impl Quorum {
    pub(super) fn new<A: Address>(
        scope: &Scope,
        size: NonZeroU32,
        topology: &Topology<'_, A>,
    ) -> Self {
        let mut size = size.get() as usize;
        if !topology.swim.is_mesh() && topology.chosen_voters().is_none() {
            // Only linked peers respond, and there are fewer of them than a majority of so large a cluster.
            let peers = topology.expected_responders();
            let responds = |peer: &PeerId| *peer == topology.view.me() || peers.contains(peer);
            size = size.min(topology.view.voter_hosts(scope).filter(responds).count());
        }
        Self { scope: scope.clone(), size }
    }

    /// Returns whether a read that begins now may count the response of `peer`. A candidate could respond before it has
    /// copied the records, and be a voter when the read ends (R42).
    pub(super) fn may_read_from(&self, peer: PeerId, view: &View) -> bool {
        let Some(list) = view.voter_list(&self.scope) else { return true };
        let hosted = view.members(&self.scope).filter(|member| member.peer == peer);
        hosted.filter_map(Announced::applicant).any(|applicant| applicant.votes(Some(list)))
    }

    /// Returns whether the peers that `counts` selects host this quorum.
    pub(super) fn is_hosted_by(&self, view: &View, counts: impl Fn(PeerId) -> bool) -> bool {
        view.voter_hosts(&self.scope).filter(|peer| counts(*peer)).count() >= self.size
    }
}

/// Returns whether this peer and `peers` together host a quorum, or none is needed.
pub(super) fn has_quorum(quorum: Option<&Quorum>, peers: &BTreeSet<PeerId>, view: &View) -> bool {
    quorum.is_none_or(|quorum| {
        quorum.is_hosted_by(view, |peer| peer == view.me() || peers.contains(&peer))
    })
}
