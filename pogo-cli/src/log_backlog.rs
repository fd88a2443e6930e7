//! Backpressure from the agent's log to the programs whose output it records.
//!
//! A program can write faster than any log. If the log's queue fills, output capture pauses, and the
//! program blocks on its pipe. If the queue does not drain in time, capture resumes and the log
//! drops lines, so that a stalled log cannot stall programs.

use std::{sync::LazyLock, time::Duration};

use tokio::{sync::watch, time::timeout};

/// Capture pauses if more bytes than this are queued.
const HIGH_WATER_BYTES: usize = 128 * 1024;
/// Capture resumes once no more bytes than this are queued.
const LOW_WATER_BYTES: usize = 16 * 1024;
/// Maximum duration of one pause.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The backlog of the process-wide logger.
pub(crate) static STDERR_BACKLOG: LazyLock<Backlog> = LazyLock::new(Backlog::default);

/// Tracks the bytes in a log's queue. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backlog(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    bytes: usize,
    flow: Flow,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Flow {
    #[default]
    Open,
    Paused,
    /// A pause has timed out. Capture does not pause again until the queue has drained.
    Stalled,
}

impl Backlog {
    /// Adds `bytes` to the backlog. Returns false instead if the total would exceed `capacity`.
    pub(crate) fn reserve(&self, bytes: usize, capacity: usize) -> bool {
        let mut fits = false;
        self.update(|state| {
            fits = state.bytes + bytes <= capacity;
            if fits {
                state.bytes += bytes;
            }
            if state.flow == Flow::Open && state.bytes > HIGH_WATER_BYTES {
                state.flow = Flow::Paused;
            }
        });
        fits
    }

    /// Removes reserved bytes from the backlog.
    pub(crate) fn release(&self, bytes: usize) {
        self.update(|state| {
            state.bytes -= bytes;
            if state.bytes <= LOW_WATER_BYTES {
                state.flow = Flow::Open;
            }
        });
    }

    /// Waits until the log can accept a line of output, or has stalled.
    pub(crate) async fn ready(&self) {
        let mut changes = self.0.subscribe();
        while changes.borrow_and_update().flow == Flow::Paused {
            if timeout(STALL_TIMEOUT, changes.changed()).await.is_err() {
                self.update(|state| {
                    if state.flow == Flow::Paused {
                        state.flow = Flow::Stalled;
                    }
                });
            }
        }
    }

    /// Applies `change`, and wakes the waiting tasks only if the flow has changed.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            let before = state.flow;
            change(state);
            state.flow != before
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn capture_pauses_until_the_log_drains_or_stalls() {
        let backlog = Backlog::default();
        let is_ready = || backlog.ready().now_or_never().is_some();
        assert!(backlog.reserve(HIGH_WATER_BYTES, usize::MAX) && is_ready());
        assert!(backlog.reserve(1, usize::MAX) && !is_ready());

        backlog.ready().await;
        backlog.release(2);
        assert!(backlog.reserve(2, usize::MAX) && is_ready(), "a slow log pauses capture once");

        backlog.release(HIGH_WATER_BYTES);
        assert!(backlog.reserve(HIGH_WATER_BYTES, usize::MAX));
        let mut waiting = Box::pin(backlog.ready());
        assert!((&mut waiting).now_or_never().is_none(), "a recovered log is lossless again");
        backlog.release(HIGH_WATER_BYTES);
        assert!(waiting.now_or_never().is_some());
    }
}
