//! Advertises this member's addresses and forwards the address records of other peers.

use std::{collections::BTreeSet, net::IpAddr};

use libp2p::Multiaddr;
use pogo_backend::SystemClock;
use pogo_core::time::Clock;
use pogo_gossip::engine::LinkId;
use tokio::sync::watch;

use super::Node;
use crate::{
    LOG,
    address::is_relayed,
    config::is_loopback,
    identity::Identity,
    wire::{
        self,
        address_record::{AddressRecord, MAX_ENTRIES},
    },
};

/// Number of address records per frame.
const AT_ONCE: usize = 32;

/// Maximum number of externally observed addresses to advertise.
const SEEN: usize = 8;

/// Maximum number of a relay's addresses in its reservations. libp2p keeps only the latest 20.
const RESERVATION_ADDRESSES: usize = 8;

/// This member's own addresses.
#[derive(Debug)]
pub(super) struct LocalAddresses {
    /// Configured addresses, which override the detected ones.
    pub(super) advertised: Vec<Multiaddr>,
    /// Addresses observed by peers, such as the public side of a NAT.
    seen: BTreeSet<Multiaddr>,
    /// Remote addresses that led back to this peer id and have been logged.
    duplicates: BTreeSet<IpAddr>,
    mine: Option<AddressRecord>,
    pub(super) published: watch::Sender<Vec<Multiaddr>>,
    /// Whether this member is a relay, whose addresses must be included in reservations.
    pub(super) serves: bool,
}

impl LocalAddresses {
    pub(super) fn new(advertised: Vec<Multiaddr>, serves: bool) -> Self {
        let published = watch::Sender::default();
        Self {
            advertised,
            seen: BTreeSet::new(),
            duplicates: BTreeSet::new(),
            mine: None,
            published,
            serves,
        }
    }
}

impl Node {
    /// Adds an address at which a peer observed this member.
    pub(super) fn on_seen(&mut self, addr: Multiaddr) {
        if self.places.seen.len() < SEEN && self.places.seen.insert(addr) {
            self.advertise_addresses();
        }
    }

    /// Returns the addresses to advertise. If there are too many for one record, omits the direct
    /// addresses that are least likely to work.
    fn addresses(&self) -> Vec<Multiaddr> {
        let listeners = self.swarm.listeners().filter(|addr| !is_relayed(addr));
        let direct: BTreeSet<Multiaddr> = if self.places.advertised.is_empty() {
            let detected = listeners.chain(&self.places.seen);
            let reachable: Vec<&Multiaddr> = detected.filter(|addr| is_reachable(addr)).collect();
            let is_local = reachable.iter().all(|addr| is_loopback(addr));
            reachable.into_iter().filter(|addr| is_local || !is_loopback(addr)).cloned().collect()
        } else {
            self.places.advertised.iter().cloned().collect()
        };

        let relayed: Vec<Multiaddr> =
            self.relays.addresses().take(MAX_ENTRIES / 2).cloned().collect();

        let mut addresses = Vec::from_iter(direct);
        addresses.sort_by_key(|addr| rank(addr, &self.places.seen));
        addresses.truncate(MAX_ENTRIES - relayed.len());
        addresses.extend(relayed);
        addresses
    }

    /// Publishes a new address record if this member's addresses have changed.
    pub(super) fn advertise_addresses(&mut self) {
        let addresses = self.addresses();
        if *self.places.published.borrow() == addresses {
            return;
        }

        if self.places.serves {
            let best = addresses.iter().take(RESERVATION_ADDRESSES);
            // libp2p lists the most recently added address first.
            for addr in best.rev().filter(|addr| !is_relayed(addr)) {
                self.swarm.add_external_address(addr.clone());
            }
        }

        let now = SystemClock::start_now().now().wall.as_millis();
        let last_version = self.places.mine.as_ref().map_or(0, |record| record.version);
        self.places.published.send_replace(addresses);
        self.publish_record(now.max(last_version + 1));
    }

