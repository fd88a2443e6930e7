//! Advertises this member's addresses and forwards the address records of other peers.

use std::{collections::BTreeSet, net::IpAddr};

use libp2p::Multiaddr;
use pogo_core::{runtime::SystemClock, time::Clock};
use pogo_gossip::engine::LinkId;
use tokio::sync::watch;

use super::Node;
use crate::{
    LOG,
    address::is_relayed,
    config::is_loopback,
    wire::{self, address_record::AddressRecord},
};

/// Number of address records per frame.
const AT_ONCE: usize = 32;

/// Maximum number of externally observed addresses to advertise.
const SEEN: usize = 8;

/// This member's own addresses.
#[derive(Debug)]
pub(super) struct LocalAddresses {
    /// Configured addresses, which override the detected ones.
    pub(super) advertised: Vec<Multiaddr>,
    /// Addresses observed by peers, such as the public side of a NAT.
    seen: BTreeSet<Multiaddr>,
    mine: Option<AddressRecord>,
    pub(super) published: watch::Sender<Vec<Multiaddr>>,
    /// Whether this member is a relay, whose addresses must be included in reservations.
    pub(super) serves: bool,
}

impl LocalAddresses {
    pub(super) fn new(advertised: Vec<Multiaddr>, serves: bool) -> Self {
        let published = watch::Sender::default();
        Self { advertised, seen: BTreeSet::new(), mine: None, published, serves }
    }
}

impl Node {
    /// Adds an address at which a peer observed this member.
    pub(super) fn on_seen(&mut self, addr: Multiaddr) {
        if self.places.seen.len() < SEEN && self.places.seen.insert(addr) {
            self.advertise_addresses();
        }
    }

    /// Returns the addresses to advertise.
    fn addresses(&self) -> Vec<Multiaddr> {
        let (relayed, own): (Vec<&Multiaddr>, Vec<&Multiaddr>) =
            self.swarm.listeners().partition(|addr| is_relayed(addr));
        let direct: BTreeSet<Multiaddr> = if self.places.advertised.is_empty() {
            let all = own.into_iter().chain(&self.places.seen);
            let all: Vec<&Multiaddr> = all.filter(|addr| is_reachable(addr)).collect();
            let is_local = all.iter().all(|addr| is_loopback(addr));
            all.into_iter().filter(|addr| is_local || !is_loopback(addr)).cloned().collect()
        } else {
            self.places.advertised.iter().cloned().collect()
        };
        direct.into_iter().chain(relayed.into_iter().cloned()).collect()
    }

    /// Publishes a new address record if this member's addresses have changed.
    pub(super) fn advertise_addresses(&mut self) {
        let addresses = self.addresses();
        if *self.places.published.borrow() == addresses {
            return;
        }
        if self.places.serves {
            for addr in addresses.iter().filter(|addr| !is_relayed(addr)) {
                self.swarm.add_external_address(addr.clone());
            }
        }
        let now = SystemClock::start_now().now().wall.as_millis();
        let last = self.places.mine.as_ref().map_or(0, |it| it.version);
        self.places.published.send_replace(addresses);
        self.publish_record(now.max(last + 1));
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

    /// Sends all known address records over a new link.
    pub(super) fn send_address_book(&mut self, link: LinkId) {
        let all: Vec<AddressRecord> =
            self.places.mine.iter().chain(self.book.places()).cloned().collect();
        for places in all.chunks(AT_ONCE) {
            self.send_records(link, places);
        }
    }

    /// Forwards address records on every link except `from`.
    pub(super) fn forward_records(&mut self, places: &[AddressRecord], from: Option<LinkId>) {
        if places.is_empty() {
            return;
        }
        let others: Vec<LinkId> =
            self.links.keys().copied().filter(|link| Some(*link) != from).collect();
        for link in others {
            self.send_records(link, places);
        }
    }

    fn send_records(&mut self, link: LinkId, places: &[AddressRecord]) {
        let Some(open) = self.links.get_mut(&link) else { return };
        if open.link.queue(|_, out| wire::places(places, out)).is_err() {
            self.on_link_failed(link);
        }
    }

    /// Warns if a non-local address responds with this member's peer id, which suggests a copied
    /// key.
    pub(super) fn warn_of_duplicate_key(&self, addr: &Multiaddr) {
        let here: BTreeSet<IpAddr> =
            self.swarm.listeners().filter_map(Multiaddr::ip_addr).collect();
        if addr.ip_addr().is_some_and(|ip| !here.contains(&ip)) {
            tracing::warn!(
                target: LOG,
                %addr,
                "a remote address has this member's peer id; if that is another machine, it has a copy of \
                 the key file and needs one of its own"
            );
        }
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
