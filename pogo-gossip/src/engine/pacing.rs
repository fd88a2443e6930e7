//! Flow control for the shared records that a link carries: writes, read replies and forwarding.
//!
//! A link has a window of bytes that the peer has not processed yet. Records that do not fit wait as
//! keys, and their values are looked up when they are sent. Small transfers overtake those queues,
//! and all other messages ignore the window. Anti-entropy and snapshots need no window, because
//! each of their messages is a bounded response to a request.
//!
//! The peer returns credit by answering an empty read, which every released version does after it
//! has processed the preceding messages.
//!
//! Overtaking is safe because records merge in any order. The end of a transfer (its last `Put`, or
//! `Answered`) always follows its own records.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use pogo_core::{
    record::{Record, Stamp},
    time::Timestamp,
};

use super::{
    Engine, LinkId,
    bootstrap::END_OF_ROUND,
    records::{PART, parts},
};
use crate::{
    message::Message,
    peer::{Address, PeerId},
    shared_records::{ScopedKey, SyncMessage, record_bytes},
};

/// Bulk transfers wait while this many bytes are in flight. It allows 14 MB/s at a round-trip time
/// of 150 ms.
const WINDOW: usize = 2 << 20;
/// A transfer of at most this many bytes is small.
const SMALL: usize = 16 << 10;
/// Small transfers wait only while this many bytes are in flight: half of a link's send queue.
const SMALL_WINDOW: usize = 8 << 20;
/// Bytes between two credit probes. It is less than the window, so a full window has a probe.
const PROBE_AFTER: usize = 256 << 10;
/// The id of the empty read that serves as a credit probe. Ordinary reads never use it.
pub(super) const CREDIT: u64 = END_OF_ROUND + 1;

type Records = Vec<(ScopedKey, Record)>;

/// The reason for sending records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The local write with this id.
    Write(u64),
    /// The reply to the peer's read with this id.
    Reply(u64),
    /// Records of another peer, if the cluster is not a full mesh.
    Forward,
}

/// Records that wait for the window, with the stamps that they had at first.
#[derive(Debug)]
struct Transfer {
    purpose: Purpose,
    keys: VecDeque<(ScopedKey, Stamp)>,
}

/// An unanswered credit probe.
#[derive(Debug)]
struct Probe {
    /// The bytes sent since the previous probe.
    bytes: usize,
    /// All writes up to this id precede the probe.
    writes: u64,
}

/// The window and the queues of one link.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The queues take turns, so that a backlog of one kind does not delay the others.
    writes: VecDeque<Transfer>,
    replies: VecDeque<Transfer>,
    forwards: VecDeque<Transfer>,
    turn: u8,
    /// The records sent since `replies` was last empty. A reader that times out and retries would
    /// otherwise lengthen the queue with every attempt.
    replied: BTreeMap<ScopedKey, Stamp>,
    in_flight: usize,
    /// The part of `in_flight` that no probe follows yet.
    unprobed: usize,
    probes: VecDeque<Probe>,
    /// The highest id of a write that was sent completely.
    last_write: u64,
    /// The peer has processed all writes up to this id.
    delivered: u64,
    /// When bulk data last arrived at either end.
    progressed: Option<Timestamp>,
}

impl Pacer {
    /// Returns whether any records wait for the window.
    pub(super) fn has_backlog(&self) -> bool {
        !(self.writes.is_empty() && self.replies.is_empty() && self.forwards.is_empty())
    }

    /// Returns whether a transfer can be sent at once. An empty one always can, or two peers with
    /// full windows could not answer each other's probes.
    fn admits(&self, bytes: usize) -> bool {
        match bytes {
            0 => true,
            1..=SMALL => self.in_flight < SMALL_WINDOW,
            _ => !self.has_backlog() && self.in_flight + bytes <= WINDOW,
        }
    }

    const fn queue(&mut self, purpose: Purpose) -> &mut VecDeque<Transfer> {
        match purpose {
            Purpose::Write(_) => &mut self.writes,
            Purpose::Reply(_) => &mut self.replies,
            Purpose::Forward => &mut self.forwards,
        }
    }

    /// Removes the transfer whose turn it is, unless the window is full.
    fn next_transfer(&mut self) -> Option<Transfer> {
        if self.replies.is_empty() {
            self.replied.clear();
        }
        if self.in_flight >= WINDOW {
            return None;
        }
        (0..3).find_map(|_| {
            self.turn = (self.turn + 1) % 3;
            match self.turn {
                0 => self.writes.pop_front(),
                1 => self.replies.pop_front(),
                _ => self.forwards.pop_front(),
            }
        })
    }

    /// Counts a part that was sent. Returns whether a probe must follow it.
    fn on_sent(&mut self, purpose: Purpose, bytes: usize, more: bool) -> bool {
        if let (Purpose::Write(id), false) = (purpose, more) {
            self.last_write = self.last_write.max(id);
        }
        self.in_flight += bytes;
        self.unprobed += bytes;
        if self.unprobed < PROBE_AFTER {
            return false;
        }
        let writes = match self.writes.front().map(|it| it.purpose) {
            Some(Purpose::Write(waiting)) => self.last_write.min(waiting.saturating_sub(1)),
            Some(Purpose::Reply(_) | Purpose::Forward) | None => self.last_write,
        };
        self.probes.push_back(Probe { bytes: mem::take(&mut self.unprobed), writes });
        true
    }
}

