//! Security settings for backends that authenticate individual peers.

use std::{collections::BTreeMap, sync::Arc};

use pogo_core::id::MemberName;

use crate::{
    owned_records::Signer,
    peer::{Address, PeerId},
    swim::Swim,
};

/// Record signing and reserved names. By default, every peer in the cluster is trusted.
#[derive(Debug, Clone)]
pub struct Trust<A> {
    /// Signs the records that this peer publishes.
    pub signer: Option<Arc<dyn Signer>>,
    /// Member names that only the peer at the given address may use.
    pub names: BTreeMap<MemberName, A>,
}

impl<A> Default for Trust<A> {
    fn default() -> Self {
        Self { signer: None, names: BTreeMap::new() }
    }
}

impl<A: Address> Trust<A> {
    /// Returns whether a member on `peer` may use `name`.
    pub(super) fn may_use_name(&self, peer: PeerId, name: &MemberName, swim: &Swim<A>) -> bool {
        let Some(owner) = self.names.get(name) else { return true };
        if peer == swim.me().peer {
            return *owner == swim.me().addr;
        }
        swim.addr_of(peer) == Some(owner)
    }
}
