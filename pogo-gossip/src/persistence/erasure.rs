//! Decides when replaced and deleted records are erased from the data directory.
//!
//! The log is append-only, so only a compaction erases them. Its delay grows with the size of the log, which limits the
//! extra I/O however often records change.

use std::time::Duration;

use pogo_core::time::Timestamp;

/// The delay for an empty log, and what each MiB adds to it.
const MIN_DELAY: Duration = Duration::from_secs(10);
const SECONDS_PER_MIB: u64 = 60;
const MAX_DELAY: Duration = Duration::from_hours(1);
/// The delay for what an earlier process has left, so that frequent restarts cannot prevent the erasure. It keeps the
/// compaction out of the short waits at the beginning of a join.
const STARTUP_DELAY: Duration = Duration::from_secs(5);
/// The interval between checks for expired backups.
const BACKUP_INTERVAL: Duration = Duration::from_hours(1);

/// The deadlines for erasing data.
#[derive(Debug)]
pub(super) struct Erasure {
    /// The size of the log at startup, or after the latest compaction.
    log_bytes: u64,
    /// When a compaction must begin, if the log has obsolete records that no compaction in progress omits.
    compaction_at: Option<Timestamp>,
    backups_at: Timestamp,
    has_started: bool,
}

impl Erasure {
    pub(super) const fn new(log_bytes: u64) -> Self {
        Self { log_bytes, compaction_at: None, backups_at: Timestamp::ZERO, has_started: false }
    }

    /// Records whether the log has gained obsolete records. The first call covers the loaded log.
    pub(super) fn observe(&mut self, has_obsolete: bool, now: Timestamp) {
        let per_size = Duration::from_secs(self.log_bytes.saturating_mul(SECONDS_PER_MIB) >> 20);
        let delay =
            if self.has_started { (MIN_DELAY + per_size).min(MAX_DELAY) } else { STARTUP_DELAY };
        self.has_started = true;
        if has_obsolete {
            self.compaction_at.get_or_insert(now + delay);
        }
    }

    pub(super) const fn compaction_at(&self) -> Option<Timestamp> {
        self.compaction_at
    }

    /// Records that a compaction has begun, for any reason.
    pub(super) const fn on_compaction(&mut self) {
        self.compaction_at = None;
    }

    pub(super) const fn on_replaced(&mut self, log_bytes: u64) {
        self.log_bytes = log_bytes;
    }

    pub(super) const fn backups_at(&self) -> Timestamp {
        self.backups_at
    }

    /// Returns whether to delete the expired backups now.
    pub(super) fn take_backup_check(&mut self, now: Timestamp) -> bool {
        let is_due = self.backups_at <= now;
        if is_due {
            self.backups_at = now + BACKUP_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_with_the_log_up_to_an_hour() {
        for (log_bytes, seconds) in [(0, 10), (1 << 20, 70), (10 << 20, 610), (u64::MAX, 3600)] {
            let mut erasure = Erasure::new(log_bytes);
            erasure.observe(false, Timestamp::ZERO);
            erasure.observe(true, Timestamp::ZERO);
            erasure.observe(true, Timestamp::ZERO + MIN_DELAY);
            let due = Timestamp::ZERO + Duration::from_secs(seconds);
            assert_eq!(erasure.compaction_at(), Some(due));
        }
    }

    #[test]
    fn size_does_not_delay_the_erasure_after_a_restart() {
        let mut erasure = Erasure::new(1 << 30);
        erasure.observe(true, Timestamp::ZERO);
        assert_eq!(erasure.compaction_at(), Some(Timestamp::ZERO + STARTUP_DELAY));
    }
}