impl<A: Address> Engine<A> {
    /// Sends stored records on each link, as soon as its window allows.
    pub(super) fn send_paced(&mut self, mut links: Vec<LinkId>, purpose: Purpose, all: Records) {
        let bytes = size(&all);
        let mut waiting = Vec::new();
        links.retain(|link| {
            let Some(pacer) = self.links.pacer_mut(*link) else { return false };
            let is_admitted = pacer.admits(bytes);
            if !is_admitted {
                let keys = all.iter().map(|(key, record)| (key.clone(), record.stamp)).collect();
                pacer.queue(purpose).push_back(Transfer { purpose, keys });
                waiting.push(*link);
            }
            is_admitted
        });
        if !links.is_empty() {
            let mut parts = parts(all).into_iter().peekable();
            while let Some(records) = parts.next() {
                self.send_part(&links, purpose, records, parts.peek().is_some());
            }
        }
        for link in waiting {
            self.fill_window(link);
        }
    }

    fn send_part(&mut self, links: &[LinkId], purpose: Purpose, records: Records, more: bool) {
        let bytes = size(&records);
        let message = match purpose {
            Purpose::Write(batch) => Message::Put { batch, records, more },
            Purpose::Reply(_) | Purpose::Forward => {
                Message::Sync(SyncMessage::Records { records, last: false })
            }
        };
        self.send_to_all(links.to_vec(), message);
        for link in links {
            if let (Purpose::Reply(question), false) = (purpose, more) {
                self.send(*link, Message::Answered(question));
            }
            if self.links.pacer_mut(*link).is_some_and(|it| it.on_sent(purpose, bytes, more)) {
                self.send(*link, Message::Get { question: CREDIT, keys: Vec::new() });
            }
        }
    }

    /// Sends waiting records until the window is full.
    fn fill_window(&mut self, link: LinkId) {
        while let Some(mut transfer) = self.links.pacer_mut(link).and_then(Pacer::next_transfer) {
            let Some(records) = self.take_part(link, &mut transfer) else { continue };
            let (purpose, more) = (transfer.purpose, !transfer.keys.is_empty());
            if let Some(pacer) = self.links.pacer_mut(link).filter(|_| more) {
                pacer.queue(purpose).push_front(transfer);
            }
            self.send_part(&[link], purpose, records, more);
        }
    }

    /// Looks up the next part of a transfer. Returns `None` if the transfer is obsolete.
    fn take_part(&mut self, link: LinkId, transfer: &mut Transfer) -> Option<Records> {
        // If a caller relies on the peer having a replaced record, its replacement is sent instead.
        let is_awaited = match transfer.purpose {
            Purpose::Write(id) => self.writes.is_awaited(id, self.links.peer(link)?)?,
            Purpose::Reply(_) => true,
            Purpose::Forward => false,
        };
        let is_reply = matches!(transfer.purpose, Purpose::Reply(_));
        let replied = &mut self.links.pacer_mut(link)?.replied;
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some((key, stamp)) = transfer.keys.pop_front() {
            let record = self.shared.get(&key).filter(|it| is_awaited || it.stamp == stamp);
            let Some(record) = record else { continue };
            if is_reply && replied.get(&key) == Some(&record.stamp) {
                continue;
            }
            bytes += record_bytes(&key, record);
            if bytes > PART && !records.is_empty() {
                transfer.keys.push_front((key, stamp));
                break;
            }
            if is_reply {
                replied.insert(key.clone(), record.stamp);
            }
            records.push((key, record.clone()));
        }
        (transfer.purpose != Purpose::Forward || !records.is_empty()).then_some(records)
    }

    /// Handles the answer to the oldest credit probe.
    pub(super) fn on_credit(&mut self, peer: PeerId, link: LinkId) {
        let Some(pacer) = self.links.pacer_mut(link) else { return };
        let Some(Probe { bytes, writes }) = pacer.probes.pop_front() else { return };
        pacer.in_flight -= bytes;
        pacer.progressed = Some(self.now.mono);
        if writes > pacer.delivered {
            let first = mem::replace(&mut pacer.delivered, writes) + 1;
            self.writes.note_delivery(first..=writes, peer, self.now.mono);
        }
        self.fill_window(link);
    }

    /// Records the arrival of bulk data, which the peer's responses may be queued behind.
    pub(super) fn note_bulk_data(&mut self, link: LinkId, message: &Message<A>) {
        let is_bulk = message.is_partial_frame()
            || matches!(message, Message::Get { question: CREDIT, .. })
            || matches!(
                message,
                Message::Put { records, .. } | Message::Sync(SyncMessage::Records { records, .. })
                    if size(records) > SMALL
            );
        if is_bulk && let Some(pacer) = self.links.pacer_mut(link) {
            pacer.progressed = Some(self.now.mono);
        }
    }

    /// Returns when bulk data last arrived from or at `peer`.
    pub(super) fn last_progress(&self, peer: PeerId) -> Option<Timestamp> {
        self.links.pacers(peer).filter_map(|it| it.progressed).max()
    }

    /// Like [`last_progress`](Self::last_progress), but only while the write `id` is on its way.
    pub(super) fn last_progress_of_write(&self, peer: PeerId, id: u64) -> Option<Timestamp> {
        self.links.pacers(peer).filter(|it| it.delivered < id).filter_map(|it| it.progressed).max()
    }
}

fn size(records: &[(ScopedKey, Record)]) -> usize {
    records.iter().map(|(key, record)| record_bytes(key, record)).sum()
}
