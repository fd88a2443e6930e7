//! Opens and accepts byte streams between members, for `pogo-http`.

use std::io;

use pogo_core::{id::MemberName, membership::Stream};
use tokio::{
    io::AsyncWriteExt,
    sync::{mpsc, watch},
};

use crate::{calls::raw_streams::PREAMBLE, handle::supervisor::Supervisor};

/// Opens a byte stream to another member. If that member accepts no raw streams, it closes the
/// stream without sending anything.
///
/// # Errors
/// Fails if the member is unknown or unreachable, or if the backend has no call transport.
///
/// # Cancel safety
/// Dropping the future closes the stream.
pub async fn open_raw_stream<B>(member: &Supervisor<B>, to: &MemberName) -> io::Result<Stream> {
    let pending = member.inner.router.directory.connect(to).await.map_err(io::Error::other)?;
    let pending = pending.ok_or_else(|| io::Error::other("the member has left"))?;
    let mut stream = pending.await.map_err(io::Error::other)?;
    stream.write_all(&PREAMBLE).await?;
    stream.flush().await?;
    Ok(stream)
}

/// Returns a flag that becomes true once the local children have stopped and the member is about
/// to leave. The member can still open raw streams until the receiver is dropped, for at most 2 s.
pub fn leave_signal<B>(member: &Supervisor<B>) -> watch::Receiver<bool> {
    member.inner.router.local_runs.leave_signal.subscribe()
}

/// Returns the raw streams that other members open.
pub fn accept_raw_streams<B>(member: &Supervisor<B>) -> mpsc::Receiver<Stream> {
    member.inner.router.local_runs.raw_streams.add()
}
