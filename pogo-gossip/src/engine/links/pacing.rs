//! Flow control for the shared records that a link carries: writes, read replies and forwarding.
//!
//! A link has a window of bytes that the peer has not processed yet. Records that do not fit wait as
//! keys, and their values are looked up when they are sent. Small transfers overtake those queues,
//! and all other messages ignore the window. Anti-entropy and snapshots need no window, because
//! each of their messages is a bounded response to a request.
//!
//! The peer returns credit by answering an empty read, which it does after it
//! has processed the preceding messages.
//!
//! Overtaking is safe because records merge in any order. The end of a transfer (its last `Put`, or
//! `Answered`) always follows its own records.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    ops::RangeInclusive,
};

use pogo_core::{
    record::{Record, Stamp},
    time::Timestamp,
};

use super::Links;
use crate::{
    engine::{LinkId, env::Env},
    message::Message,
    peer::{Address, PeerId},
    request_id::RequestId,
    shared_records::{ScopedKey, SharedStore, SyncMessage, record_bytes},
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
/// Maximum size of one part of a record batch, in bytes.
const PART: usize = 256 * 1024;

type Records = Vec<(ScopedKey, Record)>;

/// The reason for sending records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Purpose {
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

/// The result of an answered credit probe.
#[derive(Debug)]
pub(in crate::engine) struct Credit {
    /// The ids of the writes that are now known to have reached the peer.
    pub(in crate::engine) delivered: Option<RangeInclusive<u64>>,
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
    fn has_backlog(&self) -> bool {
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

        // The probe must not cover a write that still waits, although a later one has overtaken it.
        let writes = match self.writes.front().map(|transfer| transfer.purpose) {
            Some(Purpose::Write(waiting)) => self.last_write.min(waiting.saturating_sub(1)),
            Some(Purpose::Reply(_) | Purpose::Forward) | None => self.last_write,
        };
        self.probes.push_back(Probe { bytes: mem::take(&mut self.unprobed), writes });
        true
    }
}

impl<A: Address> Links<A> {
    /// Sends stored records on each link whose window allows it, and queues them on the others.
    /// Returns those others, for [`fill_window`](Self::fill_window).
    pub(in crate::engine) fn send_or_queue(
        &mut self,
        mut links: Vec<LinkId>,
        purpose: Purpose,
        all: Records,
        env: &mut Env<A>,
    ) -> Vec<LinkId> {
        let bytes = size(&all);
        let mut waiting = Vec::new();
        links.retain(|link| {
            let Some(pacer) = self.pacer_mut(*link) else { return false };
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
                self.send_part(&links, purpose, records, parts.peek().is_some(), env);
            }
        }
        waiting
    }

    /// Sends waiting records until the window is full. `is_awaited` returns whether a caller still
    /// waits for a write, or `None` if the peer no longer needs it.
    pub(in crate::engine) fn fill_window(
        &mut self,
        link: LinkId,
        shared: &SharedStore,
        is_awaited: impl Fn(u64, PeerId) -> Option<bool>,
        env: &mut Env<A>,
    ) {
        while let Some(mut transfer) = self.pacer_mut(link).and_then(Pacer::next_transfer) {
            let Some(records) = self.take_part(link, &mut transfer, shared, &is_awaited) else {
                continue;
            };

            let purpose = transfer.purpose;
            let more = !transfer.keys.is_empty();
            if let Some(pacer) = self.pacer_mut(link).filter(|_| more) {
                pacer.queue(purpose).push_front(transfer);
            }
            self.send_part(&[link], purpose, records, more, env);
        }
    }

    /// Handles the answer to the oldest credit probe. Returns `None` if there was no such probe.
    pub(in crate::engine) fn on_credit(&mut self, link: LinkId, now: Timestamp) -> Option<Credit> {
        let pacer = self.pacer_mut(link)?;
        let Probe { bytes, writes } = pacer.probes.pop_front()?;
        pacer.in_flight -= bytes;
        pacer.progressed = Some(now);
        let delivered = (writes > pacer.delivered).then(|| pacer.delivered + 1..=writes);
        pacer.delivered = pacer.delivered.max(writes);
        Some(Credit { delivered })
    }

    /// Records the arrival of bulk data, which the peer's responses may be queued behind.
    pub(in crate::engine) fn note_bulk_data(
        &mut self,
        link: LinkId,
        message: &Message<A>,
        now: Timestamp,
    ) {
        let is_bulk = message.is_partial_frame()
            || matches!(message, Message::Get { question, .. } if RequestId::parse(*question) == RequestId::Credit)
            || matches!(
                message,
                Message::Put { records, .. } | Message::Sync(SyncMessage::Records { records, .. })
                    if size(records) > SMALL
            );
        if is_bulk && let Some(pacer) = self.pacer_mut(link) {
            pacer.progressed = Some(now);
        }
    }

    /// Returns whether any records wait for the window of a link to `peer`.
    pub(in crate::engine) fn has_backlog(&self, peer: PeerId) -> bool {
        self.pacers(peer).any(Pacer::has_backlog)
    }

    /// Returns when bulk data last arrived from or at `peer`.
    pub(in crate::engine) fn last_progress(&self, peer: PeerId) -> Option<Timestamp> {
        self.pacers(peer).filter_map(|pacer| pacer.progressed).max()
    }

    /// Like [`last_progress`](Self::last_progress), but only while the write `id` is on its way.
    pub(in crate::engine) fn last_progress_of_write(
        &self,
        peer: PeerId,
        id: u64,
    ) -> Option<Timestamp> {
        self.pacers(peer)
            .filter(|pacer| pacer.delivered < id)
            .filter_map(|pacer| pacer.progressed)
            .max()
    }

    fn send_part(
        &mut self,
        links: &[LinkId],
        purpose: Purpose,
        records: Records,
        more: bool,
        env: &mut Env<A>,
    ) {
        let bytes = size(&records);
        let message = match purpose {
            Purpose::Write(batch) => Message::Put { batch, records, more },
            Purpose::Reply(_) | Purpose::Forward => {
                Message::Sync(SyncMessage::Records { records, last: false })
            }
        };
        self.send_to_all(links.to_vec(), message, env);

        for link in links {
            if let (Purpose::Reply(question), false) = (purpose, more) {
                self.send(*link, Message::Answered(question), env);
            }
            if self.pacer_mut(*link).is_some_and(|pacer| pacer.on_sent(purpose, bytes, more)) {
                self.send(*link, Message::empty_read(RequestId::Credit), env);
            }
        }
    }

    /// Looks up the next part of a transfer. Returns `None` if the transfer is obsolete.
    fn take_part(
        &mut self,
        link: LinkId,
        transfer: &mut Transfer,
        shared: &SharedStore,
        is_awaited: impl Fn(u64, PeerId) -> Option<bool>,
    ) -> Option<Records> {
        // If a caller relies on the peer having a replaced record, its replacement is sent instead.
        let is_awaited = match transfer.purpose {
            Purpose::Write(id) => is_awaited(id, self.peer(link)?)?,
            Purpose::Reply(_) => true,
            Purpose::Forward => false,
        };
        let is_reply = matches!(transfer.purpose, Purpose::Reply(_));
        let replied = &mut self.pacer_mut(link)?.replied;

        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some((key, stamp)) = transfer.keys.pop_front() {
            let record = shared.get(&key).filter(|stored| is_awaited || stored.stamp == stamp);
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

    fn pacer_mut(&mut self, id: LinkId) -> Option<&mut Pacer> {
        self.by_id.get_mut(&id).map(|link| &mut link.pacer)
    }

    /// Returns the flow control state of each link to `peer`.
    fn pacers(&self, peer: PeerId) -> impl Iterator<Item = &Pacer> {
        let links = self.by_peer.get(&peer).into_iter().flatten();
        links.filter_map(|id| self.by_id.get(id)).map(|link| &link.pacer)
    }
}

/// Splits records into parts that each fit in a frame.
pub(in crate::engine) fn parts(records: Vec<(ScopedKey, Record)>) -> Vec<Vec<(ScopedKey, Record)>> {
    if records.iter().map(|(key, record)| record_bytes(key, record)).sum::<usize>() <= PART {
        return vec![records];
    }

    let mut parts: Vec<Vec<_>> = vec![Vec::new()];
    let mut size = 0;
    for (key, record) in records {
        let len = record_bytes(&key, &record);
        if size > 0 && size + len > PART {
            parts.push(Vec::new());
            size = 0;
        }
        size += len;
        if let Some(part) = parts.last_mut() {
            part.push((key, record));
        }
    }
    parts
}

fn size(records: &[(ScopedKey, Record)]) -> usize {
    records.iter().map(|(key, record)| record_bytes(key, record)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{Peers, env, key, link, peer, record};

    #[test]
    fn credit_reports_delivered_writes_and_reopens_the_window() {
        let mut links = Peers::linked(&[2]).links;
        let mut env = env();
        let mut shared = SharedStore::default();
        let large = record(1, &"x".repeat(WINDOW / 3));
        for (id, name) in [(1, "a"), (2, "b"), (3, "c")] {
            shared.merge_copy(&key(name), &large);
            let records = vec![(key(name), large.clone())];
            let waiting = links.send_or_queue(vec![link(2)], Purpose::Write(id), records, &mut env);
            assert_eq!(waiting.is_empty(), id < 3);
        }
        assert!(links.has_backlog(peer(2)));
        assert_eq!(links.on_credit(link(2), env.now.mono).unwrap().delivered, Some(1..=1));
        links.fill_window(link(2), &shared, |_, _| Some(true), &mut env);
        assert!(!links.has_backlog(peer(2)));
    }
}
