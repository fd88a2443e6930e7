//! Shutdown requests: SIGTERM, Ctrl-C, or the parent process closing stdin.
//!
//! A dedicated task listens for them, so they work during startup and draining too.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use tokio::sync::{oneshot, watch};

use crate::interrupts::Interrupts;

/// Signals within this window count as one. Service managers and shells often signal both the
/// process and its group.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// A cloneable handle for awaiting shutdown requests.
#[derive(Debug, Clone)]
pub(super) struct ShutdownSignal {
    /// The number of requests so far, ignoring repeats within [`DEBOUNCE`] of the first.
    received: watch::Receiver<u8>,
}

impl ShutdownSignal {
    /// Starts listening for shutdown requests.
    pub(super) fn listen(until_stdin_closes: bool) -> io::Result<Self> {
        let mut interrupts = Interrupts::listen()?;
        let (count, received) = watch::channel(0);
        tokio::spawn(async move {
            let mut stdin = until_stdin_closes.then(stdin_closes);
            next(&mut interrupts, &mut stdin).await;
            count.send_replace(1);
            let first = Instant::now();
            while first.elapsed() < DEBOUNCE {
                next(&mut interrupts, &mut stdin).await;
            }
            count.send_replace(2);
        });
        Ok(Self { received })
    }

    /// Waits for the first request, which asks for a graceful shutdown.
    pub(super) async fn first(&self) {
        self.reach(1).await;
    }

    /// Waits for the second request, which forces an immediate exit.
    pub(super) async fn second(&self) {
        self.reach(2).await;
    }

    async fn reach(&self, count: u8) {
        // The sender is dropped early only if the runtime shuts down.
        drop(self.received.clone().wait_for(|received| *received >= count).await);
    }
}

/// Waits for the next signal, or for stdin to close.
async fn next(interrupts: &mut Interrupts, stdin: &mut Option<oneshot::Receiver<()>>) {
    let Some(closes) = stdin else { return interrupts.next().await };
    tokio::select! {
        () = interrupts.next() => {}
        _ = closes => *stdin = None,
    }
}

/// Returns a receiver that completes when stdin closes. Uses a dedicated thread, because a blocking
/// read cannot be cancelled.
fn stdin_closes() -> oneshot::Receiver<()> {
    let (open, closed) = oneshot::channel::<()>();
    thread::spawn(move || {
        // Treat a read error like EOF. Dropping the sender wakes the receiver.
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        drop(open);
    });
    closed
}
