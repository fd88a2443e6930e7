//! Streams for calls between members. They use a separate protocol on existing connections.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{Arc, PoisonError, RwLock},
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture};
use libp2p::StreamProtocol;
use libp2p_stream::Control;
use pogo_core::membership::{Incoming, Stream, Switchboard};
use pogo_gossip::driver;
use tokio::task::JoinSet;
use tokio_util::compat::FuturesAsyncReadCompatExt;

use crate::identity::Identity;

const PROTOCOL: StreamProtocol = StreamProtocol::new("/pogo/calls/1");

/// Opens outbound call streams and routes inbound ones.
pub(super) struct CallTransport {
    control: Control,
    /// Authenticated peers.
    trusted: RwLock<BTreeSet<Identity>>,
    switchboard: Switchboard,
}

impl CallTransport {
    pub(super) fn new(control: Control) -> Self {
        Self { control, trusted: RwLock::default(), switchboard: Switchboard::default() }
    }

    /// Replaces the set of peers that may open call streams.
    pub(super) fn trust(&self, peers: impl Iterator<Item = Identity>) {
        *self.trusted.write().unwrap_or_else(PoisonError::into_inner) = peers.collect();
    }

    fn is_trusted(&self, peer: Identity) -> bool {
        self.trusted.read().unwrap_or_else(PoisonError::into_inner).contains(&peer)
    }

    /// Accepts inbound call streams and routes each to its member.
    pub(super) async fn accept_loop(self: Arc<Self>) {
        // This cannot fail, because the protocol is registered only here.
        let Ok(mut streams) = self.control.clone().accept(PROTOCOL) else { return };
        let mut connecting = JoinSet::new();
        while let Some((node, stream)) = streams.next().await {
            while connecting.try_join_next().is_some() {}
            if Identity::of_node(node).is_ok_and(|peer| self.is_trusted(peer)) {
                let ways = Arc::clone(&self);
                connecting.spawn(async move {
                    let pass = |it| Ok(Box::new(move || Ok(Box::new(it) as Stream)) as Incoming);
                    // If the requested member is not here, the caller has already been told.
                    drop(ways.switchboard.connect(stream.compat(), pass).await);
                });
            }
        }
    }
}

impl driver::CallTransport<Identity> for CallTransport {
    fn open(&self, to: Identity) -> BoxFuture<'static, io::Result<Stream>> {
        let mut control = self.control.clone();
        async move {
            let stream =
                control.open_stream(to.node(), PROTOCOL).await.map_err(io::Error::other)?;
            Ok(Box::new(stream.compat()) as Stream)
        }
        .boxed()
    }

    fn switchboard(&self) -> &Switchboard {
        &self.switchboard
    }
}

impl fmt::Debug for CallTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallTransport")
            .field("switchboard", &self.switchboard)
            .finish_non_exhaustive()
    }
}
