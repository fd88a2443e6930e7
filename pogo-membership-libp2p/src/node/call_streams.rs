//! Streams for calls between members. They use a separate protocol on existing connections.

use std::{
    collections::BTreeSet,
    fmt, io,
    pin::Pin,
    sync::{Arc, PoisonError, RwLock},
    task::{Context, Poll},
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture};
use libp2p::StreamProtocol;
use libp2p_stream::Control;
use pogo_core::membership::{Incoming, Stream, Switchboard};
use pogo_gossip::driver;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Notify, futures::OwnedNotified},
    task::JoinSet,
};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};

use crate::identity::Identity;

const PROTOCOL: StreamProtocol = StreamProtocol::new("/pogo/calls/1");

/// Opens outbound call streams and routes inbound ones.
pub(super) struct CallTransport {
    control: Control,
    /// Authenticated peers.
    trusted: RwLock<BTreeSet<Identity>>,
    switchboard: Switchboard,
    /// Notified whenever a connection has closed.
    closures: Arc<Notify>,
}

impl CallTransport {
    pub(super) fn new(control: Control) -> Self {
        Self {
            control,
            trusted: RwLock::default(),
            switchboard: Switchboard::default(),
            closures: Arc::default(),
        }
    }

    /// Wakes the readers of all call streams, because libp2p does not reveal which ones have used the closed connection.
    pub(super) fn on_connection_closed(&self) {
        self.closures.notify_waiters();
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
                let transport = Arc::clone(&self);
                connecting.spawn(async move {
                    let into_incoming = |accepted| {
                        Ok(Box::new(move || Ok(Box::new(accepted) as Stream)) as Incoming)
                    };
                    let stream = CallStream::new(stream, Arc::clone(&transport.closures));

                    // If the requested member is not here, the caller has already been told.
                    drop(transport.switchboard.connect(stream, into_incoming).await);
                });
            }
        }
    }
}

impl driver::CallTransport<Identity> for CallTransport {
    fn open(&self, to: Identity) -> BoxFuture<'static, io::Result<Stream>> {
        let mut control = self.control.clone();
        let closures = Arc::clone(&self.closures);

        async move {
            let stream =
                control.open_stream(to.node(), PROTOCOL).await.map_err(io::Error::other)?;
            Ok(Box::new(CallStream::new(stream, closures)) as Stream)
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

/// A stream whose reader notices that this member has closed the connection, as it does if the link falls silent.
///
/// Yamux ends the streams of such a connection, but does not wake their readers.
struct CallStream {
    stream: Compat<libp2p::Stream>,
    closures: Arc<Notify>,
    next_closure: Pin<Box<OwnedNotified>>,
}

impl CallStream {
    fn new(stream: libp2p::Stream, closures: Arc<Notify>) -> Self {
        let next_closure = Box::pin(Arc::clone(&closures).notified_owned());
        Self { stream: stream.compat(), closures, next_closure }
    }
}

impl AsyncRead for CallStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;

        // A notification fires only once, so the waker must be registered with a new one.
        while this.next_closure.as_mut().poll(cx).is_ready() {
            this.next_closure.set(Arc::clone(&this.closures).notified_owned());
        }

        Pin::new(&mut this.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for CallStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
