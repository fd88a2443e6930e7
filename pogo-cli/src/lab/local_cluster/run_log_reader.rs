//! Tails the agents' span files, which record the start and end of each run, into a ledger.
//!
//! Each pass reads all files but applies only records older than the start of the pass. Anything
//! that caused those records was written earlier, so the ledger never shows a successor's start
//! without its predecessor's end.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use pogo_http::clock::monotonic;
use serde::Deserialize;

use crate::run_tracker::{Edge, Entry, Ledger, RunKey};

/// The usual delay in detecting that a process exited unexpectedly.
const EXIT_DETECTION_DELAY: Duration = Duration::from_millis(5);
/// The longest such delay on a busy machine. A run that begins this shortly before the detection
/// counts as a successor, because the actual time of the exit is unknown.
const MAX_EXIT_DETECTION_DELAY: Duration = Duration::from_secs(1);

/// An error from reading a span file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpansError {
    /// The file cannot be read.
    #[error("cannot read the span file {path}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A line is not a valid span record.
    #[error("{path} contains an invalid span record: {line:?}")]
    Line {
        /// The path of the file.
        path: PathBuf,
        /// The invalid line.
        line: String,
        /// The parse error.
        source: serde_json::Error,
    },
}

/// Reads the span files of all live agents.
#[derive(Debug)]
pub(super) struct SpanReader {
    ledger: Ledger,
    files: Vec<SpanFile>,
    /// Parsed records that are too recent to apply yet.
    held: Vec<Entry>,
    /// When a kill in progress began. Later records are held back until the exit is recorded.
    dying: Option<Duration>,
    /// Whether [`follow`](Self::follow) is paused.
    pub(super) is_held: bool,
    /// Total number of lines read from the files.
    fetched: usize,
}

#[derive(Debug)]
struct SpanFile {
    process: u64,
    member: Arc<str>,
    path: PathBuf,
    file: File,
    /// When the process's exit was detected.
    ended: Arc<OnceLock<Duration>>,
    /// Bytes read but not yet parsed. The last line may be incomplete.
    rest: Vec<u8>,
}

#[derive(Deserialize)]
struct Line {
    child: String,
    run: u64,
    event: LineEvent,
    at_ns: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum LineEvent {
    Begin,
    End,
}

impl SpanReader {
    pub(super) const fn new(ledger: Ledger) -> Self {
        Self {
            ledger,
            files: Vec::new(),
            held: Vec::new(),
            dying: None,
            is_held: false,
            fetched: 0,
        }
    }

    /// Starts tailing an agent's span file.
    pub(super) fn add(
        &mut self,
        process: u64,
        member: &str,
        path: &Path,
        ended: Arc<OnceLock<Duration>>,
    ) -> Result<(), SpansError> {
        let file = File::open(path).map_err(|source| read_error(path, source))?;
        let path = path.to_owned();
        let member = member.into();
        self.files.push(SpanFile { process, member, path, file, ended, rest: Vec::new() });
        Ok(())
    }

    /// Applies new records, except those of the last [`EXIT_DETECTION_DELAY`], in which an exit may be
    /// undetected.
    pub(super) fn follow(&mut self) -> Result<(), SpansError> {
        if self.is_held {
            return Ok(());
        }
        let is_over = |file: &SpanFile| Some((file.process, *file.ended.get()?));
        while self.dying.is_none()
            && let Some((process, found)) = self.files.iter().find_map(is_over)
        {
            self.end_process(process, found)?;
        }
        self.enter_until(monotonic().saturating_sub(EXIT_DETECTION_DELAY))
    }

    /// Reads new bytes without the cost of parsing them. Returns the total number of lines so far.
    pub(super) fn fetch(&mut self) -> Result<usize, SpansError> {
        for file in &mut self.files {
            self.fetched += file.fetch()?;
        }
        Ok(self.fetched)
    }

    /// Applies all new records to the ledger.
    pub(super) fn pass(&mut self) -> Result<(), SpansError> {
        self.enter_until(monotonic())
    }

