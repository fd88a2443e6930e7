//! A `tracing` subscriber that captures log messages and their targets.

use std::{
    fmt,
    sync::{Mutex, PoisonError},
};

use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

/// The log lines of all tests. Global, because drivers log from their own threads.
static LINES: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

struct Lines;

struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }
}

impl Subscriber for Lines {
    fn enabled(&self, _metadata: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}
    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut message = Message(String::new());
        event.record(&mut message);
        let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push((event.metadata().target().to_owned(), message.0));
    }

    fn enter(&self, _span: &span::Id) {}
    fn exit(&self, _span: &span::Id) {}
}

/// Starts capturing log lines.
pub(crate) fn listen() {
    // Another test may have installed the subscriber already.
    drop(tracing::subscriber::set_global_default(Lines));
}

/// Returns the target of a line that contains `words`, or the number of captured lines as the
/// error.
pub(crate) fn target_of(words: &str) -> Result<String, usize> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    let found = lines.iter().find(|(_, message)| message.contains(words));
    found.map(|(target, _)| target.clone()).ok_or(lines.len())
}
