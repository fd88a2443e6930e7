//! Counts the calls that a member makes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use super::error::CallError;
use crate::metrics::CallMetrics;

#[derive(Debug, Default)]
pub(super) struct CallCounter(Mutex<BTreeMap<String, CallMetrics>>);

impl CallCounter {
    pub(super) fn record(&self, kind: &str, error: Option<&CallError>, latency: Duration) {
        let add = |metrics: &mut CallMetrics| {
            *metrics.outcomes.entry(error.map_or("ok", outcome)).or_default() += 1;
            metrics.latency.take(latency);
        };

        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match kinds.get_mut(kind) {
            Some(metrics) => add(metrics),
            None => add(kinds.entry(kind.to_owned()).or_default()),
        }
    }

    pub(super) fn read(&self) -> BTreeMap<String, CallMetrics> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

const fn outcome(error: &CallError) -> &'static str {
    match error {
        CallError::Timeout { .. } | CallError::Waiting { .. } => "timeout",
        CallError::Panicked { .. } => "panicked",
        CallError::Failing { .. }
        | CallError::NoWay { .. }
        | CallError::Misconfigured { .. }
        | CallError::NotStarted { .. }
        | CallError::Stopped(_) => "unavailable",
        CallError::Lost { .. } => "lost",
        CallError::Busy { .. } => "busy",
        CallError::NotFound { .. } => "not-found",
        CallError::Paused { .. } => "paused",
        CallError::OtherKind { .. }
        | CallError::TooLarge { .. }
        | CallError::Illegible { .. }
        | CallError::Reply { .. } => "invalid",
    }
}