    fn enter_until(&mut self, began: Duration) -> Result<(), SpansError> {
        self.fetch()?;
        for file in &mut self.files {
            file.read(&mut self.held)?;
        }
        let until = self.dying.unwrap_or(began);
        let ready: Vec<_> = self.held.extract_if(.., |entry| entry.at <= until).collect();
        if !ready.is_empty() {
            self.ledger.enter(ready);
        }
        Ok(())
    }

    /// Holds back records from now on, because a process is about to be killed.
    pub(super) fn expect_death(&mut self) {
        self.dying.get_or_insert_with(monotonic);
    }

    /// Applies the remaining records of a process that had exited by `at`, and ends its open runs.
    pub(super) fn end_process(&mut self, process: u64, mut at: Duration) -> Result<(), SpansError> {
        self.fetch()?;
        let index = self.files.iter().position(|file| file.process == process);
        if let Some(mut file) = index.map(|index| self.files.swap_remove(index)) {
            file.read(&mut self.held)?;
            // The process exited on its own. Others may have taken over before that was detected.
            if let Some(detected) = file.ended.get().filter(|detected| **detected <= at) {
                at = detected.saturating_sub(MAX_EXIT_DETECTION_DELAY);
            }
        }
        let is_last = |entry: &mut Entry| entry.key.process == process;
        let last: Vec<_> = self.held.extract_if(.., is_last).collect();
        self.ledger.enter(last);
        self.ledger.end_process(process, at);
        self.dying = None;
        self.pass()
    }
}

impl SpanFile {
    /// Reads new bytes and returns the number of lines that they complete.
    fn fetch(&mut self) -> Result<usize, SpansError> {
        let read = self.file.read_to_end(&mut self.rest);
        let read = read.map_err(|source| read_error(&self.path, source))?;
        Ok(self.rest.iter().rev().take(read).filter(|byte| **byte == b'\n').count())
    }

    fn read(&mut self, entries: &mut Vec<Entry>) -> Result<(), SpansError> {
        let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') else { return Ok(()) };
        let (whole, rest) = self.rest.split_at(end + 1);
        let lines = whole.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        // Consume nothing on error, so that the next call reports the same error.
        let read: Vec<_> = lines.map(|line| self.entry(line)).collect::<Result<_, _>>()?;
        entries.extend(read);
        self.rest = rest.to_vec();
        Ok(())
    }

