//! `/metrics`: the member's metrics in Prometheus text format.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::{
    extract::State,
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use pogo_core::runtime::{EventItem, MetricKind, MetricsRegistry};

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
    api.supervisor()?.metrics().await?.register(&registry);
    let help = "Events that the HTTP API missed because it lagged.";
    let missed = api.missed().0.load(Ordering::Relaxed);
    registry.add(MetricKind::Counter, "pogo_events_missed_total", help, missed);
    let mut text = registry.to_string();
    if let Some(extra_metrics) = api.extra_metrics() {
        text.push_str(&extra_metrics().await);
    }
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}
