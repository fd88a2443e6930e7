//! Captures a program's output line by line, for `pogo logs` and the agent's log.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use pogo::{
    ChildContext, ChildId,
    http::{Output, Pen},
};
use tokio::{io::AsyncRead, task::coop::consume_budget};
use tracing::Level;

use super::output_lines::LineReader;
use crate::log_backlog::STDERR_BACKLOG;

/// The log target of program output.
pub(crate) const OUTPUT: &str = "output";
/// Maximum number of lines that [`OutputCapture::last_lines`] returns.
const TAIL_LINES: usize = 20;
/// Maximum length of each of those lines, in bytes.
const TAIL_LINE_BYTES: usize = 200;

/// Captures the output of one run.
#[derive(Debug, Clone)]
pub(super) struct OutputCapture {
    output: Output,
    child: ChildId,
    member: String,
    run: u64,
    tail: Arc<Mutex<VecDeque<String>>>,
}

impl OutputCapture {
    pub(super) fn new<S>(output: &Output, cx: &ChildContext<S>) -> Self {
        let child = cx.id().clone();
        let member = cx.member().to_string();
        Self { output: output.clone(), child, member, run: cx.run().get(), tail: Arc::default() }
    }

    /// Returns the program's last lines in this run, oldest first. Long lines are truncated.
    pub(super) fn last_lines(&self) -> Vec<String> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    fn push_tail(&self, text: &str) {
        let head = (0..=text.len().min(TAIL_LINE_BYTES)).rev().find_map(|end| text.get(..end));
        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        if tail.len() == TAIL_LINES {
            tail.pop_front();
        }
        tail.extend(head.map(str::to_owned));
    }

    /// Writes one line to the agent's log and the output buffer.
    pub(super) fn write(&self, pen: Pen, text: String) {
        let child = &self.child;
        let run = self.run;
        let stream = match pen {
            Pen::Stdout => "stdout",
            Pen::Stderr => "stderr",
            Pen::Pogo => "pogo",
        };
        tracing::info!(target: OUTPUT, %child, run, stream, "{text}");
        if pen != Pen::Pogo {
            self.push_tail(&text);
        }
        self.output.write(&self.child, (&self.member, self.run), pen, text);
    }

    /// Writes a warning about the run to the agent's log and the output buffer.
    pub(super) fn warn(&self, text: &str) {
        let child = &self.child;
        tracing::warn!(target: "pogo::command", %child, "{text}");
        self.output.write(child, (&self.member, self.run), Pen::Pogo, format!("warning: {text}"));
    }

    /// Captures lines from a stream until it ends.
    pub(super) async fn copy(self, pen: Pen, from: impl AsyncRead + Unpin) {
        let mut lines = LineReader::new(from);
        while let Some(line) = lines.next_line().await {
            // One read can return thousands of lines, so let other tasks run in between.
            consume_budget().await;
            if tracing::enabled!(target: OUTPUT, Level::INFO) {
                STDERR_BACKLOG.ready().await;
            }
            self.write(pen, line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_lines_are_bounded_and_only_from_the_program() {
        let capture = OutputCapture {
            output: Output::default(),
            child: "job".parse().unwrap(),
            member: "a".to_owned(),
            run: 1,
            tail: Arc::default(),
        };
        let text = "line\n".repeat(30) + &"日".repeat(100);
        capture.clone().copy(Pen::Stderr, text.as_bytes()).await;
        capture.write(Pen::Pogo, "ended".to_owned());
        let lines = capture.last_lines();
        assert_eq!((lines.len(), lines.last()), (TAIL_LINES, Some(&"日".repeat(66))));
    }
}
