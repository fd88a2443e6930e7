//! Both ends of a watch stream. It carries only the watcher's pings, and their echoes.
//!
//! The transport [detects silence](crate::silence). The watcher then replaces the stream, and suspects nothing.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use pogo_core::membership::{Backoff, Duplex, Symptom};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use super::{
    suspicion::{Entry, SuspectList},
    view::Target,
};
use crate::calls::{CONNECT_TIMEOUT, LOG};

/// A watcher of 0.8.0 sends 0 instead. It answers every byte, so it must get no echo.
const PING: u8 = 1;
/// Pings also stop firewalls and proxies from discarding the connection.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The status lists a member as silent once its echo is this late.
const ECHO_TIMEOUT: Duration = Duration::from_secs(2);
/// The watched member closes a stream that has been silent for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The bounds of the delay between two dials.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The number of retries before a failure is logged. A member that has just left needs no message.
const SILENT_RETRIES: u32 = 5;

/// Keeps an inbound stream open while its watcher is alive.
pub(in crate::calls) async fn serve(mut stream: impl Duplex) {
    while let Ok(Ok(())) = timeout(IDLE_TIMEOUT, answer(&mut stream)).await {}
}

async fn answer(stream: &mut impl Duplex) -> io::Result<()> {
    if stream.read_u8().await? == PING {
        send_ping(stream).await?;
    }
    Ok(())
}

async fn send_ping(stream: &mut impl Duplex) -> io::Result<()> {
    stream.write_u8(PING).await?;
    stream.flush().await
}

/// Keeps a stream to `target` open. Returns when one has closed, and the next dial has found the member gone.
pub(super) async fn until_suspected<S: Duplex, F: Future<Output = io::Result<S>>>(
    mut dial: impl FnMut() -> F,
    target: &Target,
    list: &SuspectList,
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

                let Err(error) = ping(stream, Entry { list, suspect: &target.id }).await;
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

/// Pings the member until the stream fails, and lists it while its echo is late.
async fn ping(mut stream: impl Duplex, entry: Entry<'_>) -> io::Result<!> {
    // A member of 0.8.0 never sends an echo.
    let mut has_echoed = false;

    loop {
        let next_ping = Instant::now() + PING_INTERVAL;
        send_ping(&mut stream).await?;

        let Ok(echo) = timeout(ECHO_TIMEOUT, stream.read_u8()).await else {
            entry.set(has_echoed.then_some(Symptom::Silent));
            continue;
        };
        echo?;
        has_echoed = true;
        entry.set(None);

        // Reading reveals a closed stream at once, and consumes the echoes that follow a freeze.
        while let Ok(echo) = timeout_at(next_ping, stream.read_u8()).await {
            echo?;
        }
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
