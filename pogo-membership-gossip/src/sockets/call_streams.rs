//! Streams for calls between members. They use the gossip port and key, but separate connections.

use std::{io, net::SocketAddr, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::membership::{Stream, Switchboard};
use pogo_net::{stream::SecureStream, wire::SecurityContext};

use super::{connections::dial_peer, network::Timeouts};
use crate::driver;

/// Opens outbound call streams and routes inbound ones.
#[derive(Debug)]
pub(super) struct CallTransport {
    pub(super) security: SecurityContext,
    pub(super) time_limit: Timeouts,
    pub(super) switchboard: Arc<Switchboard>,
}

impl driver::CallTransport<SocketAddr> for CallTransport {
    fn open(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Stream>> {
        let security = self.security.clone();
        let time_limit = self.time_limit;
        async move {
            let authenticated =
                dial_peer(to, &security, time_limit, false).await.map_err(io::Error::other)?;
            Ok(Box::new(SecureStream::new(authenticated)) as Stream)
        }
        .boxed()
    }

    fn switchboard(&self) -> &Switchboard {
        &self.switchboard
    }
}
