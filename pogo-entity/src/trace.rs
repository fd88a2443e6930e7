//! Runs a handler or an effect in its caller's trace.

use pogo_core::{id::ChildId, invisible::Escaped};
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use tracing::{Id, Instrument, Span, dispatcher};

use crate::{LOG, json::Raw};

/// The stored size of a trace's field name and punctuation.
const FIELD_BYTES: usize = r#","trace":"#.len();

/// The caller's place in its trace. The two strings are the headers of W3C Trace Context.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Caller {
    /// Only a caller on the same member can pass its span.
    #[serde(skip)]
    span: Option<Span>,
    traceparent: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tracestate: String,
}

impl Caller {
    pub(crate) fn current() -> Self {
        let span = Span::current();
        #[cfg(feature = "opentelemetry")]
        let (traceparent, tracestate) = remote::headers(&span).unwrap_or_default();
        #[cfg(not(feature = "opentelemetry"))]
        let (traceparent, tracestate) = <(String, String)>::default();
        Self { span: Some(span), traceparent, tracestate }
    }

    pub(crate) const fn is_untraced(&self) -> bool {
        self.traceparent.is_empty()
    }

    /// Returns the handler that has added an item to its outbox. An invalid trace counts as none.
    pub(crate) fn of_item(trace: Option<&StoredTrace>) -> Self {
        trace
            .and_then(|StoredTrace(json)| serde_json::from_str(json.get()).ok())
            .unwrap_or_default()
    }

    /// Creates the span of a handler.
    pub(crate) fn span(&self, entity: &ChildId, handler: &str) -> HandlerSpan {
        let entity = Escaped(entity);
        self.child_span(
            |parent| tracing::info_span!(target: LOG, parent: parent, "handler", %entity, handler),
        )
    }

    /// Creates a span with `create`, which receives the id of its parent on this member.
    pub(crate) fn child_span(&self, create: impl Fn(Option<Id>) -> Span) -> HandlerSpan {
        #[cfg(feature = "opentelemetry")]
        let context = remote::context(&self.traceparent, &self.tracestate);

        // The id of a span is valid only for its own subscriber.
        let local = self.span.as_ref().and_then(|span| {
            span.with_subscriber(|(id, subscriber)| {
                dispatcher::with_default(subscriber, || create(Some(id.clone())))
            })
        });
        let own = local.unwrap_or_else(|| {
            let span = create(Span::current().id());
            #[cfg(feature = "opentelemetry")]
            remote::set_parent(&span, context.as_ref());
            span
        });

        HandlerSpan {
            own,
            caller: self.span.clone().unwrap_or_else(Span::none),
            #[cfg(feature = "opentelemetry")]
            context,
        }
    }
}

/// The JSON of the [`Caller`] that has added an item to an outbox.
///
/// It has no [`Span`], which would stay open until the item is delivered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredTrace(Raw);

impl StoredTrace {
    /// Returns `None` unless the current span is part of an OpenTelemetry trace.
    pub(crate) fn current() -> Option<Self> {
        if cfg!(not(feature = "opentelemetry")) {
            return None;
        }

        let caller = Some(Caller::current()).filter(|caller| !caller.is_untraced())?;
        Some(Self(to_raw_value(&caller).ok()?.into()))
    }

    /// Returns the bytes that the trace adds to its stored item.
    pub(crate) fn bytes(&self) -> usize {
        FIELD_BYTES + self.0.get().len()
    }
}

/// The span of a handler or an effect, and its parent.
pub(crate) struct HandlerSpan {
    own: Span,
    caller: Span,
    #[cfg(feature = "opentelemetry")]
    context: Option<opentelemetry::Context>,
}

impl HandlerSpan {
    /// Runs `turn` in the span. The parent is entered too, because a filter may hide Pogo's spans from some or all
    /// layers. The spans of the handler then descend directly from the caller's.
    pub(crate) fn around<F: Future>(self, turn: F) -> impl Future<Output = F::Output> {
        let turn = turn.instrument(self.own);
        #[cfg(feature = "opentelemetry")]
        let turn = opentelemetry::trace::FutureExt::with_context(
            turn,
            self.context.unwrap_or_else(opentelemetry::Context::current),
        );
        turn.instrument(self.caller)
    }
}

#[cfg(feature = "opentelemetry")]
mod remote {
    use opentelemetry::{
        Context,
        trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId},
    };
    use tracing::Span;
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    pub(super) fn headers(span: &Span) -> Option<(String, String)> {
        let own = span.context();
        let attached = Context::current();
        let trace = |context: &Context| context.span().span_context().trace_id();
        // In a handler whose span is disabled, only the attached context is in the trace of its caller.
        let is_hidden =
            attached.span().span_context().is_valid() && trace(&attached) != trace(&own);
        let context = if is_hidden { attached } else { own };

        let span = context.span();
        let current = Some(span.span_context()).filter(|candidate| candidate.is_valid())?;
        let parent = format!(
            "00-{}-{}-{:02x}",
            current.trace_id(),
            current.span_id(),
            current.trace_flags()
        );
        Some((parent, current.trace_state().header()))
    }

    pub(super) fn context(traceparent: &str, tracestate: &str) -> Option<Context> {
        parse(traceparent, tracestate).map(|parent| Context::new().with_remote_span_context(parent))
    }

    pub(super) fn set_parent(span: &Span, parent: Option<&Context>) {
        if let Some(parent) = parent {
            // This fails only if the span is disabled or has no OpenTelemetry layer.
            let _is_set = span.set_parent(parent.clone()).is_ok();
        }
    }

    fn parse(traceparent: &str, tracestate: &str) -> Option<SpanContext> {
        let mut parts = traceparent.split('-').skip(1);
        let trace = TraceId::from_hex(parts.next()?).ok()?;
        let span = SpanId::from_hex(parts.next()?).ok()?;
        let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
        Some(SpanContext::new(trace, span, flags, true, tracestate.parse().unwrap_or_default()))
    }
}
