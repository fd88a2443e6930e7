//! Decides when a feed polls, and when its member sends a notification.
//!
//! A poll costs the server about as much as a write, whatever it returns, and a notification makes every member poll. While
//! many urgent changes arrive, the feeds therefore poll at short intervals, and notifications become rare.

use std::time::Duration;

use pogo_backend::store::log_store::Entry;
use tokio::{sync::watch, time::timeout};

/// The polling interval while the log grows, or if no notifications arrive.
const SHORT_PAUSE: Duration = Duration::from_millis(50);
/// The interval otherwise. A notification is only a hint, because its sender can fail.
pub(crate) const LONG_PAUSE: Duration = Duration::from_millis(250);
/// The interval once the log has been quiet for [`IDLE_AFTER`].
pub(crate) const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// A feed is idle after this long without an entry. It then only asks whether the log has grown, which takes one transaction.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(3);
/// A poll that returns this many bytes belongs to a burst of writes.
const BURST_BYTES: usize = 16 * 1024;
/// The shortest interval during a burst. Fewer and larger polls leave more of the server's time to the writers.
const BURST_PAUSE: Duration = Duration::from_millis(20);
/// A feed is busy if a poll returns this many urgent changes. A single wake causes fewer.
const BUSY_CHANGES: usize = 4;
/// A busy feed pauses for twice the duration of its poll, but at most this long. A fast server thus adds little delay.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// The longest delay of a notification while the feed is busy. Another member's feed may not be.
const NOTIFY_WITHIN: Duration = Duration::from_millis(10);

/// What a poll has returned.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Poll {
    entries: usize,
    urgent_changes: usize,
    bytes: usize,
    took: Duration,
}

/// The wait before the next poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pause {
    /// The feed first waits for this long.
    pub(crate) fixed: Duration,
    /// It then waits for a notification, at most for this long.
    pub(crate) unless_notified: Duration,
}

impl Poll {
    pub(crate) fn of(entries: &[Entry], took: Duration) -> Self {
        let urgent = entries.iter().filter(|entry| !entry.is_routine());
        Self {
            entries: entries.len(),
            urgent_changes: urgent.map(|entry| entry.changes.len()).sum(),
            bytes: entries.iter().map(|entry| entry.bytes).sum(),
            took,
        }
    }

    pub(crate) const fn is_busy(self) -> bool {
        self.urgent_changes >= BUSY_CHANGES
    }

    /// Returns the wait after this poll, if it has reached the end of the log.
    pub(crate) fn pause(self, is_listening: bool) -> Pause {
        let fixed = if self.bytes >= BURST_BYTES {
            BURST_PAUSE
        } else if self.is_busy() {
            BUSY_PAUSE.min(self.took * 2)
        } else {
            Duration::ZERO
        };

        let unless_notified = if self.is_busy() {
            Duration::ZERO
        } else if self.entries == 0 && is_listening {
            LONG_PAUSE
        } else {
            SHORT_PAUSE
        };
        Pause { fixed, unless_notified }
    }
}

/// Delays a notification while this member's feed is busy. The other feeds read the same log, so they are probably polling too.
pub(crate) async fn delay_notification(is_busy: &watch::Sender<bool>) {
    let mut is_busy = is_busy.subscribe();
    drop(timeout(NOTIFY_WITHIN, is_busy.wait_for(|is_busy| !is_busy)).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn pause(urgent_changes: usize, took: Duration) -> (Duration, Duration) {
        let pause = Poll { entries: 9, urgent_changes, bytes: 900, took }.pause(true);
        (pause.fixed, pause.unless_notified)
    }

    #[test]
    fn single_wake_is_not_delayed_and_checkpoints_cause_no_further_polls() {
        for urgent_changes in 0..BUSY_CHANGES {
            assert_eq!(pause(urgent_changes, MS), (Duration::ZERO, SHORT_PAUSE));
        }
        assert_eq!(Poll::default().pause(true).unless_notified, LONG_PAUSE);
        assert_eq!(Poll::default().pause(false).unless_notified, SHORT_PAUSE);
    }

    #[test]
    fn busy_feed_needs_no_notification_and_its_pause_follows_the_server() {
        assert_eq!(pause(9, MS), (MS * 2, Duration::ZERO));
        assert_eq!(pause(9, MS * 200), (BUSY_PAUSE, Duration::ZERO));
    }
}
