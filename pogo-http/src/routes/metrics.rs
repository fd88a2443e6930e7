//! `/metrics`: the member's metrics in Prometheus text format.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::{
    extract::State,
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use pogo_runtime::{
    EventItem, MetricKind, MetricsRegistry, Supervisor,
    internal::{self, sharding},
};
use tokio::time::timeout;

use super::services::READ_TIMEOUT;
use crate::{Interface, error::ApiError};

/// Counts the events that the HTTP API missed because it lagged.
#[derive(Debug, Default)]
pub(crate) struct Missed(AtomicU64);

impl Missed {
    pub(crate) fn note(&self, item: &EventItem) {
        if let EventItem::Lagged { missed } = item {
            self.0.fetch_add(*missed, Ordering::Relaxed);
        }
    }
}

pub(crate) async fn show(State(api): State<Interface>) -> Result<Response, ApiError> {
    let registry = MetricsRegistry::default();
    internal::register_metrics(&api.supervisor()?.metrics().await?, &registry);
    let help = "Events that the HTTP API missed because it lagged.";
    let missed = api.missed().0.load(Ordering::Relaxed);
    registry.add(MetricKind::Counter, "pogo_events_missed_total", help, missed);
    add_sharded(api.supervisor()?, &registry).await;

    let mut text = registry.to_string();
    if let Some(extra_metrics) = api.extra_metrics() {
        text.push_str(&extra_metrics().await);
    }
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// Adds the metrics of the sharded kinds that this member runs.
async fn add_sharded(member: &Supervisor<()>, registry: &MetricsRegistry) {
    let (running, limit) = sharding::places(member);
    if running.is_empty() {
        return;
    }

    let help = "Sharded entities that are running on this member.";
    let series = running.iter().map(|(kind, count)| ([kind.as_str()], *count));
    registry.add_counts(MetricKind::Gauge, "pogo_sharded_running", help, ["kind"], series);
    let help = "The limit for the running entities of all sharded kinds on this member.";
    registry.add(MetricKind::Gauge, "pogo_sharded_running_limit", help, limit);

    // One member reports the rows of a kind, so that a sum counts them once, and a scrape costs the store one request.
    if !running.keys().any(|kind| sharding::leads(member, kind)) {
        return;
    }
    let Ok(Ok(kinds)) = timeout(READ_TIMEOUT, member.count_sharded()).await else { return };

    let series = kinds.iter().filter(|it| sharding::leads(member, &it.kind)).flat_map(|it| {
        let counts = [
            ("all", it.entities),
            ("failing", it.failing),
            ("quarantined", it.quarantined),
            ("paused", it.paused),
            ("overdue", it.overdue),
        ];
        counts.map(|(state, count)| ([it.kind.as_str(), state], count))
    });
    let help = "Sharded entities in the store. From 10,000 on, the total is an estimate and the others are lower bounds.";
    registry.add_counts(
        MetricKind::Gauge,
        "pogo_sharded_entities",
        help,
        ["kind", "state"],
        series,
    );
}
