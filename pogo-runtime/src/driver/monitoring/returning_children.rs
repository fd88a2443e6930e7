//! Detects the local children that keep ending without an error, although they must keep running.
//!
//! A single return is ordinary, for example when a server closes a consumer's stream.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{id::ChildId, time::Timestamp};

/// The number of returns in a series at which it is logged.
const REPEATED: u32 = 3;
/// A run that lasts for this long ends a series.
const RECOVERED: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ReturningChildren(BTreeMap<ChildId, Series>);

#[derive(Debug)]
struct Series {
    returns: u32,
    /// When the latest run started.
    started: Timestamp,
}

impl ReturningChildren {
    pub(super) fn on_started(&mut self, now: Timestamp, id: &ChildId) {
        if let Some(series) = self.0.get_mut(id) {
            series.started = now;
        }
    }

    /// Records the end of a run. Returns `true` once in each series, when the child has returned often enough.
    pub(super) fn on_exited(&mut self, now: Timestamp, id: &ChildId, has_returned: bool) -> bool {
        if self.0.get(id).is_some_and(|series| now.since(series.started) >= RECOVERED) {
            self.0.remove(id);
        }
        if !has_returned {
            return false;
        }

        let series = self.0.entry(id.clone()).or_insert(Series { returns: 0, started: now });
        series.returns = series.returns.saturating_add(1);
        series.returns == REPEATED
    }

    /// Forgets a child that has ended or moved away.
    pub(super) fn forget(&mut self, id: &ChildId) {
        self.0.remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the indices of the logged runs. Each run returns after the given seconds, and follows a long backoff.
    fn logged_runs(seconds: &[u64]) -> Vec<usize> {
        let id = ChildId::new("c").unwrap();
        let mut children = ReturningChildren::default();
        let mut now = Timestamp::ZERO;

        let is_logged = |index: &usize| {
            now = now + RECOVERED * 2;
            children.on_started(now, &id);
            now = now + Duration::from_secs(seconds[*index]);
            children.on_exited(now, &id, true)
        };
        (0..seconds.len()).filter(is_logged).collect()
    }

    #[test]
    fn each_series_of_returns_is_logged_once() {
        assert_eq!(logged_runs(&[0, 0, 0, 0, 0, 60, 0, 0, 0]), [2, 7]);
    }

    #[test]
    fn occasional_returns_are_not_logged() {
        assert_eq!(logged_runs(&[0, 0, 60, 0, 60, 60, 60]), [0_usize; 0]);
    }
}
