//! Cancels a running request.
//!
//! A pooler discards a cancellation if its sender closes the socket first, as `tokio-postgres` does. These streams
//! therefore wait for the server to close it.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{
    TryFutureExt,
    future::{MapOk, join_all},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
};
use tokio_postgres::{
    CancelToken,
    tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::address::Address;

/// Sends the cancellation to every IP address of the host. Other servers ignore it.
pub(crate) async fn cancel(
    token: &CancelToken,
    address: &Address,
    tls: &MakeRustlsConnect,
) -> io::Result<()> {
    let host = address.host.as_str();
    #[cfg(unix)]
    if address.is_unix_socket() {
        let path = format!("{host}/.s.PGSQL.{}", address.port);
        return send(token, tokio::net::UnixStream::connect(path).await?, host, tls.clone()).await;
    }

    let mut attempts = Vec::new();
    for ip in lookup_host((host, address.port)).await? {
        attempts.push(async move {
            send(token, TcpStream::connect(ip).await?, &address.name, tls.clone()).await
        });
    }
    join_all(attempts).await.into_iter().collect()
}

async fn send<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    token: &CancelToken,
    stream: S,
    host: &str,
    mut tls: MakeRustlsConnect,
) -> io::Result<()> {
    let Ok(tls) = MakeTlsConnect::<Lingering<S>>::make_tls_connect(&mut tls, host);
    Box::pin(token.cancel_query_raw(Lingering(stream), LingeringTls(tls)))
        .await
        .map_err(io::Error::other)
}

/// A stream whose shutdown only waits for that of its peer.
struct Lingering<S>(S);

/// Makes the encrypted stream linger too, because its shutdown would notify the peer.
struct LingeringTls<T>(T);

impl<S, T: TlsConnect<S>> TlsConnect<S> for LingeringTls<T> {
    type Stream = Lingering<T::Stream>;
    type Error = T::Error;
    type Future = MapOk<T::Future, fn(T::Stream) -> Self::Stream>;

    fn connect(self, stream: S) -> Self::Future {
        self.0.connect(stream).map_ok(Lingering)
    }
}

impl<S: TlsStream + Unpin> TlsStream for Lingering<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.0.channel_binding()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    /// A cancellation has no response, so the next read returns the end of the stream.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_read(cx, &mut ReadBuf::new(&mut [0]))
    }
}
