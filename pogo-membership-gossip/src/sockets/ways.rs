//! Streams for calls between members. They use the gossip port and key, but separate connections.

use std::{io, net::SocketAddr, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::membership::{Stream, Switchboard};
use pogo_net::stream::Sealed;

use super::{accept::dial_peer, network::Patience};
use crate::{driver, wire::Realm};

/// Opens outbound call streams and routes inbound ones.
#[derive(Debug)]
pub(super) struct CallTransport {
    pub(super) realm: Realm,
    pub(super) patience: Patience,
    pub(super) switchboard: Arc<Switchboard>,
}

impl driver::CallTransport<SocketAddr> for CallTransport {
    fn open(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Stream>> {
        let (realm, patience) = (self.realm.clone(), self.patience);
        async move {
            let proved = dial_peer(to, &realm, patience, false).await.map_err(io::Error::other)?;
            Ok(Box::new(Sealed::new(proved)) as Stream)
        }
        .boxed()
    }

    fn switchboard(&self) -> &Switchboard {
        &self.switchboard
    }
}
