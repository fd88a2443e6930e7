//! Extends the deadlines of a join while the cluster's state is arriving, and logs the progress
//! (R12).

use std::time::Duration;

use pogo_core::time::Timestamp;

use super::{Bootstrap, Phase};
use crate::{
    engine::{Form, JOIN_LOG as LOG, LinkId, env::Env, links::Links, timers::Timer},
    message::Message,
    peer::Address,
    shared_records::{ScopedKey, SyncMessage},
};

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
    has_received_data: bool,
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

    pub(super) const fn has_received_data(&self) -> bool {
        self.has_received_data
    }

    /// Logs once that the join is waiting for a seed, and how to end the wait.
    pub(super) fn log_wait_for_seeds(&mut self, form: Form, now: Timestamp) {
        if now.since(self.began) < SILENT_SEEDS
            || std::mem::replace(&mut self.has_logged_wait, true)
        {
            return;
        }

        let otherwise = match form {
            Form::Alone => format!("this member forms a cluster alone after {:?}", self.timeout),
            Form::Never => "with `form=never`, this member waits indefinitely".to_owned(),
        };
        tracing::info!(
            target: LOG,
            "waiting for a seed: start another member that the URL lists, or check its address; {otherwise}"
        );
    }

    fn on_data(&mut self, records: usize, now: Timestamp) {
        self.has_received_data = true;
        if now >= self.next_log {
            self.next_log = now + LOG_INTERVAL;
            tracing::info!(
                target: LOG,
                records,
                seconds = now.since(self.began).as_secs(),
                "still joining: receiving the cluster's state"
            );
        }
    }
}

impl Bootstrap {
    /// Restarts the deadline of the current phase. `records` is the number of local shared records,
    /// for the log.
    pub(in crate::engine) fn extend<A: Address>(&mut self, records: usize, env: &mut Env<A>) {
        let (deadline, timeout) = match &mut self.phase {
            Phase::Idle => return,
            Phase::Discovering { until, .. } | Phase::Reading { until, .. } => {
                (until, self.progress.timeout)
            }
            Phase::Done { gathering_until } => (gathering_until, self.detection),
        };

        *deadline = env.now.mono + timeout;
        env.timers.arm(Timer::Bootstrap, *deadline);
        self.progress.on_data(records, env.now.mono);
    }

    /// Returns whether `message` is data on a link that a join is waiting for. Probes and
    /// keepalives do not count.
    pub(in crate::engine) fn is_progress<A: Address>(
        &self,
        link: LinkId,
        message: &Message<A>,
        links: &Links<A>,
        has_joining_session: bool,
        now: Timestamp,
    ) -> bool {
        let is_awaited = match self.phase {
            Phase::Idle => false,
            Phase::Discovering { .. } => true,
            Phase::Reading { link: source, .. } => link == source,
            Phase::Done { gathering_until } => {
                now < gathering_until
                    && has_joining_session
                    && links
                        .peer(link)
                        .is_some_and(|peer| !links.is_synced_with(peer) || !links.has_copied(peer))
            }
        };
        is_awaited && is_transfer(message)
    }

    /// Returns whether the first join must not time out: it waits for evidence that no cluster exists, has received data
    /// within its timeout, or is in its final, time-limited steps.
    pub(in crate::engine) fn is_progressing(&self, now: Timestamp) -> bool {
        match self.phase {
            Phase::Idle => false,
            Phase::Discovering { .. } if self.awaits_cluster => true,
            Phase::Discovering { until, .. } | Phase::Reading { until, .. } => {
                self.progress.has_received_data && now < until
            }
            Phase::Done { gathering_until } => {
                now <= gathering_until + self.detection * NAMING_WINDOWS
            }
        }
    }
}

/// Returns whether `message` belongs to a transfer of existing records.
fn is_transfer<A>(message: &Message<A>) -> bool {
    // A peer sends its lists of voters, their seals and their marks on every new link, so they show no progress.
    let is_data = |key: &ScopedKey| !key.is_voter_list() && !key.is_seal() && !key.is_state_mark();
    message.is_partial_frame()
        || matches!(message, Message::Owned(delta) if delta.more)
        || matches!(message, Message::Sync(SyncMessage::Page { .. }))
        || matches!(message, Message::Sync(SyncMessage::Records { records, .. }) if records.iter().any(|(key, _)| is_data(key)))
}
