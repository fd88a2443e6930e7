//! A `tracing` subscriber that captures log messages with their targets, fields and spans.

use std::{
    cell::RefCell,
    fmt::{self, Write},
    sync::{Mutex, Once, PoisonError},
};

use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

use crate::cluster::eventually;

/// The log lines of all tests. Global, because drivers log from their own threads.
static LINES: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// The names and fields of all spans. A span's id is its index plus one.
static SPANS: Mutex<Vec<String>> = Mutex::new(Vec::new());

thread_local! {
    static ENTERED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

struct Lines;

struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            write!(self.0, "{value:?}").unwrap();
        } else {
            write!(self.0, " {field}={value:?}").unwrap();
        }
    }
}

impl Subscriber for Lines {
    fn enabled(&self, _metadata: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        let mut text = Message(span.metadata().name().to_owned());
        span.record(&mut text);
        let mut spans = SPANS.lock().unwrap();
        spans.push(text.0 + ": ");
        span::Id::from_u64(spans.len() as u64)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}
    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let span = ENTERED.with_borrow(|entered| entered.last().copied());
        let span = span.map(|id| SPANS.lock().unwrap()[id - 1].clone());
        let mut message = Message(span.unwrap_or_default());
        event.record(&mut message);
        let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push((event.metadata().target().to_owned(), message.0));
    }

    fn enter(&self, span: &span::Id) {
        ENTERED.with_borrow_mut(|entered| entered.push(span.into_u64().try_into().unwrap()));
    }

    fn exit(&self, _span: &span::Id) {
        ENTERED.with_borrow_mut(Vec::pop);
    }
}

/// Starts capturing log lines.
pub(crate) fn listen() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Lines).unwrap());
}

/// Returns the lines that contain `words`.
pub(crate) fn lines(words: &str) -> Vec<String> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    lines.iter().map(|(_, line)| line).filter(|line| line.contains(words)).cloned().collect()
}

/// Waits for a line that contains `words`.
pub(crate) async fn wait_for_line(words: &str) {
    eventually(words, || async { target_of(words) }).await;
}

/// Returns the target of a line that contains `words`, or the number of captured lines as the
/// error.
pub(crate) fn target_of(words: &str) -> Result<String, usize> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    let found = lines.iter().find(|(_, message)| message.contains(words));
    found.map(|(target, _)| target.clone()).ok_or(lines.len())
}
