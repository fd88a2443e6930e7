//! The trace of a request.

use std::sync::{Arc, Mutex};

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use tracing::Instrument;
use tracing_subscriber::layer::SubscriberExt;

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
