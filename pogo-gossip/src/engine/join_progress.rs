//! Extends the deadlines of a join while the cluster's state is arriving, and logs the progress
//! (R12).

use std::time::Duration;

use pogo_core::time::Timestamp;

use super::{Engine, Form, LinkId, bootstrap::Bootstrap, timers::Timer};
use crate::{message::Message, peer::Address, shared_records::SyncMessage};

/// A separate target, so that applications can show this progress without other gossip logs.
pub(super) const LOG: &str = "pogo::gossip::join";
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// How long the seeds may be silent before the wait is logged.
const SILENT_SEEDS: Duration = Duration::from_secs(1);

/// Detection windows that acquiring a name can take: one to probe its holder, and two for
/// acknowledgements.
const NAMING_WINDOWS: u32 = 3;

/// Progress of the first join.
#[derive(Debug)]
pub(super) struct JoinProgress {
    began: Timestamp,
    /// How long the join may go without progress.
    timeout: Duration,
    pub(super) has_received_data: bool,
    next_log: Timestamp,
    has_logged_wait: bool,
}

impl JoinProgress {
    pub(super) fn new(now: Timestamp, timeout: Duration) -> Self {
        Self {
            began: now,
            timeout,
            has_received_data: false,
            next_log: now + LOG_INTERVAL,
            has_logged_wait: false,
        }
    }
}

impl<A: Address> Engine<A> {
    /// Returns whether the first join has received data within its timeout, or is in its final,
    /// time-limited steps.
    pub fn is_join_progressing(&self) -> bool {
        match self.bootstrap {
            Bootstrap::Idle => false,
            Bootstrap::Discovering { until, .. } | Bootstrap::Reading { until, .. } => {
                self.join_progress.has_received_data && self.now.mono < until
            }
            Bootstrap::Done { gathering_until } => {
                self.now.mono <= gathering_until + self.config.timing.detection * NAMING_WINDOWS
            }
        }
    }

    /// Extends the join if `message` is data on a link that the join is waiting for. Probes and
    /// keepalives do not count.
    pub(super) fn note_join_progress(&mut self, link: LinkId, message: &Message<A>) {
        let is_awaited = match self.bootstrap {
            Bootstrap::Idle => false,
            Bootstrap::Discovering { .. } => true,
            Bootstrap::Reading { link: source, .. } => link == source,
            Bootstrap::Done { gathering_until } => {
                self.now.mono < gathering_until
                    && self.links.peer(link).is_some_and(|peer| {
                        !self.links.is_synced_with(peer) || !self.links.has_copied(peer)
                    })
                    && !self.sessions.joining().is_empty()
            }
        };
        if is_awaited && is_transfer(message) {
            self.extend_join();
        }
    }

    /// Logs once that the join is waiting for a seed, and how to end the wait.
    pub(super) fn log_wait_for_seeds(&mut self) {
        if self.now.mono.since(self.join_progress.began) < SILENT_SEEDS
            || self.alive().next().is_some()
            || std::mem::replace(&mut self.join_progress.has_logged_wait, true)
        {
            return;
        }
        let otherwise = match self.config.form {
            Form::Alone => {
                format!("this member forms a cluster alone after {:?}", self.join_progress.timeout)
            }
            Form::Never => "with `form=never`, this member waits indefinitely".to_owned(),
        };
        tracing::info!(
            target: LOG,
            "waiting for a seed: start another member that the URL lists, or check its address; {otherwise}"
        );
    }

    /// Restarts the deadline of the current bootstrap phase.
    pub(super) fn extend_join(&mut self) {
        let (now, progress) = (self.now.mono, &mut self.join_progress);
        let (deadline, timeout) = match &mut self.bootstrap {
            Bootstrap::Idle => return,
            Bootstrap::Discovering { until, .. } | Bootstrap::Reading { until, .. } => {
                (until, progress.timeout)
            }
            Bootstrap::Done { gathering_until } => (gathering_until, self.config.timing.detection),
        };
        *deadline = now + timeout;
        self.timers.arm(Timer::Bootstrap, *deadline);
        progress.has_received_data = true;
        if now >= progress.next_log {
            progress.next_log = now + LOG_INTERVAL;
            tracing::info!(
                target: LOG,
                records = self.shared.len(),
                seconds = now.since(progress.began).as_secs(),
                "still joining: receiving the cluster's state"
            );
        }
    }
}

/// Returns whether `message` belongs to a transfer of existing records.
const fn is_transfer<A>(message: &Message<A>) -> bool {
    message.is_partial_frame()
        || matches!(message, Message::Owned(delta) if delta.more)
        || matches!(message, Message::Sync(SyncMessage::Page { .. }))
        || matches!(message, Message::Sync(SyncMessage::Records { records, .. }) if !records.is_empty())
}
