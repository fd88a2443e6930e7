//! The address book: advertised and observed addresses of peers.

use std::{collections::BTreeMap, net::IpAddr};

use libp2p::Multiaddr;

use crate::{address::is_relayed, identity::Identity, wire::place::Place};

/// Maximum number of address records, far above any expected cluster size.
const MOST: usize = 8192;

/// The known addresses of other peers.
#[derive(Debug, Default)]
pub(super) struct Book {
    places: BTreeMap<Identity, Place>,
    /// The remote IP of the last direct connection to each peer.
    met: BTreeMap<Identity, IpAddr>,
}

/// The result of merging an address record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// The record is new and should be forwarded.
    News,
    /// The record is a duplicate or outdated.
    Known,
    /// The record failed verification.
    Forged,
}

impl Book {
    /// Verifies and stores an address record if it is newer than the known one.
    pub(super) fn learn(&mut self, place: Place) -> Told {
        let known = self.places.get(&place.peer);
        if known.is_some_and(|it| {
            it.version >= place.version || pogo_core::mutant::planted("first place stays")
        }) {
            return Told::Known;
        }
        if !place.is_genuine() {
            return Told::Forged;
        }
        if known.is_none() && self.places.len() >= MOST {
            let oldest = self.places.values().min_by_key(|it| it.version).map(|it| it.peer);
            if let Some(peer) = oldest {
                self.places.remove(&peer);
                self.met.remove(&peer);
            }
        }
        self.places.insert(place.peer, place);
        Told::News
    }

    pub(super) fn places(&self) -> impl Iterator<Item = &Place> {
        self.places.values()
    }

    pub(super) fn met_at(&mut self, peer: Identity, ip: IpAddr) {
        self.met.insert(peer, ip);
    }

    pub(super) fn has_met(&self, peer: Identity) -> bool {
        self.met.contains_key(&peer)
    }

    /// Returns a peer's direct addresses and its relayed addresses.
    pub(super) fn ways(&self, peer: Identity) -> (Vec<Multiaddr>, Vec<Multiaddr>) {
        let told = self.places.get(&peer).into_iter().flat_map(Place::addresses);
        told.partition(|addr| !is_relayed(addr))
    }

    /// Returns the direct addresses whose IP matches the last connection to `peer`. Only a refusal
    /// there proves that it exited; other addresses may lead to a router or an unrelated machine.
    pub(super) fn ways_home(&self, peer: Identity) -> Vec<Multiaddr> {
        let Some(met) = self.met.get(&peer) else { return Vec::new() };
        let (direct, _) = self.ways(peer);
        let is_any = pogo_core::mutant::planted("any address proves a death");
        direct.into_iter().filter(|addr| is_any || addr.ip_addr() == Some(*met)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::samples::{keypair, peer};

    fn addr(host: u8) -> Multiaddr {
        format!("/ip4/192.0.2.{host}/tcp/7947").parse().unwrap()
    }

    fn place(version: u64, addresses: &[Multiaddr]) -> Place {
        Place::new(&keypair(1), peer(1), version, addresses).unwrap()
    }

    #[test]
    fn peer_is_dialled_where_it_said_last_that_it_is() {
        let mut book = Book::default();
        assert_eq!(book.learn(place(1, &[addr(1)])), Told::News);
        assert_eq!(book.learn(place(3, &[addr(3)])), Told::News);
        assert_eq!(book.learn(place(2, &[addr(2)])), Told::Known, "it was overtaken");
        assert_eq!(book.ways(peer(1)), (vec![addr(3)], vec![]));
    }

    #[test]
    fn death_is_looked_for_only_where_a_peer_was_met() {
        let mut book = Book::default();
        book.learn(place(1, &[addr(1), addr(2)]));
        assert!(book.ways_home(peer(1)).is_empty(), "it was never met");
        book.met_at(peer(1), addr(2).ip_addr().unwrap());
        assert_eq!(book.ways_home(peer(1)), [addr(2)]);
        book.met_at(peer(1), addr(9).ip_addr().unwrap());
        assert!(book.ways_home(peer(1)).is_empty(), "it was met at its router");
    }
}
