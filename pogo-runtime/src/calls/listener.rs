//! Accepts the connections over which other members call local children.

use std::{sync::Arc, time::Duration};

use pogo_core::membership::Incoming;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
    time::timeout,
};

use super::{inbound::serve, local_runs::LocalRuns};
use crate::primitives::fifo_watch;

/// Maximum number of connections served at once. Each calling member uses one; further ones wait.
const MAX_CONNECTIONS: usize = 4096;
/// How long a leaving member waits for callers to close their connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves incoming calls. Dropping it aborts all connections.
#[derive(Debug)]
pub(crate) struct Listener {
    task: AbortHandle,
    /// Each open connection holds one receiver.
    is_leaving: fifo_watch::Sender<bool>,
    /// The same signal for users of raw streams. It outlives a session.
    leave_signal: watch::Sender<bool>,
}

impl Listener {
    /// Starts serving on the children's runtime, so that calls cannot delay membership traffic.
    pub(crate) fn open(
        local_runs: Arc<LocalRuns>,
        streams: mpsc::Receiver<Incoming>,
        runtime: &Handle,
    ) -> Self {
        let is_leaving = fifo_watch::Sender::new(false);
        let leave_signal = local_runs.leave_signal.clone();
        let task = runtime.spawn(accept(local_runs, streams, is_leaving.clone())).abort_handle();
        Self { task, is_leaving, leave_signal }
    }

    /// Shuts down gracefully: asks callers to stop sending, and answers requests until they have disconnected or
    /// [`CLOSE_TIMEOUT`] has passed.
    pub(crate) async fn close(self) {
        self.is_leaving.send(true);
        self.leave_signal.send_replace(true);
        let closed = async {
            self.is_leaving.closed().await;
            self.leave_signal.closed().await;
        };
        let _closed = timeout(CLOSE_TIMEOUT, closed).await;
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    local_runs: Arc<LocalRuns>,
    mut streams: mpsc::Receiver<Incoming>,
    is_leaving: fifo_watch::Sender<bool>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = connections.join_next() => {}
            incoming = streams.recv(), if connections.len() < MAX_CONNECTIONS => {
                let Some(incoming) = incoming else { break };
                // Subscribe before checking, so that `close` waits for every connection that is served.
                let is_leaving = is_leaving.subscribe();
                if !*is_leaving.borrow() && let Ok(stream) = incoming() {
                    connections.spawn(serve(Arc::clone(&local_runs), stream, is_leaving));
                }
            }
        }
    }
    // The backend delivers no new connections, but existing ones are still served.
    while connections.join_next().await.is_some() {}
}