    /// Republishes with a higher version if a peer holds a newer record for this member. That
    /// happens if the clock was ahead during an earlier run.
    pub(super) fn supersede_record(&mut self, theirs: &AddressRecord) {
        let is_older = self.places.mine.as_ref().is_some_and(|mine| {
            mine.version < theirs.version || (mine.version == theirs.version && mine != theirs)
        });
        if is_older && theirs.is_genuine() {
            self.publish_record(theirs.version.saturating_add(1));
        }
    }

    fn publish_record(&mut self, version: u64) {
        let address_record =
            AddressRecord::new(self.keypair(), self.me, version, &self.places.published.borrow());
        tracing::debug!(target: LOG, addresses = ?*self.places.published.borrow(), "advertising addresses");

        self.places.mine.clone_from(&address_record);
        self.forward_records(address_record.as_slice(), None);
    }

    /// Sends address records over a new link, and the record of its `peer` over the other links.
    pub(super) fn send_address_book(&mut self, link: LinkId, peer: Identity) {
        self.forward_records(self.book.possibly_unshared(peer).as_slice(), Some(link));

        let others = self.book.records_to_share(|other| self.is_linked(other));
        let records: Vec<AddressRecord> =
            self.places.mine.clone().into_iter().chain(others).collect();
        for batch in records.chunks(AT_ONCE) {
            self.send_records(link, batch);
        }
    }

    /// Forwards address records on every link except `from`.
    pub(super) fn forward_records(&mut self, records: &[AddressRecord], from: Option<LinkId>) {
        if records.is_empty() {
            return;
        }

        let others: Vec<LinkId> =
            self.links.keys().copied().filter(|link| Some(*link) != from).collect();
        for link in others {
            self.send_records(link, records);
        }
    }

    fn send_records(&mut self, link: LinkId, records: &[AddressRecord]) {
        let Some(open) = self.links.get_mut(&link) else { return };
        if open.link.queue(|_, out| wire::places(records, out)).is_err() {
            self.on_link_failed(link);
        }
    }

    /// Warns if a non-local address responds with this member's peer id, which suggests a copied
    /// key.
    pub(super) fn warn_of_duplicate_key(&mut self, addr: &Multiaddr) {
        let listeners = self.swarm.listeners().filter(|listener| !is_relayed(listener));
        let own_addrs = listeners.chain(&self.places.advertised);
        let own_ips: BTreeSet<IpAddr> = own_addrs.filter_map(Multiaddr::ip_addr).collect();

        if addr
            .ip_addr()
            .is_some_and(|ip| !own_ips.contains(&ip) && self.places.duplicates.insert(ip))
        {
            tracing::warn!(
                target: LOG,
                %addr,
                "a remote address has this member's peer id; if that is another machine, it has a copy of \
                 the key file and needs one of its own"
            );
        }
    }
}

/// Returns a sort key that puts the most promising addresses first: those that peers have `seen`,
/// then public ones, then private ones. 172.16.0.0/12 is last, because Docker's bridges use it.
fn rank(addr: &Multiaddr, seen: &BTreeSet<Multiaddr>) -> u8 {
    match addr.ip_addr() {
        ip if seen.iter().any(|observed| observed.ip_addr() == ip) => 0,
        Some(IpAddr::V4(ip)) if ip.is_private() => 2 + u8::from(matches!(ip.octets(), [172, ..])),
        Some(IpAddr::V6(ip)) if ip.is_unique_local() => 2,
        Some(_) | None => 1,
    }
}

/// Returns whether the address is usable by peers: neither unspecified nor link-local.
fn is_reachable(addr: &Multiaddr) -> bool {
    match addr.ip_addr() {
        Some(IpAddr::V4(ip)) => !ip.is_unspecified() && !ip.is_link_local(),
        Some(IpAddr::V6(ip)) => !ip.is_unspecified() && !ip.is_unicast_link_local(),
        None => false,
    }
}
