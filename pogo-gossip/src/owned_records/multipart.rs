//! Splits deltas into parts and reassembles them.
//!
//! The parts are applied atomically, because a partial delta would produce a state that the owner
//! never had.

use std::collections::BTreeMap;

use super::{Change, Delta, MemberChanges, record_layout::Member, replica::Replica};
use crate::{LOG, engine::LinkId, peer::PeerId};

/// Maximum size of a part, in bytes. A single large record may exceed it.
const PART_BYTES: usize = 64 << 10;

/// Maximum number of bytes buffered for reassembly per link.
pub(crate) const DELTA_BYTES: usize = 256 << 20;

/// Approximate encoding overhead per change, in bytes.
const CHANGE_BYTES: usize = 16;

/// Approximate encoding overhead per member, in bytes.
const MEMBER_BYTES: usize = 32;

/// Returns the changes after version `from`, split into one or more parts.
pub(super) fn split(owner: PeerId, from: u64, replica: &Replica) -> Vec<Delta> {
    let to = replica.at();
    let proof = replica.proof();
    let empty = |part| {
        let members = Vec::new();
        let proof = proof.cloned();
        Delta { owner, from, to, part, more: false, members, proof }
    };
    let mut parts = Vec::new();
    let mut last = empty(0);
    let mut size = 0;
    for (key, slot) in replica.since(from) {
        let Member { scope, boot } = &*key.member;
        let change = slot.to_change(key.key.clone());
        let bytes = change_bytes(&change);
        if size + bytes > PART_BYTES && size > 0 {
            let next = empty(last.part + 1);
            parts.push(Delta { more: true, ..std::mem::replace(&mut last, next) });
            size = 0;
        }
        size += bytes;
        match last.members.last_mut() {
            Some(member) if member.scope == *scope && member.boot == *boot => {
                member.changes.push(change);
            }
            Some(_) | None => {
                size += MEMBER_BYTES;
                let scope = scope.clone();
                let boot = *boot;
                last.members.push(MemberChanges { scope, boot, changes: vec![change] });
            }
        }
    }
    parts.push(last);
    parts
}

fn change_bytes(change: &Change) -> usize {
    let key = change.key.as_ref().map_or(0, |it| it.as_str().len());
    key + change.value.as_ref().map_or(0, bytes::Bytes::len) + CHANGE_BYTES
}

fn part_bytes(part: &Delta) -> usize {
    let of = |member: &MemberChanges| {
        MEMBER_BYTES + member.changes.iter().map(change_bytes).sum::<usize>()
    };
    part.members.iter().map(of).sum()
}

/// A partially received delta.
#[derive(Debug)]
struct PartialDelta {
    delta: Delta,
    bytes: usize,
}

/// The result of adding a part.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Joined {
    /// The delta is complete.
    Whole(Delta),
    /// More parts are expected.
    Waiting,
    /// Earlier parts are missing.
    Lost,
}

/// Reassembly buffers for multipart deltas.
#[derive(Debug, Default)]
pub(super) struct Parts {
    partial: BTreeMap<(LinkId, PeerId), PartialDelta>,
    /// Buffered bytes per link.
    waiting: BTreeMap<LinkId, usize>,
}

impl Parts {
    /// Appends a part to the delta being reassembled on `link`.
    pub(super) fn join(&mut self, link: LinkId, part: Delta) -> Joined {
        let before = self.take(link, part.owner);
        let bytes = part_bytes(&part);
        let joined = match before {
            _ if part.part == 0 => PartialDelta { delta: part, bytes },
            Some(mut partial) if partial.is_followed_by(&part) => {
                partial.bytes += bytes;
                partial.delta.part = part.part;
                partial.delta.more = part.more;
                partial.delta.members.extend(part.members);
                partial
            }
            // Report the gap only at the last part, so that the delta is requested again just once.
            Some(_) | None if part.more => return Joined::Waiting,
            Some(_) | None => return Joined::Lost,
        };
        if !joined.delta.more {
            return Joined::Whole(joined.delta);
        }
        let waiting = self.waiting.entry(link).or_default();
        if *waiting + joined.bytes > DELTA_BYTES {
            tracing::warn!(
                target: LOG,
                ?link,
                owner = ?joined.delta.owner,
                "dropped a peer's record update because it exceeds the reassembly buffer limit"
            );
            return Joined::Waiting;
        }
        *waiting += joined.bytes;
        self.partial.insert((link, joined.delta.owner), joined);
        Joined::Waiting
    }

    /// Discards the partial delta of `owner` on `link`.
    pub(super) fn drop_delta(&mut self, link: LinkId, owner: PeerId) {
        self.take(link, owner);
    }

    /// Discards all partial deltas of a closed link.
    pub(super) fn drop_link(&mut self, link: LinkId) {
        self.partial.retain(|(it, _), _| *it != link);
        self.waiting.remove(&link);
    }

    /// Discards the partial deltas of `owner` on all links.
    pub(super) fn drop_owner(&mut self, owner: PeerId) {
        let links: Vec<LinkId> = self.waiting.keys().copied().collect();
        for link in links {
            self.take(link, owner);
        }
    }

    fn take(&mut self, link: LinkId, owner: PeerId) -> Option<PartialDelta> {
        let partial = self.partial.remove(&(link, owner))?;
        if let Some(waiting) = self.waiting.get_mut(&link) {
            *waiting = waiting.saturating_sub(partial.bytes);
            if *waiting == 0 {
                self.waiting.remove(&link);
            }
        }
        Some(partial)
    }
}

impl PartialDelta {
    fn is_followed_by(&self, part: &Delta) -> bool {
        let Delta { from, to, part: last, .. } = self.delta;
        from == part.from && to == part.to && last.checked_add(1) == Some(part.part)
    }
}
