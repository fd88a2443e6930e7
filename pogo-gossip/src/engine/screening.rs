//! Tracks the links and peers that a peer with a sealed or marked list of voters has not accepted (R42).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::LinkId;
use crate::{message::Hello, peer::PeerId};

/// The most refused peers that are remembered. An earlier one is refused again when it next connects.
const MAX_REFUSED: usize = 256;

#[derive(Debug)]
pub(super) struct Screening<A> {
    /// The `Hello` of each link whose lists have not arrived yet.
    held: BTreeMap<LinkId, Hello<A>>,
    /// The links whose messages are discarded.
    muted: BTreeSet<LinkId>,
    /// The peers whose datagrams are discarded, oldest first.
    refused: VecDeque<PeerId>,
}

impl<A> Screening<A> {
    pub(super) const fn new() -> Self {
        Self { held: BTreeMap::new(), muted: BTreeSet::new(), refused: VecDeque::new() }
    }

    /// Holds a `Hello` back, and forgets the links that have closed.
    pub(super) fn hold(&mut self, link: LinkId, hello: Hello<A>, is_open: impl Fn(LinkId) -> bool) {
        self.held.insert(link, hello);
        self.held.retain(|id, _| is_open(*id));
        self.muted.retain(|id| is_open(*id));
    }

    pub(super) fn is_held(&self, link: LinkId) -> bool {
        self.held.contains_key(&link)
    }

    pub(super) fn release(&mut self, link: LinkId) -> Option<Hello<A>> {
        self.held.remove(&link)
    }

    /// Mutes a link, and refuses its peer. Returns whether that peer was not refused before.
    pub(super) fn refuse(&mut self, link: LinkId, peer: PeerId) -> bool {
        self.muted.insert(link);
        if self.is_refused(peer) {
            return false;
        }

        if self.refused.len() == MAX_REFUSED {
            self.refused.pop_front();
        }
        self.refused.push_back(peer);
        true
    }

    pub(super) fn accept(&mut self, peer: PeerId) {
        self.refused.retain(|refused| *refused != peer);
    }

    pub(super) fn is_muted(&self, link: LinkId) -> bool {
        self.muted.contains(&link)
    }

    pub(super) fn is_refused(&self, peer: PeerId) -> bool {
        self.refused.contains(&peer)
    }
}
