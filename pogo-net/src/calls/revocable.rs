//! Ends the streams of a key that is no longer valid.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use pogo_core::membership::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long the store allows a stream to be used.
#[derive(Debug)]
pub(super) enum Grant {
    /// The stream does not depend on a key from the store.
    Permanent,
    /// The stream fails once the token is cancelled.
    Until(CancellationToken),
}

impl Grant {
    pub(super) fn apply(self, stream: Stream) -> Stream {
        let Self::Until(token) = self else { return stream };
        let watch = || Revocation(Box::pin(token.clone().cancelled_owned()));

        Box::new(Revocable { stream, reader: watch(), writer: watch() })
    }
}

/// Each direction watches the token separately, because different tasks may wait for them.
struct Revocable {
    stream: Stream,
    reader: Revocation,
    writer: Revocation,
}

struct Revocation(Pin<Box<WaitForCancellationFutureOwned>>);

impl Revocation {
    /// Fails if the key has been revoked. Otherwise, a later revocation wakes the task.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.0.as_mut().poll(cx).is_pending() {
            return Ok(());
        }

        let reason = "the store no longer lists the other member";
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason))
    }
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.reader.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writer.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.check(cx)?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
