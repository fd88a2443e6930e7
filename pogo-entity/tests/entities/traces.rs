//! The trace of a request, and the log.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use pogo_entity::Entity;
use tracing::{Event, Instrument, Subscriber};
use tracing_subscriber::layer::{self, Layer, SubscriberExt};

use crate::fixture::{Account, Cluster, SECOND, Then};

#[derive(Debug, Clone, Default)]
struct Spans(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Spans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

#[test]
fn handler_span_is_a_child_of_its_callers_on_every_member() {
    let spans = Spans::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    // The simulated cluster runs on this thread.
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let mut cluster = Cluster::new();
    for via in ["m0", "m1", "m2"] {
        via.clone_into(&mut cluster.via);
        let account = cluster.account();
        let call = async move { account.write(Account::add, Then::Reply).await };
        cluster.sim.block_on(call.instrument(tracing::info_span!("caller"))).unwrap().unwrap();
    }
    cluster.run_for(SECOND);
    let spans = spans.0.lock().unwrap();
    let named = |name| spans.iter().filter(move |it| it.name == name);
    let callers: Vec<_> =
        named("caller").map(|it| (it.span_context.trace_id(), it.span_context.span_id())).collect();
    let parents: Vec<_> =
        named("handler").map(|it| (it.span_context.trace_id(), it.parent_span_id)).collect();
    assert_eq!((callers.len(), &callers), (3, &parents));
}

#[derive(Clone, Default)]
struct Warnings(Arc<AtomicUsize>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, S>) {
        self.0.fetch_add(usize::from(event.metadata().target() == "pogo::entity"), Relaxed);
    }
}

#[test]
fn many_failing_alarms_cause_one_warning_a_second_on_each_member() {
    let warnings = Warnings::default();
    let _subscriber =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(warnings.clone()));
    let mut cluster = Cluster::new();
    cluster.outside.failures.store(1_000, Relaxed);
    for name in 0..30 {
        let account = Account::named(&cluster.member(), name).unwrap();
        cluster.sim.spawn(async move { account.write(Account::add, Then::SetAlarm(SECOND)).await });
    }
    cluster.run_for(SECOND * 3);
    assert!(cluster.outside.attempts.load(Relaxed) >= 30);
    assert!((1..=6).contains(&warnings.0.load(Relaxed)));
}
