//! Latest quorum probe results of a session, written by the driver and read by the supervisor.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::{
    id::BootId,
    time::{Clock, Timestamp},
};

/// The send time of the last probe that each member answered, on the session's clock.
#[derive(Debug)]
pub(crate) struct ProbeResults {
    clock: Arc<dyn Clock>,
    asked: Mutex<BTreeMap<BootId, Timestamp>>,
}

impl ProbeResults {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, asked: Mutex::default() }
    }

    /// Records that `member` answered a probe sent `ago` earlier.
    pub(crate) fn note(&self, member: BootId, ago: Duration) {
        let asked = self.clock.now().mono.earlier_by(ago);
        let mut all = self.all();
        let last = all.entry(member).or_insert(asked);
        *last = asked.max(*last);
    }

    /// Removes a member that left or failed.
    pub(crate) fn forget(&self, member: BootId) {
        self.all().remove(&member);
    }

    pub(crate) fn read(&self) -> Vec<(BootId, Timestamp)> {
        self.all().iter().map(|(member, asked)| (*member, *asked)).collect()
    }

    /// Locks the map. Poisoning is ignored, because a panic cannot leave a partial update.
    fn all(&self) -> MutexGuard<'_, BTreeMap<BootId, Timestamp>> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
