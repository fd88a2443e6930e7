//! Non-blocking logging to stderr from a dedicated thread.
//!
//! Logging never blocks or crashes the agent. If stderr is slow or broken, lines are dropped, and
//! their count is logged once writing succeeds again. Program output first waits for the queue to
//! drain; see [`crate::log_backlog`].

use std::{
    io::{self, Write},
    panic::{self, PanicHookInfo},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use tracing::Metadata;
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

use crate::{
    kinds::command::OUTPUT,
    log_backlog::{Backlog, STDERR_BACKLOG},
    text::{log_filter, log_line},
};

/// The `tracing` target for the agent's own messages.
pub(super) const TARGET: &str = "agent";
/// The default log filter: warnings, member and child events, join progress, the HTTP audit log,
/// key reloads, the end of a store's outage, and program output.
const DEFAULT_FILTER: &str = "warn,agent=info,pogo::cluster=info,pogo::gossip::join=info,pogo::supervisor::join=info,pogo::http=info,pogo::keys=info,pogo::etcd=info,pogo::postgres=info,pogo::redis=info,output=info";
/// Maximum number of bytes queued for writing.
const QUEUE_BYTES: usize = 1024 * 1024;
/// How long to wait for queued lines at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// A cloneable writer that queues lines for the logging thread.
#[derive(Debug, Clone)]
pub(super) struct Log {
    lines: mpsc::Sender<Item>,
    counts: Arc<Counts>,
    /// The queue size, in bytes, above which this writer drops lines.
    capacity: usize,
}

#[derive(Debug)]
struct Counts {
    backlog: Backlog,
    dropped: AtomicUsize,
}

#[derive(Debug)]
enum Item {
    Line(Vec<u8>),
    /// A flush marker, acknowledged once all earlier lines are written.
    Flush(mpsc::Sender<()>),
}

impl Log {
    /// Installs the global logger and a panic hook. The filter comes from `POGO_LOG` or `RUST_LOG`.
    pub(super) fn begin() -> Self {
        let log = Self::to(io::stderr(), STDERR_BACKLOG.clone());
        // An invalid `POGO_LOG` is reported when the settings are loaded, which aborts startup.
        let filter =
            log_filter(DEFAULT_FILTER).unwrap_or_else(|_refused| EnvFilter::new(DEFAULT_FILTER));
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(log.clone());
        // If a global logger is already installed, keep it.
        if subscriber.log_internal_errors(false).try_init().is_ok() {
            panic::set_hook(Box::new(log_panic));
        }
        log
    }

    fn to(mut out: impl Write + Send + 'static, backlog: Backlog) -> Self {
        let (lines, items) = mpsc::channel();
        let counts = Arc::new(Counts { backlog, dropped: AtomicUsize::new(0) });
        let log = Self { lines, counts: Arc::clone(&counts), capacity: QUEUE_BYTES };
        let write = move || {
            for item in items {
                match item {
                    Item::Line(line) => {
                        let dropped = counts.dropped.swap(0, Ordering::Relaxed);
                        let notice = if dropped > 0 {
                            writeln!(out, "{dropped} log lines were dropped")
                        } else {
                            Ok(())
                        };
                        if notice.and_then(|()| out.write_all(&log_line(&line))).is_err() {
                            counts.dropped.fetch_add(dropped + 1, Ordering::Relaxed);
                        }
                        counts.backlog.release(line.len());
                    }
                    // The waiter may have timed out.
                    Item::Flush(written) => drop(written.send(())),
                }
            }
        };
        // If the thread cannot be spawned, run without logging.
        drop(thread::Builder::new().name("log".to_owned()).spawn(write));
        log
    }

    /// Waits up to [`FLUSH_TIMEOUT`] for the queued lines to be written.
    pub(super) fn finish(&self) {
        self.flush_within(FLUSH_TIMEOUT);
    }

    fn flush_within(&self, timeout: Duration) {
        let (written, wait) = mpsc::channel();
        if self.lines.send(Item::Flush(written)).is_ok() {
            let _ = wait.recv_timeout(timeout);
        }
    }
}

/// Each `write` call produces exactly one log line, even if it contains line breaks.
impl Write for Log {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        if !self.counts.backlog.reserve(buf.len(), self.capacity) {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        } else if self.lines.send(Item::Line(buf.to_vec())).is_err() {
            self.counts.backlog.release(buf.len());
        }
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }

    /// Limits program output to half of the queue, so that it cannot crowd out the agent's
    /// messages.
    fn make_writer_for(&self, meta: &Metadata<'_>) -> Self {
        let capacity = if meta.target() == OUTPUT { QUEUE_BYTES / 2 } else { QUEUE_BYTES };
        Self { capacity, ..self.clone() }
    }
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let payload = panic.payload();
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    let place = panic.location().map_or_default(ToString::to_string);
    tracing::error!(target: TARGET, place, reason = text.unwrap_or_default(), "thread panicked");
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use super::*;

    /// A test writer that blocks while its mutex is held.
    #[derive(Clone, Default)]
    struct Gate(Arc<Mutex<Vec<u8>>>);

    impl Write for Gate {
        fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
            let mut text = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            text.extend_from_slice(buf);
            Ok(buf.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn default_filter_shows_the_end_of_an_outage() {
        let filter: tracing_subscriber::filter::Targets = DEFAULT_FILTER.parse().unwrap();

        for store in ["pogo::etcd", "pogo::postgres", "pogo::redis"] {
            assert!(filter.would_enable(store, &tracing::Level::INFO), "{store}");
        }
    }

    #[test]
    fn lines_are_dropped_and_counted_while_output_blocks() {
        let gate = Gate::default();
        let mut log = Log::to(gate.clone(), Backlog::default());
        let closed = gate.0.lock().unwrap();
        let line = [b'x'; 1024];
        for _ in 0..QUEUE_BYTES / 1024 + 7 {
            log.write_all(&line).unwrap();
        }
        drop(closed);
        log.flush_within(Duration::MAX);
        log.write_all(b"last\n").unwrap();
        log.flush_within(Duration::MAX);
        let text = String::from_utf8(gate.0.lock().unwrap().clone()).unwrap();
        assert!(text.contains("7 log lines were dropped"), "{}", text.len());
        assert!(text.ends_with("last\n"));
    }

    #[test]
    fn program_output_cannot_crowd_out_agent_messages() {
        let gate = Gate::default();
        let log = Log::to(gate.clone(), Backlog::default());
        let closed = gate.0.lock().unwrap();
        let mut of_programs = Log { capacity: QUEUE_BYTES / 2, ..log.clone() };
        for _ in 0..QUEUE_BYTES / 1024 {
            of_programs.write_all(&[b'x'; 1024]).unwrap();
        }
        log.clone().write_all(b"a member failed\n").unwrap();
        drop(closed);
        log.flush_within(Duration::MAX);
        let text = String::from_utf8(gate.0.lock().unwrap().clone()).unwrap();
        assert!(text.contains("a member failed") && text.contains("were dropped"));
    }

    #[test]
    fn write_errors_only_drop_lines() {
        struct Full;
        impl Write for Full {
            fn write(&mut self, _buf: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::StorageFull.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut log = Log::to(Full, Backlog::default());
        for _ in 0..10 {
            log.write_all(b"line\n").unwrap();
        }
        log.flush_within(Duration::MAX);
        assert_eq!(log.counts.dropped.load(Ordering::Relaxed), 10);
        assert!(log.counts.backlog.reserve(QUEUE_BYTES, QUEUE_BYTES), "the queue should be empty");
    }
}
