//! Copies a leaving member's captured output to a peer, so that it survives a drain or a rolling
//! restart. The transfer shares the streams of [`member_logs`](crate::output::member_logs):
//!
//! ```text
//! sender     1 (u16)
//! receiver   null
//! sender     [child, lines] for each child, then null
//! receiver   null
//! ```
//!
//! After the selector, each message is JSON with a length prefix (u32).

use std::{cmp::Reverse, io, sync::Arc, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    membership::{MemberStatus, Stream},
};
use pogo_runtime::{Supervisor, internal};
use tokio::{io::AsyncWriteExt, sync::watch, time::timeout};

use crate::{
    LOG, Line, Output,
    member_stream::Service,
    routes::preflight::{receive, send},
    server::closed,
};

/// Maximum size of the copied output. It bounds how much of the receiver's own output is evicted.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// How long the receiver waits for each message.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the member is `leaving`, and then copies its output. Ends early if the server closes.
pub(crate) async fn on_leave(
    supervisor: Supervisor<()>,
    output: Output,
    mut leaving: watch::Receiver<bool>,
    mut closing: watch::Receiver<bool>,
) {
    let transfer = async {
        closed(&mut leaving).await;
        hand_over(&supervisor, &output).await;
    };
    tokio::select! {
        () = transfer => {}
        () = closed(&mut closing) => {}
    }
}

async fn hand_over(supervisor: &Supervisor<()>, output: &Output) {
    let buffers = output.most_recent(MAX_BYTES);
    if buffers.is_empty() {
        return;
    }
    let mut peers = supervisor.members().await.unwrap_or_default();
    peers.retain(|it| !it.is_me && it.status == MemberStatus::Active && it.http.is_some());
    // In a rolling restart, the newest member is upgraded and is the last to leave again.
    peers.sort_by_key(|it| Reverse(it.id.incarnation));
    for peer in peers {
        let peer = &peer.id.name;
        let Err(error) = copy_to(supervisor, peer, &buffers).await else { return };
        tracing::debug!(target: LOG, %peer, %error, "cannot hand over the output of children");
    }
}

async fn copy_to(
    supervisor: &Supervisor<()>,
    peer: &MemberName,
    buffers: &[(ChildId, Vec<Arc<Line>>)],
) -> io::Result<()> {
    let mut stream = internal::open_raw_stream(supervisor, peer).await?;
    Service::OutputHandover.write(&mut stream).await?;
    stream.flush().await?;
    receive::<()>(&mut stream).await?;
    for buffer in buffers {
        send(&mut stream, serde_json::to_vec(buffer)?).await?;
    }
    send_null(&mut stream).await?;
    receive(&mut stream).await
}

/// Receives a transfer whose [`Service`] has been read. Keeps what arrived if it is interrupted.
pub(crate) async fn accept(output: &Output, mut stream: Stream) -> io::Result<()> {
    send_null(&mut stream).await?;
    loop {
        let buffer: Option<(ChildId, _)> = timeout(RECEIVE_TIMEOUT, receive(&mut stream)).await??;
        let Some((child, lines)) = buffer else { break };
        output.adopt(&child, lines);
    }
    send_null(&mut stream).await?;
    stream.shutdown().await
}

async fn send_null(stream: &mut Stream) -> io::Result<()> {
    send(stream, b"null".to_vec()).await
}
