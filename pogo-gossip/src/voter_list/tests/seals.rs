//! Explores every order in which peers exchange lists and records after a restore. No old record may reach a sealed peer.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
};

use crate::voter_list::{Cluster, VoterList};

#[derive(Debug, Clone, Default, Hash)]
struct Peer {
    list: Option<VoterList>,
    has_seal: bool,
    has_old_record: bool,
    /// The peers whose lists are no longer checked.
    accepted: BTreeSet<usize>,
}

/// A deliberate violation of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    RelayOmitsTheList,
    OpenLinkIsNotChecked,
}

const SEALED: usize = 0;
/// A member that is empty, or belongs to another scope.
const RELAY: usize = 1;

/// Returns whether an old record can reach the sealed voter.
fn can_undo_restore(bug: Option<Bug>) -> bool {
    let mut recovered = Cluster { unix_millis: 1, ..Cluster::of(3, 2) };
    recovered.settle();
    let mut open = vec![[
        Peer { list: recovered.list.clone(), has_seal: true, ..Peer::default() },
        Peer::default(),
        // This voter has missed the seal.
        Peer { list: recovered.list.clone(), ..Peer::default() },
        Peer { list: Cluster::founded(3, 2).list, has_old_record: true, ..Peer::default() },
    ]];

    let hasher = RandomState::new();
    let mut seen = BTreeSet::new();
    while let Some(peers) = open.pop() {
        if peers[SEALED].has_old_record {
            return true;
        }

        for (from, to) in (0..4).flat_map(|from| (1..4).map(move |it| (from, (from + it) % 4))) {
            let mut next = peers.clone();
            let is_sealed = peers[to].has_seal && peers[to].list == recovered.list;
            next[to].receive(from, &peers[from], is_sealed, bug);
            open.extend(seen.insert(hasher.hash_one(&next)).then_some(next));
        }
    }
    false
}

impl Peer {
    /// Receives the list of a peer, and then its records.
    fn receive(&mut self, from: usize, sender: &Self, is_sealed: bool, bug: Option<Bug>) {
        let is_omitted = from == RELAY && bug == Some(Bug::RelayOmitsTheList);
        if let Some(theirs) = sender.list.as_ref().filter(|_| !is_omitted) {
            let mine = self.list.get_or_insert_with(|| theirs.clone());
            if is_sealed && !self.accepted.contains(&from) && mine.is_replaced_by(theirs) {
                return;
            }
            mine.merge(theirs);
        }

        self.accepted.extend((bug == Some(Bug::OpenLinkIsNotChecked)).then_some(from));
        self.has_seal |= sender.has_seal;
        self.has_old_record |= sender.has_old_record;
    }
}

#[test]
fn old_records_reach_a_sealed_voter_on_no_path() {
    assert!(can_undo_restore(Some(Bug::RelayOmitsTheList)));
    assert!(can_undo_restore(Some(Bug::OpenLinkIsNotChecked)));
    assert!(!can_undo_restore(None));
}
