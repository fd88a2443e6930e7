//! Bounded in-memory buffers for the recent output of local children.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use pogo_core::id::ChildId;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use super::cluster_logs::merge;
use crate::display::rfc3339;

/// Maximum number of lines kept per child.
pub(crate) const LINES: usize = 1_000;
/// Maximum number of bytes kept per child.
const CHILD_BYTES: usize = 512 * 1024;
/// Maximum number of bytes kept in total. The least recently written buffer is evicted first.
const ALL_BYTES: usize = 64 * 1024 * 1024;
/// Maximum number of lines queued for a client that follows the output.
const FOLLOW_QUEUE: usize = 1_024;

/// The output stream that a line came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[doc(alias = "stream")]
pub enum Pen {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
    /// A message from Pogo about the run, such as its exit status.
    Pogo,
}

/// One line of a child's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// When the line was captured, in RFC 3339 format.
    pub at: String,
    /// The name of the member that ran the child.
    pub member: String,
    /// The id of the run on that member.
    pub run: u64,
    /// The stream that the line came from.
    pub stream: Pen,
    /// The text, without the line terminator.
    pub text: String,
}

/// The recent output of all local children. Clones share the same buffers.
#[derive(Debug, Clone, Default)]
pub struct Output(Arc<Mutex<Buffers>>);

#[derive(Debug, Default)]
struct Buffers {
    by_child: BTreeMap<ChildId, Buffer>,
    bytes: usize,
    /// Total number of lines written, used as a sequence number.
    count: u64,
    /// Children keyed by the sequence number of their latest line, which is the eviction order.
    order: BTreeMap<u64, ChildId>,
}

#[derive(Debug)]
struct Buffer {
    lines: VecDeque<Arc<Line>>,
    bytes: usize,
    written: u64,
    /// The channel to following clients. Created on demand, because it preallocates its capacity.
    readers: Option<broadcast::Sender<Arc<Line>>>,
}

impl Output {
    /// Appends a line to a child's output, evicting old lines if necessary.
    pub fn write(&self, child: &ChildId, (member, run): (&str, u64), stream: Pen, text: String) {
        let at = rfc3339(SystemTime::now());
        let line = Line { at, member: member.to_owned(), run, stream, text };
        self.lock().update(child, |buffer| buffer.add(Arc::new(line)));
    }

    /// Merges lines from a leaving member into a child's output. Followers do not receive them,
    /// because they are not new.
    pub(crate) fn adopt(&self, child: &ChildId, lines: Vec<Line>) {
        self.lock().update(child, |buffer| {
            let own = buffer.lines.drain(..).map(Arc::unwrap_or_clone).collect();
            buffer.bytes = 0;
            for line in merge(lines, own, LINES) {
                buffer.store(Arc::new(line));
            }
        });
    }

    /// Returns the most recently written buffers that fit `max_bytes` together, newest first.
    pub(crate) fn most_recent(&self, max_bytes: usize) -> Vec<(ChildId, Vec<Arc<Line>>)> {
        let all = self.lock();
        let buffers = all.order.values().rev().filter_map(|id| all.by_child.get_key_value(id));
        let mut free = max_bytes;
        buffers
            .filter_map(|(id, buffer)| {
                free = free.checked_sub(buffer.bytes)?;
                Some((id.clone(), buffer.last(LINES)))
            })
            .collect()
    }

    /// Returns a child's latest lines, oldest first, or `None` if it has no output on this member.
    pub(crate) fn last(&self, child: &ChildId, max: usize) -> Option<Vec<Arc<Line>>> {
        self.lock()
            .by_child
            .get(child)
            .filter(|it| !it.lines.is_empty())
            .map(|buffer| buffer.last(max))
    }

    /// Returns a child's latest lines and a receiver for all later lines.
    pub(crate) fn follow(
        &self,
        child: &ChildId,
        max: usize,
    ) -> (Vec<Arc<Line>>, broadcast::Receiver<Arc<Line>>) {
        let mut all = self.lock();
        // Empty buffers are never evicted, so remove those whose followers have disconnected.
        all.by_child.retain(|_, it| {
            !it.lines.is_empty() || it.readers.as_ref().is_some_and(|it| it.receiver_count() > 0)
        });
        let buffer = all.buffer(child);
        let last = buffer.last(max);
        let readers = buffer.readers.get_or_insert_with(|| broadcast::Sender::new(FOLLOW_QUEUE));
        (last, readers.subscribe())
    }

    /// Locks the buffers, ignoring poisoning: a panic can only make the byte counts inaccurate.
    fn lock(&self) -> MutexGuard<'_, Buffers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Buffers {
    fn buffer(&mut self, child: &ChildId) -> &mut Buffer {
        self.by_child.entry(child.clone()).or_insert_with(|| Buffer {
            lines: VecDeque::new(),
            bytes: 0,
            written: 0,
            readers: None,
        })
    }

