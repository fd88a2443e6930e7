//! The service status that a monitor publishes to the cluster.
//!
//! Every member receives it, so it is published only if the service goes up or down, the error
//! changes, or the latency changes substantially. Individual probes appear in the local metrics.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::probe::Probe;

/// Minimum time before a change in latency alone is published.
const LATENCY_EVERY: Duration = Duration::from_secs(60);
/// Latencies below this many milliseconds are treated as equal.
const QUICK_MS: f64 = 5.0;

/// The status of a monitored service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ServiceStatus {
    /// True if the last probe succeeded.
    pub up: bool,
    /// The time at which `up` last changed, by the clock of the member that observed it.
    pub since: String,
    /// Probe latency in milliseconds at the time this status was published.
    pub latency_ms: f64,
    /// The most recent probe error. It is retained after the service recovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// The last published status and its time. The status is handed over in a planned move.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PublishedStatus {
    sight: Option<ServiceStatus>,
    #[serde(skip)]
    at: Option<Instant>,
}

/// A status change that must be published.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StatusUpdate {
    /// The new status.
    pub sight: ServiceStatus,
    /// True if the service went up or down, or this was its first probe.
    pub turned: bool,
}

impl PublishedStatus {
    /// Returns the last published status.
    pub(crate) const fn sight(&self) -> Option<&ServiceStatus> {
        self.sight.as_ref()
    }

    /// Records a probe. Returns the update to publish if the status has changed enough.
    pub(crate) fn take(
        &mut self,
        probe: &Probe,
        wall: SystemTime,
        now: Instant,
    ) -> Option<StatusUpdate> {
        let up = probe.outcome.is_ok();
        let trouble = probe.outcome.as_ref().err().map(ToString::to_string);
        let latency_ms = (probe.latency.as_secs_f64() * 10_000.0).round() / 10.0;
        let former = self.sight.as_ref();
        let turned = former.is_none_or(|it| it.up != up);
        let is_news = turned
            || former.is_some_and(|it| trouble.is_some() && it.last_error != trouble)
            || (up && self.is_far_from(latency_ms, now));
        if !is_news {
            return None;
        }
        let since = former.filter(|_| !turned).map(|it| it.since.clone());
        let since = since.unwrap_or_else(|| humantime::format_rfc3339_seconds(wall).to_string());
        let last_error = trouble.or_else(|| former.and_then(|it| it.last_error.clone()));
        let sight = ServiceStatus { up, since, latency_ms, last_error };
        self.sight = Some(sight.clone());
        self.at = Some(now);
        Some(StatusUpdate { sight, turned })
    }

    /// Returns true if the latency has at least doubled or halved, and the last update is old
    /// enough.
    fn is_far_from(&self, latency_ms: f64, now: Instant) -> bool {
        let Some(told) = &self.sight else { return true };
        let told = told.latency_ms.max(QUICK_MS);
        let latency = latency_ms.max(QUICK_MS);
        let is_due = self.at.is_none_or(|at| now.duration_since(at) >= LATENCY_EVERY);
        is_due && (latency >= told * 2.0 || latency <= told / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::probe::ProbeError, *};

    fn probe(ms: u64, outcome: Result<(), ProbeError>) -> Probe {
        Probe { latency: Duration::from_millis(ms), outcome }
    }

    #[test]
    fn only_changes_are_published() {
        let start = Instant::now();
        let wall = |s| SystemTime::UNIX_EPOCH + Duration::from_secs(s);
        let at = |s| start + Duration::from_secs(s);
        let mut told = PublishedStatus::default();
        let first = told.take(&probe(10, Ok(())), wall(1), at(1)).unwrap();
        assert!(first.turned && first.sight.up);
        assert_eq!(first.sight.since, "1970-01-01T00:00:01Z");
        assert_eq!(told.take(&probe(12, Ok(())), wall(6), at(6)), None);
        assert_eq!(told.take(&probe(90, Ok(())), wall(11), at(11)), None, "too soon to publish");
        let down = told.take(&probe(1, Err(ProbeError::Refused)), wall(16), at(16)).unwrap();
        assert!(down.turned && !down.sight.up);
        assert_eq!(told.take(&probe(1, Err(ProbeError::Refused)), wall(21), at(21)), None);
        let other = told.take(&probe(1, Err(ProbeError::TimedOut)), wall(26), at(26)).unwrap();
        assert!(!other.turned);
        assert_eq!(other.sight.since, down.sight.since);
        let up = told.take(&probe(10, Ok(())), wall(31), at(31)).unwrap();
        assert_eq!(up.sight.last_error.as_deref(), Some("no answer in time"));
        let slow = told.take(&probe(90, Ok(())), wall(100), at(100)).unwrap();
        assert!(!slow.turned && slow.sight.since == up.sight.since);
    }
}
