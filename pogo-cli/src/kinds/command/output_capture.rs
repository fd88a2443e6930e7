//! Captures a program's output line by line, for `pogo logs` and the agent's log.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use pogo::{
    ChildContext, ChildId,
    http::{Output, Pen},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader};

/// The log target of program output.
pub(crate) const OUTPUT: &str = "output";
/// Maximum line length in bytes. Longer lines are split.
const MAX_LINE_BYTES: usize = 16 * 1024;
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
        let (child, member) = (cx.id().clone(), cx.member().to_string());
        Self { output: output.clone(), child, member, run: cx.run().get(), tail: Arc::default() }
    }

    /// Returns the id of the child whose output is captured.
    pub(super) const fn child(&self) -> &ChildId {
        &self.child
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
        let (child, run) = (&self.child, self.run);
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

    /// Captures lines from a stream until it ends.
    pub(super) async fn copy(self, pen: Pen, from: impl AsyncRead + Unpin) {
        let mut from = BufReader::new(from);
        let mut waiting = Vec::new();
        // Treat a read error as the end of the stream.
        while from.read_buf(&mut waiting).await.is_ok_and(|read| read > 0) {
            while let Some(line) = first_line(&mut waiting) {
                self.write(pen, line);
            }
        }
        if !waiting.is_empty() {
            self.write(pen, text(&waiting));
        }
    }
}

/// Removes and returns the first line of `waiting` if it is complete or has reached the maximum
/// length.
fn first_line(waiting: &mut Vec<u8>) -> Option<String> {
    let end = waiting.iter().take(MAX_LINE_BYTES).position(|byte| *byte == b'\n');
    let taken = end
        .map(|end| end + 1)
        .or_else(|| (waiting.len() >= MAX_LINE_BYTES).then_some(MAX_LINE_BYTES))?;
    let rest = waiting.split_off(taken);
    Some(text(&std::mem::replace(waiting, rest)))
}

fn text(line: &[u8]) -> String {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_split_at_newlines_and_at_the_length_limit() {
        let mut waiting = b"one\r\n\ntwo".to_vec();
        assert_eq!(first_line(&mut waiting).as_deref(), Some("one"));
        assert_eq!(first_line(&mut waiting).as_deref(), Some(""));
        assert_eq!((first_line(&mut waiting), waiting.as_slice()), (None, &b"two"[..]));
        let mut waiting = vec![b'x'; MAX_LINE_BYTES + 3];
        assert_eq!(first_line(&mut waiting).unwrap().len(), MAX_LINE_BYTES);
        assert_eq!(waiting.len(), 3);
        assert_eq!(text(b"\xff\n"), "\u{fffd}");
    }
}
