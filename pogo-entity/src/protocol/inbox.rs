//! The receiver's side of messages: it stores each result until the sender confirms it.
//!
//! A delayed copy of a confirmed message would look new. It is refused, because its generation predates the confirmation.

use std::collections::BTreeMap;

use pogo_core::id::{BootId, ChildId};
use serde::{Deserialize, Serialize};

use super::{
    barriers::Barriers,
    channel::{Generation, Header, UniqueId},
};

/// An upper bound on the stored size of a row without results.
pub(crate) const ROW_BYTES: usize = 84;
/// The stored size of a start marker. The mark of a harmless channel is smaller.
pub(crate) const MARKER_BYTES: usize = 48;

/// Returns an upper bound on the stored size of a row's sender. Escapes can double the size of an id.
pub(crate) fn sender_bytes(sender: &ChildId) -> usize {
    12 + 2 * sender.as_str().len()
}

/// The generations that one run of a receiver accepts. They need no storage, because the next run accepts none of them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Generations {
    run: UniqueId,
    barriers: Barriers<UniqueId, u64>,
    capacity: usize,
}

impl Generations {
    /// A generation stays valid for a channel until that channel, or `capacity` others, have confirmed messages.
    pub(crate) const fn new(run: UniqueId, capacity: usize) -> Self {
        Self { run, barriers: Barriers::new(0), capacity }
    }

    pub(crate) fn current(&self) -> Generation {
        Generation { run: self.run, count: self.barriers.latest() }
    }

    fn accepts(&self, header: &Header) -> bool {
        header.generation.run == self.run
            && header.generation.count >= self.barriers.required(header.channel)
    }

    fn advance(&mut self, channel: UniqueId) {
        self.barriers.raise(channel, self.barriers.latest() + 1, self.capacity);
    }
}

/// The results of the messages that follow the first `confirmed` ones of a channel.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Row<R> {
    confirmed: u64,
    pub(crate) results: Vec<R>,
    /// Only operators need this. A stored row may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sender: Option<ChildId>,
    /// The start marker: the process that has begun to handle the message after the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    started_by: Option<BootId>,
    /// Whether no run has begun a message after the results without finishing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_harmless: bool,
}

impl<R> Row<R> {
    const fn is_empty(&self) -> bool {
        self.results.is_empty() && self.started_by.is_none()
    }
}

/// What a header has caused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Admission {
    /// Whether the attempt's messages may be handled. Otherwise the sender must pass its gate again.
    pub(crate) is_current: bool,
    /// Whether the inbox has changed.
    pub(crate) has_forgotten: bool,
}

/// The unconfirmed results `R`, by channel.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Inbox<R>(BTreeMap<UniqueId, Row<R>>);

impl<R> Inbox<R> {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks an attempt's generation, and forgets the results that it confirms. A confirmation is never outdated.
    pub(crate) fn admit(&mut self, header: &Header, generations: &mut Generations) -> Admission {
        let is_current = generations.accepts(header);
        let unchanged = Admission { is_current, has_forgotten: false };
        let Some(row) = self.0.get_mut(&header.channel) else { return unchanged };

        if header.confirmed > row.confirmed {
            let count = usize::try_from(header.confirmed - row.confirmed).unwrap_or(usize::MAX);
            // The start marker belongs to the message after the results. It ends if that message is confirmed too.
            row.started_by = row.started_by.filter(|_| count <= row.results.len());
            row.results.drain(..count.min(row.results.len()));
            row.confirmed = header.confirmed;
        } else if header.confirmed < row.confirmed && is_current {
            // The sender was restored from an older state. A refusal would block its channel for ever.
            row.results.clear();
            row.started_by = None;
        } else {
            return unchanged;
        }

        if row.is_empty() {
            self.0.remove(&header.channel);
        }

        // Without its result, a delayed copy of a forgotten message would look new.
        generations.advance(header.channel);
        Admission { is_current, has_forgotten: true }
    }

    /// Returns the results of the first messages of a current attempt. Its other messages are new.
    pub(crate) fn results(&self, header: &Header) -> &[R] {
        self.row(header).map_or(&[], |row| &row.results)
    }

    fn row(&self, header: &Header) -> Option<&Row<R>> {
        // The row is at an earlier position if a refused write has undone the admission.
        self.0.get(&header.channel).filter(|row| row.confirmed == header.confirmed)
    }

    fn row_mut(&mut self, &Header { channel, confirmed, .. }: &Header) -> &mut Row<R> {
        let empty = || Row {
            confirmed,
            results: Vec::new(),
            sender: None,
            started_by: None,
            is_harmless: false,
        };
        self.0.entry(channel).or_insert_with(empty)
    }

    /// Records the result of the first new message. The same commit must store the changes of its handler.
    pub(crate) fn record(&mut self, header: &Header, result: R) {
        let row = self.row_mut(header);
        row.results.push(result);
        row.started_by = None;
    }

    /// Returns the process that has begun to handle the first new message, and has stored no outcome.
    pub(crate) fn started_by(&self, header: &Header) -> Option<BootId> {
        self.row(header)?.started_by
    }

    /// Sets or removes the start marker of the first new message.
    pub(crate) fn set_started_by(&mut self, header: &Header, process: Option<BootId>) {
        let row = self.row_mut(header);
        row.started_by = process;
        if row.is_empty() {
            self.0.remove(&header.channel);
        }
    }

    /// Marks a channel as harmless for the next run. Returns `false` if it has no row, or has a start marker.
    pub(crate) fn mark_harmless(&mut self, channel: UniqueId) -> bool {
        let row = self.0.get_mut(&channel).filter(|row| row.started_by.is_none());
        row.map(|row| row.is_harmless = true).is_some()
    }

    pub(crate) fn is_harmless(&self, channel: UniqueId) -> bool {
        self.0.get(&channel).is_some_and(|row| row.is_harmless)
    }

    /// Removes the marks of all harmless channels, and returns those channels.
    pub(crate) fn take_harmless(&mut self) -> Vec<UniqueId> {
        let rows = self.0.iter_mut();
        rows.filter_map(|(channel, row)| std::mem::take(&mut row.is_harmless).then_some(*channel))
            .collect()
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (UniqueId, &Row<R>)> {
        self.0.iter().map(|(channel, row)| (*channel, row))
    }

    pub(crate) fn lacks_sender(&self, channel: UniqueId) -> bool {
        self.0.get(&channel).is_some_and(|row| row.sender.is_none())
    }

    pub(crate) fn set_sender(&mut self, channel: UniqueId, sender: ChildId) {
        self.0.entry(channel).and_modify(|row| row.sender = Some(sender));
    }

    /// Forgets the results of a sender that will never confirm them, and outdates its delayed attempts.
    pub(crate) fn drop_row(&mut self, channel: UniqueId, generations: Option<&mut Generations>) {
        self.0.remove(&channel);
        if let Some(generations) = generations {
            generations.advance(channel);
        }
    }

    /// Returns an upper bound on the stored size of the rows.
    pub(crate) fn bytes(&self, result_bytes: impl Fn(&R) -> usize) -> usize {
        let results = self.0.values().flat_map(|row| &row.results);
        let senders = self.0.values().filter_map(|row| row.sender.as_ref()).map(sender_bytes);
        let markers =
            self.0.values().filter(|row| row.started_by.is_some() || row.is_harmless).count();

        self.0.len() * ROW_BYTES
            + markers * MARKER_BYTES
            + results.map(result_bytes).chain(senders).sum::<usize>()
    }
}
