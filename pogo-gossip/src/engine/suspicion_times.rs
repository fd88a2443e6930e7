//! Measures the time from first suspecting a peer to declaring it failed.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::time::Timestamp;

use crate::peer::{Life, PeerId};

/// When each currently suspected peer was first suspected.
#[derive(Debug, Default)]
pub(super) struct SuspicionTimes {
    since: BTreeMap<PeerId, Timestamp>,
}

impl SuspicionTimes {
    /// Records a peer's new state. If a live peer was declared failed, returns how long it was
    /// suspected.
    pub(super) fn on_change(
        &mut self,
        peer: PeerId,
        life: Life,
        before: Option<Life>,
        now: Timestamp,
    ) -> Option<Duration> {
        if life == Life::Suspect {
            self.since.entry(peer).or_insert(now);
            return None;
        }

        let since = self.since.remove(&peer).unwrap_or(now);
        let was_live = before.is_some_and(|before| before < Life::Dead);
        (life == Life::Dead && was_live).then(|| now.since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::peer;

    #[test]
    fn time_counts_from_the_first_suspicion_that_was_not_refuted() {
        let mut times = SuspicionTimes::default();
        let mut before = Some(Life::Alive);
        let mut now = Timestamp::ZERO;
        for life in [Life::Suspect, Life::Alive, Life::Suspect, Life::Suspect] {
            assert_eq!(times.on_change(peer(2), life, before, now), None);
            before = Some(life);
            now = now + Duration::from_secs(1);
        }
        assert_eq!(times.on_change(peer(2), Life::Dead, before, now), Some(Duration::from_secs(2)));
        assert_eq!(times.on_change(peer(2), Life::Dead, Some(Life::Dead), now), None);
    }
}
