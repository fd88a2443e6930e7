//! The sender's side of messages: a stored queue for one receiver.
//!
//! The sender makes one attempt at a time, and always starts with the oldest stored item:
//!
//! 1. It learns the receiver's [`Generation`], unless an earlier receipt has named one.
//! 2. It passes the gate, which proves that no successor has settled these items.
//! 3. It sends a [`Header`] and some items, and stores their results with [`Channel::settle`].
//!
//! The next header confirms those results. An empty channel is deleted once its header has been acknowledged.

use std::{collections::VecDeque, fmt};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// An id that is never used again, in any entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct UniqueId(pub(crate) u128);

/// A point in the history of one run of a receiver. It advances whenever that run forgets messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Generation {
    pub(super) run: UniqueId,
    pub(super) count: u64,
}

/// The position of an attempt in its channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) channel: UniqueId,
    /// The number of messages whose results the sender has stored. The attempt carries the next ones.
    pub(crate) confirmed: u64,
    /// What the sender had learned before it passed the gate.
    pub(crate) generation: Generation,
}

/// The items `T` for one receiver, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Channel<T> {
    id: UniqueId,
    settled: u64,
    items: VecDeque<T>,
}

impl<T> Channel<T> {
    pub(crate) const fn new(id: UniqueId) -> Self {
        Self { id, settled: 0, items: VecDeque::new() }
    }

    pub(crate) const fn id(&self) -> UniqueId {
        self.id
    }

    /// Returns the number of items that have been removed.
    pub(crate) const fn settled(&self) -> u64 {
        self.settled
    }

    pub(crate) const fn items(&self) -> &VecDeque<T> {
        &self.items
    }

    /// Returns the item at `position`, counted from the channel's creation.
    pub(crate) fn item_mut(&mut self, position: u64) -> Option<&mut T> {
        self.items.get_mut(position.checked_sub(self.settled)?.try_into().ok()?)
    }

    pub(crate) fn push(&mut self, item: T) {
        self.items.push_back(item);
    }

    pub(crate) const fn header(&self, generation: Generation) -> Header {
        Header { channel: self.id, confirmed: self.settled, generation }
    }

    /// Returns the item at `position`, counted from the channel's creation, if its result is the next one to store.
    pub(crate) fn awaiting(&self, position: u64) -> Option<&T> {
        self.items.front().filter(|_| position == self.settled)
    }

    /// Removes the oldest item. The same commit must store the changes of its result handler, or park its result.
    pub(crate) fn settle(&mut self) {
        self.settled += u64::from(self.items.pop_front().is_some());
    }

    /// Returns whether the channel can be deleted, given that the receiver has acknowledged `confirmed`.
    pub(crate) fn is_finished(&self, confirmed: u64) -> bool {
        self.items.is_empty() && confirmed == self.settled
    }
}

impl fmt::Display for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Serializes as a string, because few JSON parsers support 128-bit numbers.
impl Serialize for UniqueId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for UniqueId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u128::from_str_radix(&String::deserialize(deserializer)?, 16)
            .map(Self)
            .map_err(Error::custom)
    }
}
