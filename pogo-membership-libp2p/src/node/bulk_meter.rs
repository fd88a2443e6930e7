//! Detects bulk data that arrives on a connection.
//!
//! TCP connections are metered below encryption and multiplexing. That covers calls and relayed
//! traffic too, and does not wait for a 64 KiB Noise frame, which can take seconds on a lossy link.

use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use libp2p::{
    PeerId,
    core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo},
    futures::{AsyncRead, AsyncWrite, FutureExt, TryFutureExt, future::BoxFuture},
    noise,
};
use tokio::{sync::mpsc::UnboundedSender, time::Instant};

use super::TaskEvent;
use crate::identity::Identity;

/// This many bytes within `WINDOW` count as bulk data. Probes and heartbeats alone stay below it.
const BULK_BYTES: usize = 2048;
const WINDOW: Duration = Duration::from_secs(1);
/// Minimum interval between reports for one connection.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The sender on a metered connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source {
    pub(super) peer: Identity,
    /// When the peer authenticated on this connection.
    pub(super) since: Instant,
}

/// A byte stream that reports [`TaskEvent::BulkData`] once its source is set.
#[derive(Debug)]
pub(super) struct Metered<S> {
    stream: S,
    source: Arc<OnceLock<Source>>,
    events: UnboundedSender<TaskEvent>,
    window_start: Instant,
    bytes: usize,
}

impl<S> Metered<S> {
    pub(super) fn new(
        stream: S,
        source: Option<Source>,
        events: UnboundedSender<TaskEvent>,
    ) -> Self {
        let source = Arc::new(source.map_or_default(OnceLock::from));
        Self { stream, source, events, window_start: Instant::now(), bytes: 0 }
    }

    fn count(&mut self, bytes: usize) {
        let Some(source) = self.source.get().filter(|_| bytes > 0) else { return };
        self.bytes += bytes;

        let elapsed = self.window_start.elapsed();
        let is_due = self.bytes >= BULK_BYTES && elapsed >= REPORT_INTERVAL;
        if is_due {
            // Sending fails only after the network has shut down.
            drop(self.events.send(TaskEvent::BulkData(*source)));
        }

        if is_due || elapsed >= WINDOW {
            self.window_start = Instant::now();
            self.bytes = 0;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.count(bytes);
        Poll::Ready(Ok(bytes))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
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

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

/// libp2p's Noise upgrade over a metered socket.
#[derive(Clone)]
pub(super) struct MeteredNoise {
    pub(super) noise: noise::Config,
    pub(super) events: UnboundedSender<TaskEvent>,
}

type Secured<S> = (PeerId, noise::Output<Metered<S>>);
type Handshake<S> = BoxFuture<'static, Result<Secured<S>, noise::Error>>;

impl MeteredNoise {
    fn upgrade<S: Send + 'static>(
        self,
        socket: S,
        handshake: impl FnOnce(noise::Config, Metered<S>) -> Handshake<S>,
    ) -> Handshake<S> {
        // The peer is unknown until the Noise handshake has finished.
        let socket = Metered::new(socket, None, self.events);
        let source = Arc::clone(&socket.source);
        let set_source = move |(node, _): &Secured<S>| {
            if let Ok(peer) = Identity::of_node(*node) {
                source.get_or_init(|| Source { peer, since: Instant::now() });
            }
        };

        handshake(self.noise, socket).inspect_ok(set_source).boxed()
    }
}

impl UpgradeInfo for MeteredNoise {
    type Info = <noise::Config as UpgradeInfo>::Info;
    type InfoIter = <noise::Config as UpgradeInfo>::InfoIter;

    fn protocol_info(&self) -> Self::InfoIter {
        self.noise.protocol_info()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> InboundConnectionUpgrade<S>
    for MeteredNoise
{
    type Output = Secured<S>;
    type Error = noise::Error;
    type Future = Handshake<S>;

    fn upgrade_inbound(self, socket: S, info: Self::Info) -> Self::Future {
        self.upgrade(socket, |noise, socket| noise.upgrade_inbound(socket, info))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> OutboundConnectionUpgrade<S>
    for MeteredNoise
{
    type Output = Secured<S>;
    type Error = noise::Error;
    type Future = Handshake<S>;

    fn upgrade_outbound(self, socket: S, info: Self::Info) -> Self::Future {
        self.upgrade(socket, |noise, socket| noise.upgrade_outbound(socket, info))
    }
}
