//! The trace of a request, and the log.

use std::{
    fmt::Debug,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_runtime::ChildKinds;
use pogo_sim::plan::BackendKind;
use serde::{Deserialize, Serialize};
use tracing::{
    Event, Id, Instrument, Level, Subscriber,
    field::{Field, Visit},
    span::Attributes,
    subscriber::DefaultGuard,
};
use tracing_subscriber::{
    filter::Targets,
    layer::{self, Layer, SubscriberExt},
};

use crate::{
    bank::{Act, Bank, notify, send},
    fixture::{Account, Cluster, SECOND, Then},
    homes,
};

#[derive(Debug, Clone, Default)]
struct Spans(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Spans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// Exports the spans of this thread, on which the simulated cluster runs, until the guard is dropped.
fn export_spans() -> (Spans, DefaultGuard) {
    let spans = Spans::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    (spans, crate::logging::capture(tracing_subscriber::registry().with(layer)))
}

#[test]
fn handler_span_is_a_child_of_its_callers_on_every_member() {
    let (spans, _subscriber) = export_spans();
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

/// Returns the names of the handlers and effects that descend from the span `parent`, each with its own descendants.
fn descendants(spans: &[SpanData], parent: &SpanData) -> String {
    let describe = |span: &SpanData| {
        let name = span.attributes.iter().find(|field| field.key.as_str() == span.name).unwrap();
        format!("{}({})", name.value, descendants(spans, span))
    };

    let children = spans.iter().filter(|span| {
        span.parent_span_id == parent.span_context.span_id()
            && span.span_context.trace_id() == parent.span_context.trace_id()
    });
    let mut children: Vec<_> = children.map(describe).collect();
    children.sort();
    children.join(" ")
}

/// Runs `act` on the purse `a`, in the span `caller`.
fn act_in_a_trace(bank: &mut Bank, act: Act) {
    let call = bank.acting("a", act).instrument(tracing::info_span!(parent: None, "caller"));
    bank.sim.block_on(call).unwrap().unwrap();
}

fn trace_of_the_caller(spans: &Spans) -> String {
    let spans = spans.0.lock().unwrap();
    descendants(&spans, spans.iter().find(|span| span.name == "caller").unwrap())
}

#[test]
fn trace_continues_through_messages_effects_and_their_results() {
    let (spans, _subscriber) = export_spans();
    let mut bank = Bank::new();

    act_in_a_trace(&mut bank, send("b", Act::Charge(SECOND)));
    bank.run_for(SECOND * 5);

    assert_eq!(trace_of_the_caller(&spans), "act(act(charge() record()) record())");
}

#[test]
fn trace_of_a_message_survives_a_crash_of_its_sender() {
    let (spans, _subscriber) = export_spans();
    let mut bank = Bank::new();
    bank.pause("b");
    act_in_a_trace(&mut bank, send("b", Act::Add(1)));

    bank.restart_all_after(SECOND);
    bank.run_for(SECOND * 60);
    bank.resume("b");
    bank.run_for(SECOND * 120);

    assert_eq!(trace_of_the_caller(&spans), "act(act() record())");
}

#[test]
fn parked_result_stays_in_its_trace() {
    let (spans, _subscriber) = export_spans();
    let mut bank = Bank::new();
    bank.provider.breaks_result_handlers.store(true, Relaxed);
    act_in_a_trace(&mut bank, send("b", Act::Add(1)));
    bank.run_for(SECOND / 2);

    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(SECOND * 5);

    assert_eq!(trace_of_the_caller(&spans), "act(act() record() record())");
}

/// Returns the number of traces that the purse `a` stores after `acts`, whose messages wait for the paused purse `b`.
fn stored_traces(acts: Vec<Act>) -> usize {
    let mut bank = Bank::new();
    bank.pause("b");
    act_in_a_trace(&mut bank, Act::All(acts));
    bank.stored("a").to_string().matches(r#""trace":"#).count()
}

#[test]
fn outbox_stores_no_trace_without_opentelemetry() {
    let _subscriber = crate::logging::capture(tracing_subscriber::registry());
    assert_eq!(stored_traces(vec![notify("b", Act::Add(1))]), 0);
}

#[test]
fn traces_that_do_not_fit_are_dropped_and_their_turn_succeeds() {
    let _export = export_spans();
    let messages = |count| vec![notify("b", Act::Add(1)); count];

    // With all their traces, these messages would exceed the limit for one receiver.
    let traces = stored_traces(messages(1_500));
    assert!((300..500).contains(&traces), "{traces}");

    let traces = stored_traces([vec![Act::Grow(1_036_000)], messages(100)].concat());
    assert!((1..100).contains(&traces), "{traces}");
}

/// An entity that calls the next one, until the last one opens a span.
#[derive(Default, Serialize, Deserialize)]
struct Chain;

impl Chain {
    async fn pass(&mut self, hops: u8, cx: &mut Context<Self>) -> Reply<()> {
        if let Some(left) = hops.checked_sub(1) {
            let next = Self::named(cx.supervisor(), left).unwrap();
            next.write(Self::pass, left).key(format!("{:?}", cx.now())).await.unwrap();
        } else {
            drop(tracing::info_span!("query").entered());
        }
        Ok(())
    }
}

impl Entity for Chain {
    const KIND: &str = "chain";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("pass", Self::pass)
    }
}

#[test]
fn trace_stays_connected_if_a_filter_hides_the_handlers_span() {
    for (hidden, is_global) in [("pogo", true), ("pogo::entity", true), ("pogo", false)] {
        let spans = Spans::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let filter = Targets::new().with_default(Level::INFO).with_target(hidden, Level::WARN);
        let registry = tracing_subscriber::registry();
        let _subscriber = if is_global {
            crate::logging::capture(registry.with(layer).with(filter))
        } else {
            // The second layer keeps the spans enabled.
            crate::logging::capture(
                registry.with(layer.with_filter(filter)).with(Warnings::default()),
            )
        };
        let kinds = || ChildKinds::default().kind(Chain::kind(()));
        let mut sim = homes::cluster(BackendKind::Store, 3, kinds);
        for via in ["m0", "m1", "m2"] {
            let first = Chain::named(&sim.supervisor(via).unwrap(), "first").unwrap();
            let call = async move { first.write(Chain::pass, 3).await };
            sim.block_on(call.instrument(tracing::info_span!("caller"))).unwrap().unwrap();
        }
        sim.run_for(SECOND).unwrap();
        let spans = spans.0.lock().unwrap();
        let named = |name| spans.iter().filter(move |it| it.name == name);
        let callers: Vec<_> = named("caller").map(|it| it.span_context.span_id()).collect();
        let parents: Vec<_> = named("query").map(|it| it.parent_span_id).collect();
        assert_eq!((callers.len(), &callers), (3, &parents), "{hidden}, global: {is_global}");
    }
}

/// Collects the fields of all spans and events, as a formatter writes them.
#[derive(Clone, Default)]
struct Fields(Arc<Mutex<Vec<String>>>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.lock().unwrap().push(format!("{field}={value:?}"));
    }
}

impl<S: Subscriber> Layer<S> for Fields {
    fn on_new_span(&self, attrs: &Attributes<'_>, _: &Id, _: layer::Context<'_, S>) {
        attrs.record(&mut self.clone());
    }

    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, S>) {
        event.record(&mut self.clone());
    }
}

#[test]
fn direction_mark_in_a_name_is_escaped_in_the_log() {
    let fields = Fields::default();
    let _subscriber = crate::logging::capture(tracing_subscriber::registry().with(fields.clone()));
    let mut cluster = Cluster::new();
    cluster.outside.failures.store(2, Relaxed);
    let account = Account::named(&cluster.member(), "a\u{202e}b").unwrap();
    cluster.sim.spawn(async move { account.write(Account::add, Then::SetAlarm(SECOND)).await });
    cluster.run_for(SECOND * 5);
    let log = fields.0.lock().unwrap().join(" ");
    assert!(log.contains("entity=account/a\\u{202e}b") && !log.contains('\u{202e}'), "{log}");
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
        crate::logging::capture(tracing_subscriber::registry().with(warnings.clone()));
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

homes::also_in_rows!(
    trace_continues_through_messages_effects_and_their_results,
    handler_span_is_a_child_of_its_callers_on_every_member,
    trace_stays_connected_if_a_filter_hides_the_handlers_span,
    direction_mark_in_a_name_is_escaped_in_the_log,
    many_failing_alarms_cause_one_warning_a_second_on_each_member,
);