    fn entry(&self, line: &[u8]) -> Result<Entry, SpansError> {
        let Line { child, run, event, at_ns } =
            serde_json::from_slice(line).map_err(|source| SpansError::Line {
                path: self.path.clone(),
                line: String::from_utf8_lossy(line).into_owned(),
                source,
            })?;
        let edge = match event {
            LineEvent::Begin => Edge::Begin,
            LineEvent::End => Edge::End,
        };
        let key = RunKey { process: self.process, run };
        let at = Duration::from_nanos(at_ns);
        Ok(Entry { child, key, member: Arc::clone(&self.member), edge, at })
    }
}

fn read_error(path: &Path, source: io::Error) -> SpansError {
    SpansError::Read { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, io::Write};

    use super::*;

    struct Agent {
        file: tempfile::NamedTempFile,
    }

    impl Agent {
        fn join(reader: &mut SpanReader, process: u64) -> Self {
            let file = tempfile::NamedTempFile::new().unwrap();
            reader.add(process, &format!("m{process}"), file.path(), Arc::default()).unwrap();
            Self { file }
        }

        fn write(&mut self, event: &str, at: Duration) {
            let at_ns = at.as_nanos();
            writeln!(self.file, r#"{{"child":"a","run":1,"event":"{event}","at_ns":{at_ns}}}"#)
                .unwrap();
        }
    }

    fn running(ledger: &Ledger) -> usize {
        ledger.standing(&BTreeSet::from(["a".to_owned()])).running
    }

    #[test]
    fn run_logs_of_several_agents_are_merged() {
        let ledger = Ledger::default();
        let mut reader = SpanReader::new(ledger.clone());
        let mut agents = [1, 2].map(|process| Agent::join(&mut reader, process));
        agents[0].write("begin", monotonic());
        reader.pass().unwrap();
        assert_eq!(ledger.by_member().keys().collect::<Vec<_>>(), ["m1"]);
        agents[0].write("end", monotonic());
        agents[1].write("begin", monotonic());
        reader.pass().unwrap();
        assert_eq!(ledger.by_member().keys().collect::<Vec<_>>(), ["m2"]);
        assert_eq!((running(&ledger), ledger.overlaps()), (1, 0));
    }

    #[test]
    fn partial_line_is_buffered_until_complete() {
        let ledger = Ledger::default();
        let mut reader = SpanReader::new(ledger.clone());
        let mut agent = Agent::join(&mut reader, 1);
        let line = format!(
            "{{\"child\":\"a\",\"run\":1,\"event\":\"begin\",\"at_ns\":{}}}\n",
            monotonic().as_nanos()
        );
        let (head, tail) = line.split_at(20);
        agent.file.write_all(head.as_bytes()).unwrap();
        reader.pass().unwrap();
        assert_eq!(running(&ledger), 0);
        agent.file.write_all(tail.as_bytes()).unwrap();
        reader.pass().unwrap();
        assert_eq!(running(&ledger), 1);
    }

    #[test]
    fn records_read_during_a_kill_are_applied_after_the_process_exits() {
        let ledger = Ledger::default();
        let mut reader = SpanReader::new(ledger.clone());
        let [mut victim, mut successor] = [1, 2].map(|process| Agent::join(&mut reader, process));
        victim.write("begin", monotonic());
        reader.pass().unwrap();
        reader.expect_death();
        let over = monotonic();
        successor.write("begin", monotonic());
        reader.pass().unwrap();
        assert_eq!((running(&ledger), ledger.overlaps()), (1, 0), "the kill is not confirmed yet");
        reader.end_process(1, over).unwrap();
        assert_eq!((running(&ledger), ledger.overlaps()), (1, 0));
        assert_eq!(ledger.by_member().keys().collect::<Vec<_>>(), ["m2"]);
    }

    #[test]
    fn late_detection_of_an_unexpected_exit_counts_no_duplicate() {
        for (delay_ms, is_reaped_first, overlaps) in
            [(200, false, 0), (200, true, 0), (2_000, false, 1)]
        {
            let ledger = Ledger::default();
            let mut reader = SpanReader::new(ledger.clone());
            for process in [1, 2] {
                Agent::join(&mut reader, process).write("begin", monotonic());
            }
            let detected = monotonic() + Duration::from_millis(delay_ms);
            reader.files[0].ended.set(detected).unwrap();
            if is_reaped_first {
                reader.end_process(1, detected + Duration::from_secs(5)).unwrap();
            }
            reader.follow().unwrap();
            assert_eq!((running(&ledger), ledger.overlaps()), (1, overlaps), "{delay_ms} ms");
        }
    }

    #[test]
    fn final_records_of_a_dead_process_are_read() {
        let ledger = Ledger::default();
        let mut reader = SpanReader::new(ledger.clone());
        let [mut victim, mut successor] = [1, 2].map(|process| Agent::join(&mut reader, process));
        reader.expect_death();
        victim.write("begin", monotonic());
        successor.write("begin", monotonic());
        reader.end_process(1, monotonic()).unwrap();
        assert_eq!(ledger.overlaps(), 1, "both runs started before the first process exited");
        assert_eq!(ledger.by_member().keys().collect::<Vec<_>>(), ["m2"]);
    }

    #[test]
    fn invalid_record_is_quoted_in_the_error() {
        let mut reader = SpanReader::new(Ledger::default());
        let mut agent = Agent::join(&mut reader, 1);
        agent.file.write_all(b"panicked at\n").unwrap();
        for _ in ["once", "again"] {
            let error = reader.pass().unwrap_err();
            assert!(error.to_string().contains("panicked at"), "{error}");
        }
    }
}
