//! Writes the start and end time of each run (a span) to a file, for benchmarks and tests.
//!
//! Each line is a single unbuffered write, so SIGKILL loses no earlier record. Timestamps use the
//! machine's monotonic clock and are comparable across processes.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use pogo::{Child, ChildContext, ChildError, ChildId, Exit, child::AllowList};
use pogo_http::clock::monotonic;
use serde::Serialize;

/// A cloneable writer of run start and end records. The default value discards them.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpanLog(Option<Arc<Log>>);

#[derive(Debug)]
struct Log {
    file: File,
    runs: AtomicU64,
}

#[derive(Debug, Serialize)]
struct Line<'a> {
    child: &'a str,
    /// The sequence number of the run in this process, starting at 1.
    run: u64,
    event: &'static str,
    at_ns: u64,
}

impl SpanLog {
    /// Opens `path` for appending, and creates the file if necessary.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub(crate) fn append_to(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        Ok(Self(Some(Arc::new(Log { file, runs: AtomicU64::new(0) }))))
    }

    fn begin(&self, child: &ChildId) -> Option<Span> {
        let log = Arc::clone(self.0.as_ref()?);
        let run = log.runs.fetch_add(1, Ordering::Relaxed) + 1;
        log.write(child, run, "begin");
        Some(Span { log, child: child.clone(), run })
    }
}

impl Log {
    fn write(&self, child: &ChildId, run: u64, event: &'static str) {
        let at_ns = u64::try_from(monotonic().as_nanos()).unwrap_or(u64::MAX);
        let line = Line { child: child.as_str(), run, event, at_ns };
        let written = serde_json::to_vec(&line).map_err(io::Error::from).and_then(|mut bytes| {
            bytes.push(b'\n');
            (&self.file).write_all(&bytes)
        });
        if let Err(error) = written {
            tracing::error!(%child, run, event, %error, "failed to write to the span file");
        }
    }
}

/// A guard that writes a run's end record when dropped.
#[derive(Debug)]
struct Span {
    log: Arc<Log>,
    child: ChildId,
    run: u64,
}

impl Drop for Span {
    fn drop(&mut self) {
        self.log.write(&self.child, self.run, "end");
    }
}

/// Wraps the child kind `C` and records when each run starts and ends.
#[derive(Debug, Clone)]
pub(crate) struct Recorded<C> {
    child: C,
    spans: SpanLog,
}

impl<C> Recorded<C> {
    /// Wraps `child` so that its runs are recorded in `spans`.
    pub(crate) const fn new(child: C, spans: SpanLog) -> Self {
        Self { child, spans }
    }
}

impl<C: Child> Child for Recorded<C> {
    const KIND: &'static str = C::KIND;
    type Args = C::Args;
    type State = C::State;

    fn allow_list(&self) -> Option<AllowList> {
        self.child.allow_list()
    }

    fn accepts(&self, args: &C::Args) -> Result<(), ChildError> {
        self.child.accepts(args)
    }

    async fn run(&self, args: C::Args, cx: ChildContext<C::State>) -> Exit {
        // Dropped after the child's future, so the end is recorded only after all cleanup.
        let _span = self.spans.begin(cx.id());
        self.child.run(args, cx).await
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::Value;

    use super::*;

    #[test]
    fn run_start_and_end_are_written_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("spans");
        let lines = || -> Vec<Value> {
            let text = fs::read_to_string(&path).unwrap();
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
        };
        let log = SpanLog::append_to(&path).unwrap();
        let child = ChildId::new("a \"b\"").unwrap();
        let first = log.begin(&child);
        assert_eq!(lines().len(), 1);
        let second = log.begin(&child);
        drop((first, second));
        let records: Vec<_> = lines()
            .iter()
            .map(|line| {
                assert_eq!(line["child"], "a \"b\"");
                (line["run"].as_u64().unwrap(), line["event"].as_str().unwrap().to_owned())
            })
            .collect();
        let records: Vec<_> = records.iter().map(|(run, event)| (*run, event.as_str())).collect();
        assert_eq!(records, [(1, "begin"), (2, "begin"), (1, "end"), (2, "end")]);
        let times: Vec<_> = lines().iter().map(|line| line["at_ns"].as_u64().unwrap()).collect();
        assert!(times.is_sorted() && times[0] > 0, "{times:?}");
    }

    #[test]
    fn nothing_is_written_without_a_file() {
        assert!(SpanLog::default().begin(&ChildId::new("a").unwrap()).is_none());
    }
}
