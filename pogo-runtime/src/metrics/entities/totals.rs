//! The totals of a kind of entity since its member started, and their Prometheus metrics.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::histogram::{Histogram, to_proto};
use prometheus::proto;

use super::turn::{HandlerIndex, TurnOutcome, TurnTime};
use crate::metrics::registry::{MetricKind, MetricsRegistry};

/// The size above which a state is near its limit. It is the bound of a bucket, so that an alert can use it.
pub const LARGE_STATE_BYTES: usize = 768 << 10;

const SIZE_BOUNDS: [usize; 9] =
    [256, 1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 512 << 10, LARGE_STATE_BYTES, 1 << 20];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KindTotals {
    /// In the order of [`HandlerIndex`].
    pub(super) handlers: Vec<HandlerTotals>,
    pub(super) states: Sizes,
    pub(super) outbox_age: Duration,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HandlerTotals {
    pub(super) name: &'static str,
    outcomes: [u64; TurnOutcome::LABELS.len()],
    times: Histogram,
}

/// A histogram of the sizes of states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sizes {
    buckets: [u64; SIZE_BOUNDS.len()],
    count: u64,
    sum: u64,
}

impl KindTotals {
    /// Creates empty totals for a kind that lists these handlers.
    pub(crate) fn new(listed: impl Iterator<Item = &'static str>) -> Self {
        let names = HandlerIndex::names(listed);
        let handlers = names.map(|name| HandlerTotals { name, ..HandlerTotals::default() });
        Self { handlers: handlers.collect(), states: Sizes::default(), outbox_age: Duration::ZERO }
    }

    pub(super) fn count(&mut self, turn: TurnTime, outcome: TurnOutcome) {
        let Some(handler) = self.handlers.get_mut(turn.handler.0) else { return };
        if let Some(count) = handler.outcomes.get_mut(outcome as usize) {
            *count += 1;
        }
        handler.times.take(turn.took);
    }

    /// Returns the kind's own handlers, and the built-in ones that have been used, each with its index.
    pub(super) fn shown(&self) -> impl Iterator<Item = (usize, &HandlerTotals)> {
        let all = self.handlers.iter().enumerate();
        all.filter(|(at, handler)| *at >= HandlerIndex::BUILT_IN.len() || handler.times.count() > 0)
    }
}

impl HandlerTotals {
    fn add(&mut self, other: &Self) {
        for (count, more) in self.outcomes.iter_mut().zip(other.outcomes) {
            *count += more;
        }
        self.times.add(&other.times);
    }
}

impl Sizes {
    pub(super) fn take(&mut self, bytes: usize) {
        let mut buckets = self.buckets.iter_mut().zip(SIZE_BOUNDS);
        if let Some((count, _)) = buckets.find(|(_, bound)| bytes <= *bound) {
            *count += 1;
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(bytes as u64);
    }

    #[expect(clippy::cast_precision_loss, reason = "Prometheus stores all samples as `f64`")]
    fn to_proto(&self) -> proto::Histogram {
        to_proto(SIZE_BOUNDS.map(|bound| bound as f64), self.buckets, self.count, self.sum as f64)
    }
}

pub(crate) fn register(registry: &MetricsRegistry, kinds: &BTreeMap<&'static str, KindTotals>) {
    // A kind may list a name twice, or have a handler that is named `alarm`.
    let mut handlers = BTreeMap::<_, HandlerTotals>::new();
    for (kind, totals) in kinds {
        for (_, handler) in totals.shown() {
            handlers.entry([*kind, handler.name]).or_default().add(handler);
        }
    }

    let outcomes = handlers.iter().flat_map(|(&[kind, handler], totals)| {
        let counts = TurnOutcome::LABELS.into_iter().zip(totals.outcomes);
        let used = counts.filter(|(outcome, count)| *count > 0 || *outcome == "ok");
        used.map(move |(outcome, count)| ([kind, handler, outcome], count))
    });
    let name = "pogo_entity_requests_total";
    let help = "Requests, messages, results, alarms and effects that entities on this member have handled.";
    registry.add_counts(MetricKind::Counter, name, help, ["kind", "handler", "outcome"], outcomes);

    let times = handlers.iter().map(|(labels, handler)| (*labels, handler.times.to_proto()));
    let help = "Time for which a handler occupied its entity, without the wait for the store.";
    registry.add_histograms("pogo_entity_handler_seconds", help, ["kind", "handler"], times);

    let sizes = kinds.iter().map(|(kind, totals)| ([*kind], totals.states.to_proto()));
    let help = "Size of the state in each write of an entity on this member.";
    registry.add_histograms("pogo_entity_state_bytes", help, ["kind"], sizes);

    let ages = kinds.iter().map(|(kind, totals)| ([*kind], totals.outbox_age.as_secs_f64()));
    let help = "Longest time for which an outbox on this member has waited for a delivery.";
    registry.add_series(MetricKind::Gauge, "pogo_entity_outbox_age_seconds", help, ["kind"], ages);
}