    /// Changes a child's buffer, and then evicts others if the total is too large.
    fn update(&mut self, child: &ChildId, change: impl FnOnce(&mut Buffer)) {
        self.count += 1;
        let count = self.count;
        let buffer = self.buffer(child);
        let before = buffer.bytes;
        let last = std::mem::replace(&mut buffer.written, count);
        change(buffer);
        let after = buffer.bytes;
        self.order.remove(&last);
        self.order.insert(count, child.clone());
        self.bytes = (self.bytes + after).saturating_sub(before);
        while self.bytes > ALL_BYTES && self.order.len() > 1 {
            let Some((_, oldest)) = self.order.pop_first() else { return };
            let Some(buffer) = self.by_child.get_mut(&oldest) else { return };
            self.bytes = self.bytes.saturating_sub(std::mem::take(&mut buffer.bytes));
            buffer.lines.clear();
            // Keep the entry if clients follow it, so that they receive later lines.
            if buffer.readers.is_none() {
                self.by_child.remove(&oldest);
            }
        }
    }
}

impl Buffer {
    fn add(&mut self, line: Arc<Line>) {
        let is_delivered = |readers: &broadcast::Sender<_>| readers.send(Arc::clone(&line)).is_ok();
        self.readers = self.readers.take().filter(is_delivered);
        self.store(line);
    }

    fn store(&mut self, line: Arc<Line>) {
        self.bytes += size(&line);
        self.lines.push_back(line);
        while self.lines.len() > LINES || self.bytes > CHILD_BYTES {
            let Some(first) = self.lines.pop_front() else { return };
            self.bytes -= size(&first);
        }
    }

    fn last(&self, max: usize) -> Vec<Arc<Line>> {
        self.lines.iter().skip(self.lines.len().saturating_sub(max)).cloned().collect()
    }
}

/// Estimates the memory used by a line, in bytes.
fn size(line: &Line) -> usize {
    line.text.len() + line.member.len() + 128
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> ChildId {
        ChildId::new(text).unwrap()
    }

    fn texts(lines: &[Arc<Line>]) -> Vec<&str> {
        lines.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn last_lines_of_a_child_are_kept() {
        let output = Output::default();
        for number in 0..LINES + 5 {
            output.write(&id("a"), ("m", 1), Pen::Stdout, number.to_string());
        }
        let lines = output.last(&id("a"), usize::MAX).unwrap();
        assert_eq!((lines.len(), lines[0].text.as_str()), (LINES, "5"));
        assert_eq!(texts(&output.last(&id("a"), 2).unwrap()), ["1003", "1004"]);
        assert!(output.last(&id("b"), 2).is_none());
    }

    #[test]
    fn byte_limit_evicts_long_lines() {
        let output = Output::default();
        for _ in 0..100 {
            output.write(&id("a"), ("m", 1), Pen::Stderr, "x".repeat(16 * 1024));
        }
        let lines = output.last(&id("a"), usize::MAX).unwrap();
        assert!((20..40).contains(&lines.len()), "{}", lines.len());
    }

    #[test]
    fn least_recently_written_buffer_is_evicted() {
        let output = Output::default();
        for number in 0..140 {
            for _ in 0..CHILD_BYTES / (16 * 1024) {
                let child = id(&number.to_string());
                output.write(&child, ("m", 1), Pen::Stdout, "x".repeat(16 * 1024 - 200));
            }
            output.write(&id("0"), ("m", 1), Pen::Stdout, "still here".to_owned());
        }
        assert!(output.last(&id("1"), 1).is_none());
        for child in ["0", "139"] {
            assert!(output.last(&id(child), 1).is_some(), "{child}");
        }
        assert!(output.lock().bytes <= ALL_BYTES);
    }

    #[test]
    fn adopted_lines_are_merged_once_and_not_sent_to_followers() {
        let output = Output::default();
        output.write(&id("a"), ("m", 1), Pen::Stdout, "new".to_owned());
        let (own, mut more) = output.follow(&id("a"), 1);
        let at = rfc3339(SystemTime::UNIX_EPOCH);
        let old = Line { at, text: "old".to_owned(), ..Line::clone(&own[0]) };
        for _ in 0..2 {
            output.adopt(&id("a"), vec![old.clone(); 2]);
        }
        assert_eq!(texts(&output.last(&id("a"), LINES).unwrap()), ["old", "old", "new"]);
        assert_eq!(output.lock().bytes, 3 * size(&old));
        assert!(more.try_recv().is_err());
    }

    #[test]
    fn handover_prefers_recent_output_within_its_limit() {
        let output = Output::default();
        for (child, bytes) in [("small", 1), ("old", 1000), ("new", 1000)] {
            output.write(&id(child), ("m", 1), Pen::Stdout, "x".repeat(bytes));
        }
        let children: Vec<_> = output.most_recent(2000).into_iter().map(|(id, _)| id).collect();
        assert_eq!(children, [id("new"), id("small")]);
    }

    #[tokio::test]
    async fn follower_receives_each_line_once() {
        let output = Output::default();
        output.write(&id("a"), ("m", 1), Pen::Stdout, "one".to_owned());
        let (last, mut more) = output.follow(&id("a"), 10);
        output.write(&id("a"), ("m", 1), Pen::Stdout, "two".to_owned());
        assert_eq!(texts(&last), ["one"]);
        assert_eq!(more.recv().await.unwrap().text, "two");
        assert!(more.try_recv().is_err());
    }
}
