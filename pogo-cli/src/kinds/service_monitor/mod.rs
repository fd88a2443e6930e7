//! The `service_monitor` kind: probes one service at a fixed interval.
//!
//! A failed probe makes the child unhealthy, but never fails it. The counters are handed over in a
//! planned move.

mod metrics;
mod probe;
mod readings;
mod service;
mod status;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    pin::pin,
    time::{Duration, SystemTime},
};

use pogo::{Callable, Child, ChildContext, ChildId, Exit, error::AppStatusError};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

pub(crate) use self::{
    metrics::register_metrics,
    readings::{Board, Reading, Totals},
    service::{Period, Settings, check_status},
    status::{PublishedStatus, ServiceStatus, StatusUpdate},
};
pub use self::{
    probe::{Probe, ProbeError, probe},
    readings::Tally,
    service::{Service, ServiceError, Target},
};
use crate::run_tracker::Ledger;

/// The `service_monitor` kind, with the state that all monitors of a member share.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceMonitor {
    /// Receives each monitor's latest result.
    pub board: Board,
    /// Records the start and end of each run.
    pub ledger: Ledger,
}

/// The state that a monitor hands over to its successor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct MonitorState {
    /// The probe counters.
    #[serde(flatten)]
    pub tally: Tally,
    /// The status last published to the cluster.
    #[serde(default)]
    pub told: PublishedStatus,
}

impl Child for ServiceMonitor {
    const KIND: &'static str = "service_monitor";
    type Args = Service;
    type State = MonitorState;

    #[expect(clippy::renamed_function_params, reason = "the name is more specific")]
    async fn run(&self, service: Service, cx: ChildContext<MonitorState>) -> Exit {
        let _span = self.ledger.begin(cx.id().as_str(), cx.member().as_str());
        let mut state = cx.inherited()?.unwrap_or_default();
        cx.ready();
        if let Some(sight) = state.told.sight() {
            publish(sight, &cx)?;
        }
        let interval = service.probe_interval();
        let mut tick = interval_at(Instant::now() + offset(cx.id(), interval), interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut next = pin!(async {
                tick.tick().await;
                probe(&service).await
            });
            let probe = loop {
                tokio::select! {
                    probe = &mut next => break probe,
                    request = cx.next_request::<Self>() => {
                        let Some((Question::Status, reply)) = request else {
                            return Ok(cx.hand_over(&state)?);
                        };
                        let service = service.name().to_owned();
                        let sight = state.told.sight();
                        reply.send(Answer { service, sight: sight.cloned(), tally: state.tally.clone() });
                    }
                }
            };
            state.tally.count(&probe);
            if let Some(news) = state.told.take(&probe, SystemTime::now(), Instant::now()) {
                tell(&news, &service, &cx)?;
            }
            let reading = Reading::of(&service, probe, &state.tally);
            self.board.post(cx.id().as_str(), reading);
        }
    }
}

/// A request that a monitor accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// Returns the status of the monitored service.
    Status,
}

/// A monitor's reply to [`Question::Status`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The service's name.
    pub service: String,
    /// The service's status, or `None` before the first probe.
    #[serde(flatten)]
    pub sight: Option<ServiceStatus>,
    /// The probe counters.
    #[serde(flatten)]
    pub tally: Tally,
}

impl Callable for ServiceMonitor {
    type Request = Question;
    type Reply = Answer;
}

/// Publishes a status to the cluster, and logs it if the service went down or recovered.
fn tell(
    StatusUpdate { sight, turned }: &StatusUpdate,
    service: &Service,
    cx: &ChildContext<MonitorState>,
) -> Result<(), AppStatusError> {
    let child = cx.id();
    let service = service.name();
    let error = sight.last_error.as_deref().unwrap_or_default();
    if *turned && !sight.up {
        tracing::warn!(%child, service, error, "the service is down");
    } else if *turned && !error.is_empty() {
        tracing::warn!(%child, service, "the service is up again");
    }
    publish(sight, cx)
}

/// Publishes a status and the health that follows from it.
fn publish(status: &ServiceStatus, cx: &ChildContext<MonitorState>) -> Result<(), AppStatusError> {
    if status.up {
        cx.set_healthy();
    } else {
        let error = status.last_error.as_deref().unwrap_or_default();
        cx.set_unhealthy(format!("DOWN since {}: {error}", status.since));
    }
    cx.set_status(status)
}

/// Returns a delay within the interval, derived from the child id, so that monitors that start
/// together do not probe together.
fn offset(child: &ChildId, interval: Duration) -> Duration {
    let mut hasher = DefaultHasher::new();
    child.hash(&mut hasher);
    let share = u32::try_from(hasher.finish() >> 32).unwrap_or(u32::MAX);
    interval.mul_f64(f64::from(share) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitors_that_start_together_spread_over_their_interval() {
        let interval = Duration::from_secs(10);
        let mut tenths = [0; 10];
        for n in 0..300 {
            let child = ChildId::new(format!("service_monitor/web/{n}")).unwrap();
            let offset = offset(&child, interval);
            assert!(offset <= interval);
            tenths[usize::try_from(offset.as_secs().min(9)).unwrap()] += 1;
        }
        assert!(tenths.iter().all(|monitors| (10..60).contains(monitors)), "{tenths:?}");
    }
}
