//! The HTTP/1 client of the command line, health probes, the OTLP exporter and the log proxy.
//!
//! The caller opens the stream, because each has its own rules for retries, TLS and errors.

use std::fmt;

pub use axum::body::Body;
use futures_util::future::BoxFuture;
use hyper::{Request, Response, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
};

/// One connection. Dropping it closes the connection, even during a request.
pub struct HttpClient {
    sender: http1::SendRequest<Body>,
    /// Performs the I/O. It starts after the first request is queued, so that an early error is that request's.
    unstarted: Option<BoxFuture<'static, ()>>,
    task: JoinSet<()>,
}

impl HttpClient {
    /// Creates a client on a connected stream.
    ///
    /// # Errors
    /// Returns hyper's error if the connection cannot be set up.
    pub async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> hyper::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The response or its body reports any connection error.
        let connection: BoxFuture<'static, ()> = Box::pin(async move { drop(connection.await) });
        Ok(Self { sender, unstarted: Some(connection), task: JoinSet::new() })
    }

    /// Sends a request. The response body can be read while the client exists.
    ///
    /// # Errors
    /// Returns an error if the connection breaks or the response is not HTTP.
    pub async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        if self.unstarted.is_none() {
            self.sender.ready().await?;
        }
        let response = self.sender.send_request(request);
        if let Some(connection) = self.unstarted.take() {
            self.task.spawn(connection);
        }
        response.await
    }

    /// Sends the last request. The connection stays open until the response body ends or is dropped.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub async fn send_last(mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        let response = self.send(request).await?;
        self.task.detach_all();
        Ok(response)
    }
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient").finish_non_exhaustive()
    }
}
