//! In-memory streams between members. A partition breaks them.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use pogo_core::{id::MemberName, membership::Stream};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

use super::backend::SharedHub;

/// The buffer size for each direction, in bytes.
const BUFFER_BYTES: usize = 64 * 1024;

/// One end of a stream between two members.
struct End {
    stream: DuplexStream,
    shared_hub: Arc<SharedHub>,
    members: [MemberName; 2],
}

/// Creates both ends of a stream. Returns `None` if a partition separates the members.
pub(super) fn pair(
    shared_hub: &Arc<SharedHub>,
    members: &[MemberName; 2],
) -> Option<(Stream, Stream)> {
    if !shared_hub.is_connected(members) {
        return None;
    }
    let (ours, theirs) = duplex(BUFFER_BYTES);
    let end = |stream| {
        let shared_hub = Arc::clone(shared_hub);
        let members = members.clone();
        Box::new(End { stream, shared_hub, members }) as Stream
    };
    Some((end(ours), end(theirs)))
}

impl End {
    fn check(&self) -> io::Result<()> {
        let is_connected = self.shared_hub.is_connected(&self.members);
        if is_connected { Ok(()) } else { Err(io::ErrorKind::ConnectionReset.into()) }
    }
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for End {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
