//! The address book: advertised and observed addresses of peers.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use libp2p::Multiaddr;

use crate::{
    address::{is_quic, is_relayed},
    identity::Identity,
    wire::address_record::AddressRecord,
};

/// Maximum number of address records, far above any expected cluster size.
const MAX_ENTRIES: usize = 8192;

/// Maximum number of records of unconnected peers that are sent over a new link.
const MAX_UNCONNECTED_SHARED: usize = 16;

/// The known addresses of other peers.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    places: BTreeMap<Identity, AddressRecord>,
    /// The remote IP of the last direct connection to each peer.
    met: BTreeMap<Identity, IpAddr>,
    /// Peers whose last direct connection used QUIC.
    over_quic: BTreeSet<Identity>,
}

/// The result of merging an address record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MergeResult {
    /// The record is new and should be forwarded.
    New,
    /// The record is a duplicate or outdated.
    Known,
    /// The record failed verification.
    Forged,
}

impl AddressBook {
    /// Verifies and stores an address record if it is newer than the known one.
    pub(super) fn learn(&mut self, address_record: AddressRecord) -> MergeResult {
        let known = self.places.get(&address_record.peer);
        if known.is_some_and(|stored| {
            stored.version >= address_record.version
                || pogo_core::mutant::is_mutated("first place stays")
        }) {
            return MergeResult::Known;
        }

        if !address_record.is_genuine() {
            return MergeResult::Forged;
        }

        if known.is_none() && self.places.len() >= MAX_ENTRIES {
            // Versions are wall-clock times, so they also order the records of different peers.
            let oldest = self.places.values().min_by_key(|record| record.version);
            if let Some(peer) = oldest.map(|record| record.peer) {
                self.places.remove(&peer);
                self.met.remove(&peer);
                self.over_quic.remove(&peer);
            }
        }

        self.places.insert(address_record.peer, address_record);
        MergeResult::New
    }

    /// Returns the records to send over a new link: those of connected peers and the newest others.
    /// The rest mostly belong to departed peers, and would otherwise circulate forever.
    pub(super) fn records_to_share(
        &self,
        is_linked: impl Fn(Identity) -> bool,
    ) -> Vec<AddressRecord> {
        let (linked, mut others): (Vec<_>, Vec<_>) =
            self.places.values().partition(|record| is_linked(record.peer));

        others.sort_unstable_by_key(|record| Reverse(record.version));
        others.truncate(MAX_UNCONNECTED_SHARED);

        linked.into_iter().chain(others).cloned().collect()
    }

    /// Returns the record of `peer` if [`Self::records_to_share`] may have omitted it.
    pub(super) fn possibly_unshared(&self, peer: Identity) -> Option<AddressRecord> {
        self.places.get(&peer).filter(|_| self.places.len() > MAX_UNCONNECTED_SHARED).cloned()
    }

    pub(super) fn record_transport(&mut self, peer: Identity, is_quic: bool) {
        if is_quic {
            self.over_quic.insert(peer);
        } else {
            self.over_quic.remove(&peer);
        }
    }

    pub(super) fn last_used_quic(&self, peer: Identity) -> bool {
        self.over_quic.contains(&peer)
    }

    pub(super) fn record_observed_ip(&mut self, peer: Identity, ip: IpAddr) {
        self.met.insert(peer, ip);
    }

    pub(super) fn has_met(&self, peer: Identity) -> bool {
        self.met.contains_key(&peer)
    }

    /// Returns a peer's direct addresses and its relayed addresses.
    pub(super) fn addrs(&self, peer: Identity) -> (Vec<Multiaddr>, Vec<Multiaddr>) {
        let published = self.places.get(&peer).into_iter().flat_map(AddressRecord::addresses);
        published.partition(|addr| !is_relayed(addr))
    }

    /// Returns the direct addresses whose IP matches the last connection to `peer`. Only a refusal
    /// there proves that it exited; other addresses may lead to a router or an unrelated machine.
    pub(super) fn observed_addresses(&self, peer: Identity) -> Vec<Multiaddr> {
        let Some(last_ip) = self.met.get(&peer) else { return Vec::new() };

        let (direct, _) = self.addrs(peer);
        let is_any = pogo_core::mutant::is_mutated("any address proves a death");
        direct.into_iter().filter(|addr| is_any || addr.ip_addr() == Some(*last_ip)).collect()
    }

    /// Returns the direct address that is most likely to reach `peer`: preferably one with the IP
    /// and the transport of the last connection.
    pub(super) fn best_direct_address(&self, peer: Identity) -> Option<Multiaddr> {
        let last_ip = self.met.get(&peer).copied();
        let used_quic = self.last_used_quic(peer);

        let (direct, _) = self.addrs(peer);
        direct
            .into_iter()
            .min_by_key(|addr| (addr.ip_addr() != last_ip, is_quic(addr) != used_quic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::samples::{keypair, peer};

    fn addr(host: u8) -> Multiaddr {
        format!("/ip4/192.0.2.{host}/tcp/7947").parse().unwrap()
    }

    fn address_record(version: u64, addresses: &[Multiaddr]) -> AddressRecord {
        AddressRecord::new(&keypair(1), peer(1), version, addresses).unwrap()
    }

    #[test]
    fn newest_address_record_wins() {
        let mut book = AddressBook::default();
        assert_eq!(book.learn(address_record(1, &[addr(1)])), MergeResult::New);
        assert_eq!(book.learn(address_record(3, &[addr(3)])), MergeResult::New);
        assert_eq!(
            book.learn(address_record(2, &[addr(2)])),
            MergeResult::Known,
            "an older record should be ignored"
        );
        assert_eq!(book.addrs(peer(1)), (vec![addr(3)], vec![]));
    }

    #[test]
    fn old_records_of_unconnected_peers_are_not_shared() {
        let mut book = AddressBook::default();
        for n in 1..=30 {
            book.learn(AddressRecord::new(&keypair(n), peer(n), n.into(), &[addr(n)]).unwrap());
        }
        let linked = peer(1);
        let shared = book.records_to_share(|it| it == linked).into_iter().map(|it| it.version);
        assert!(shared.eq([1].into_iter().chain((15..=30).rev())));
        assert!(book.possibly_unshared(peer(2)).is_some());
    }

    #[test]
    fn best_direct_address_matches_the_last_connection() {
        let quic: Multiaddr = "/ip4/192.0.2.2/udp/7947/quic-v1".parse().unwrap();
        let mut book = AddressBook::default();
        assert_eq!(book.best_direct_address(peer(1)), None);
        book.learn(address_record(1, &[addr(1), quic.clone(), addr(2)]));
        assert_eq!(book.best_direct_address(peer(1)), Some(addr(1)));
        book.record_observed_ip(peer(1), addr(2).ip_addr().unwrap());
        assert_eq!(book.best_direct_address(peer(1)), Some(addr(2)));
        book.record_transport(peer(1), true);
        assert_eq!(book.best_direct_address(peer(1)), Some(quic));
    }

    #[test]
    fn only_observed_addresses_can_prove_a_failure() {
        let mut book = AddressBook::default();
        book.learn(address_record(1, &[addr(1), addr(2)]));
        assert!(book.observed_addresses(peer(1)).is_empty(), "no address was observed yet");
        book.record_observed_ip(peer(1), addr(2).ip_addr().unwrap());
        assert_eq!(book.observed_addresses(peer(1)), [addr(2)]);
        book.record_observed_ip(peer(1), addr(9).ip_addr().unwrap());
        assert!(
            book.observed_addresses(peer(1)).is_empty(),
            "the observed IP is not an advertised address"
        );
    }
}
