//! Splits a program's output into lines of plain text.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::{Instant, timeout_at},
};

/// Maximum line length in bytes. Longer lines are split.
const MAX_LINE_BYTES: usize = 16 * 1024;
/// Minimum free space in the buffer before a read, in bytes.
const READ_BYTES: usize = 8 * 1024;
/// How long to wait for the end of a line before returning the part that has arrived.
const PARTIAL_LINE_DELAY: Duration = Duration::from_secs(1);
/// Maximum length of an escape sequence, in bytes. Anything longer is treated as text.
const MAX_ESCAPE_BYTES: usize = 2 * 1024;
const ESC: u8 = 0x1b;
const BEL: u8 = 0x07;

/// Reads lines that end in LF, CRLF or, as in progress bars, CR.
#[derive(Debug)]
pub(super) struct LineReader<R> {
    /// `None` after the end of the stream.
    source: Option<R>,
    pending: BytesMut,
    /// Whether text has been returned since the last LF. The next LF then adds no empty line.
    is_mid_line: bool,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source: Some(source), pending: BytesMut::new(), is_mid_line: false }
    }

    /// Returns the next line, without its terminator and escape sequences.
    pub(super) async fn next_line(&mut self) -> Option<String> {
        loop {
            let length = self.fill().await?;
            let bytes = self.pending.get(..length)?;
            let text = plain_text(bytes);
            let has_newline = bytes.ends_with(b"\n");
            self.pending.advance(length);
            let is_line = !text.is_empty() || (has_newline && !self.is_mid_line);
            self.is_mid_line = !has_newline && (is_line || self.is_mid_line);
            if is_line {
                return Some(text);
            }
        }
    }

    /// Reads until a whole or partial line is due, and returns its length in bytes.
    async fn fill(&mut self) -> Option<usize> {
        let mut deadline = None;
        loop {
            let head = self.pending.get(..MAX_LINE_BYTES).unwrap_or(&self.pending);
            if let Some(end) = head.iter().position(|byte| matches!(byte, b'\n' | b'\r')) {
                return Some(end + 1);
            }
            let complete = complete_length(head);
            if head.len() == MAX_LINE_BYTES {
                return Some(complete);
            }
            let Some(source) = &mut self.source else {
                return (!head.is_empty()).then_some(head.len());
            };
            self.pending.reserve(READ_BYTES);
            let read = source.read_buf(&mut self.pending);
            let read = if complete == 0 {
                read.await
            } else {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + PARTIAL_LINE_DELAY);
                let Ok(read) = timeout_at(deadline, read).await else { return Some(complete) };
                read
            };
            // Treat a read error as the end of the stream.
            if !read.is_ok_and(|count| count > 0) {
                self.source = None;
            }
        }
    }
}

/// Returns the length of `bytes` without an incomplete character or escape sequence at the end.
fn complete_length(bytes: &[u8]) -> usize {
    let is_incomplete = |rest: &[u8]| {
        let is_partial_character = rest.len() < 4
            && str::from_utf8(rest)
                .is_err_and(|it| it.valid_up_to() == 0 && it.error_len().is_none());
        is_partial_character || matches!(escape(rest), Some(Escape::Incomplete))
    };
    let mut starts = bytes.len().saturating_sub(MAX_ESCAPE_BYTES)..bytes.len();
    starts.find(|start| bytes.get(*start..).is_some_and(is_incomplete)).unwrap_or(bytes.len())
}

/// Removes line terminators and well-formed escape sequences. Other control characters remain, and
/// are escaped when they are displayed.
fn plain_text(mut bytes: &[u8]) -> String {
    let mut text = Vec::with_capacity(bytes.len());
    while let [byte, rest @ ..] = bytes {
        if let Some(Escape::Complete { length }) = escape(bytes) {
            bytes = bytes.get(length..).unwrap_or_default();
            continue;
        }
        if !matches!(byte, b'\n' | b'\r') {
            text.push(*byte);
        }
        bytes = rest;
    }
    String::from_utf8_lossy(&text).into_owned()
}

enum Escape {
    Complete { length: usize },
    Incomplete,
}

/// Recognizes a terminal escape sequence at the start of `bytes`: CSI (colours and cursor movement),
/// OSC (titles and links) or a character set selection (part of `tput sgr0`).
///
/// A terminal's parser would not do, because it hides all text after an unterminated sequence.
fn escape(bytes: &[u8]) -> Option<Escape> {
    let (kind, body) = match bytes {
        [ESC] => return Some(Escape::Incomplete),
        [ESC, kind @ (b'[' | b']' | b'('), body @ ..] => (*kind, body),
        _ => return None,
    };
    let is_parameter = |byte: &&u8| matches!((kind, **byte), (b'[', 0x20..=0x3f) | (b']', 0x20..));
    let parameters = body.iter().take(MAX_ESCAPE_BYTES - 4).take_while(is_parameter).count();
    let terminator = match (kind, body.get(parameters..)?) {
        (_, []) | (b']', [ESC]) => return Some(Escape::Incomplete),
        (b'[', [0x40..=0x7e, ..]) | (b'(', [0x30..=0x7e, ..]) | (b']', [BEL, ..]) => 1,
        (b']', [ESC, b'\\', ..]) => 2,
        _ => return None,
    };
    Some(Escape::Complete { length: 2 + parameters + terminator })
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncWriteExt as _, duplex},
        time::timeout,
    };

    use super::*;

    const STYLED: &str = "\x1b[1;32mé\x1b(B\x1b[m日\x1b]8;;file:///ü\x1b\\🦀\x1b]8;;\x07!";

    async fn lines(bytes: &[u8]) -> Vec<String> {
        let mut reader = LineReader::new(bytes);
        let mut lines = Vec::new();
        while let Some(line) = reader.next_line().await {
            lines.push(line);
        }
        lines
    }

    #[tokio::test]
    async fn all_line_terminators_are_recognized() {
        let lines = lines(b"one\r\n\r\n\n\r1%\r2%\r\x1b[K\n\xff\ntwo\xe6").await;
        assert_eq!(lines, ["one", "", "", "1%", "2%", "\u{fffd}", "two\u{fffd}"]);
    }

    #[tokio::test]
    async fn malformed_escape_sequence_hides_no_text() {
        let text = format!("a\x1bb \x1b[é \x1b]0;{}", "x".repeat(2 * MAX_LINE_BYTES));
        assert_eq!(lines(text.as_bytes()).await.concat(), text);
    }

    #[tokio::test]
    async fn length_limit_splits_no_character_or_escape_sequence() {
        for offset in 0..=STYLED.len() {
            let padding = "x".repeat(MAX_LINE_BYTES - offset);
            let lines = lines(format!("{padding}{STYLED}\n").as_bytes()).await;
            assert!(lines.iter().all(|line| (1..=MAX_LINE_BYTES).contains(&line.len())));
            assert_eq!(lines.concat().strip_prefix(&padding), Some("é日🦀!"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn partial_line_appears_without_splitting_a_character() {
        let (mut program, pipe) = duplex(64);
        let mut reader = LineReader::new(pipe);
        let mut parts = Vec::new();
        for byte in STYLED.bytes().chain(*b"\n") {
            program.write_u8(byte).await.unwrap();
            parts.extend(timeout(2 * PARTIAL_LINE_DELAY, reader.next_line()).await.ok().flatten());
        }
        assert_eq!(parts, ["é", "日", "🦀", "!"]);
    }
}
