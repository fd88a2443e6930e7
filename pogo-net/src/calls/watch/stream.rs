//! Both ends of a watch stream. It carries only the watcher's keepalives.
//!
//! The transport [detects silence](crate::silence). The watcher then replaces the stream, and suspects nothing.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use pogo_core::membership::{Backoff, Duplex};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::view::Target;
use crate::calls::{CONNECT_TIMEOUT, LOG};

/// Keepalives stop firewalls and proxies from discarding the connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The watched member closes a stream that has been silent for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The bounds of the delay between two dials.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The number of retries before a failure is logged. A member that has just left needs no message.
const SILENT_RETRIES: u32 = 5;

/// Keeps an inbound stream open while its watcher is alive.
pub(in crate::calls) async fn serve(mut stream: impl Duplex) {
    while let Ok(Ok(_keepalive)) = timeout(IDLE_TIMEOUT, stream.read_u8()).await {}
}

/// Keeps a stream to `target` open. Returns when one has closed, and the next dial has found the member gone.
pub(super) async fn until_suspected<S: Duplex, F: Future<Output = io::Result<S>>>(
    mut dial: impl FnMut() -> F,
    target: &Target,
) {
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
    let mut has_closed = false;

    loop {
        let dialled_at = Instant::now();
        let opened = timeout(CONNECT_TIMEOUT, dial()).await;

        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => {
                tracing::debug!(target: LOG, member = %target.id, "watching the member at {}", target.address.escape_debug());
                backoff.reset();

                let Err(error) = keep_alive(stream).await;
                has_closed = suggests_exit(&error);
                sleep_until(dialled_at + SHORTEST_PAUSE).await;
            }
            Err(error) if has_closed && suggests_exit(&error) => return,
            Err(error) => {
                if backoff.tries() == SILENT_RETRIES {
                    log_unreachable(target, &error);
                }

                has_closed = false;
                // A member has only two watchers, so they need no jitter.
                sleep(backoff.next_delay(0)).await;
            }
        }
    }
}

async fn keep_alive(mut stream: impl Duplex) -> io::Result<!> {
    loop {
        if let Ok(received) = timeout(KEEPALIVE_INTERVAL, stream.read_u8()).await {
            received?;
        }

        stream.write_u8(0).await?;
        stream.flush().await?;
    }
}

/// Returns whether the connection was refused or closed, or has reached another process. A timeout suggests nothing, and
/// neither does a rejected key or caller.
fn suggests_exit(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
            | ErrorKind::NotFound
    )
}

/// This is not a warning, because a cluster that makes no calls need not open its ports.
fn log_unreachable(Target { id, address }: &Target, error: &io::Error) {
    tracing::info!(
        target: LOG, member = %id, ?address, %error,
        "cannot watch a member, so its failover waits for its lease; if it is running, check that its call port is reachable"
    );
}
