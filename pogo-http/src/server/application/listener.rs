//! A listener whose connections can be awaited and aborted.
//!
//! axum runs each connection in a task that outlives its server. It also forgets a connection that is upgraded to a `WebSocket`.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use axum::serve::Listener;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Fuse, FusedFuture},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::watch,
};

use super::stage::{Stage, reached};

pub(super) struct AbortableListener {
    listener: TcpListener,
    stage: watch::Receiver<Stage>,
    /// The listener and each of its connections have a receiver. No value is ever sent.
    open: watch::Receiver<()>,
}

impl AbortableListener {
    /// Also returns a future that resolves once the listener and all its connections have been dropped.
    pub(super) fn new(
        listener: TcpListener,
        stage: watch::Receiver<Stage>,
    ) -> (Self, impl Future<Output = ()>) {
        let (sender, open) = watch::channel(());
        (Self { listener, stage, open }, async move { sender.closed().await })
    }
}

impl Listener for AbortableListener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let (stream, peer) = Listener::accept(&mut self.listener).await;
        let connection = Connection {
            stream,
            reads: Abort::new(self.stage.clone()),
            writes: Abort::new(self.stage.clone()),
            _open: self.open.clone(),
        };
        (connection, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A TCP stream whose reads and writes fail once the stage is `Aborted`.
pub(super) struct Connection {
    stream: TcpStream,
    /// Different tasks may read and write, and an abort must wake both.
    reads: Abort,
    writes: Abort,
    _open: watch::Receiver<()>,
}

/// Aborts one direction of a connection.
struct Abort(Fuse<BoxFuture<'static, ()>>);

impl Abort {
    fn new(stage: watch::Receiver<Stage>) -> Self {
        Self(reached(stage, Stage::Aborted).boxed().fuse())
    }

    /// Fails if the connection is aborted. A later abort wakes the task of `cx`.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.0.is_terminated() || self.0.poll_unpin(cx).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.reads.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writes.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writes.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writes.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
