//! Authenticates a connected peer again if the pre-shared key that it used has been removed.
//!
//! The handshake is repeated on a separate stream, so a rotation interrupts no link or call. A peer
//! that fails it is disconnected.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use futures_util::StreamExt;
use libp2p::StreamProtocol;
use libp2p_stream::{Control, IncomingStreams};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::compat::FuturesAsyncReadCompatExt;

use super::{Node, TaskEvent};
use crate::{
    LOG,
    identity::Identity,
    wire::handshake::{HandshakeError, SecurityContext, run_handshake},
};

const PROTOCOL: StreamProtocol = StreamProtocol::new("/pogo/auth/1");
/// Time between checks for peers whose key was removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time allowed for a peer to authenticate again, including retries.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying after an I/O error. libp2p drops inbound streams that arrive in a burst.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of inbound handshakes in progress.
const MAX_INBOUND: usize = 256;

impl Node {
    /// Starts the periodic check, and answers the handshakes that peers repeat.
    pub(super) fn begin_key_checks(&mut self) {
        // Registering cannot fail, because the protocol is registered only here.
        if self.security.is_keyed()
            && let Ok(streams) = self.swarm.behaviour().calls.new_control().accept(PROTOCOL)
        {
            self.spawn(accept_loop(streams, Arc::clone(&self.security), self.me));
            self.schedule(CHECK_INTERVAL, TaskEvent::CheckKeys);
        }
    }

    pub(super) fn check_keys(&mut self) {
        self.schedule(CHECK_INTERVAL, TaskEvent::CheckKeys);

        let connected: BTreeSet<Identity> =
            self.connections.values().map(|remote| remote.peer).collect();
        for peer in self.security.peers_with_removed_key(&connected) {
            if !self.reauthenticating.insert(peer) {
                continue;
            }

            let control = self.swarm.behaviour().calls.new_control();
            let attempts = reauthenticate(control, Arc::clone(&self.security), self.me, peer);
            let arrivals = self.shared.arrivals.clone();
            self.spawn(async move {
                let has_key = timeout(TIMEOUT, attempts).await.unwrap_or(false);
                // Sending fails only after the network has shut down.
                drop(arrivals.send(TaskEvent::Reauthenticated { peer, has_key }));
            });
        }
    }

    pub(super) fn on_reauthenticated(&mut self, peer: Identity, has_key: bool) {
        self.reauthenticating.remove(&peer);

        // The peer's links and call streams end with its connections.
        if !has_key && self.swarm.disconnect_peer_id(peer.node()).is_ok() {
            tracing::warn!(target: LOG, %peer, "disconnected a peer whose key is no longer in the `psk` file");
        }
    }
}

/// Repeats the handshake until it has a result. Returns whether it succeeded.
async fn reauthenticate(
    mut control: Control,
    security: Arc<SecurityContext>,
    me: Identity,
    peer: Identity,
) -> bool {
    loop {
        let outcome = match control.open_stream(peer.node(), PROTOCOL).await {
            Ok(stream) => run_handshake(&mut stream.compat(), &security, me, peer, true).await,
            Err(error) => Err(io::Error::other(error).into()),
        };

        // An I/O error does not show whether the peer has a key.
        if !matches!(outcome, Err(HandshakeError::Broke(_))) {
            return outcome.is_ok();
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn accept_loop(mut streams: IncomingStreams, security: Arc<SecurityContext>, me: Identity) {
    let mut handshakes = JoinSet::new();
    while let Some((node, stream)) = streams.next().await {
        // Finished handshakes must not count towards the limit.
        while handshakes.try_join_next().is_some() {}

        if let Ok(peer) = Identity::of_node(node)
            && security.has_authenticated(peer)
            && handshakes.len() < MAX_INBOUND
        {
            let security = Arc::clone(&security);
            handshakes.spawn(async move {
                let mut stream = stream.compat();
                // The peer that opened the stream acts on a failure.
                drop(timeout(TIMEOUT, run_handshake(&mut stream, &security, me, peer, true)).await);
            });
        }
    }
}
