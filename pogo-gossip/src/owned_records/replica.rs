//! A replica of one peer's records, with the per-record versions needed to build deltas.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use indexmap::{IndexMap, map::Entry};
use pogo_core::capacity;
use rustc_hash::FxBuildHasher;

use super::{
    Change, MemberChanges, OwnedKey,
    change_order::{Log, SlotKind},
    record_layout::{Member, Slot, SlotKey, SlotKeys},
    signature::{CHANGES_PER_SIGNATURE, RecordSignature, Signer, Written},
};
use crate::peer::PeerId;

/// Number of removals to retain, in addition to one per live record.
const REMOVALS: usize = 4096;

/// An incoming change.
struct Arrival {
    key: SlotKey,
    number: u64,
    value: Option<Bytes>,
    proof: Option<RecordSignature>,
}

/// The records of one peer.
#[derive(Debug, Default)]
pub(super) struct Replica {
    at: u64,
    /// Replicas older than this version need a full snapshot, because removals up to it were
    /// pruned.
    floor: u64,
    slots: IndexMap<SlotKey, Slot, FxBuildHasher>,
    keys: SlotKeys,
    log: Log,
    /// The owner's signature for the current version.
    proof: Option<RecordSignature>,
}

fn known<'a>(entry: &'a Entry<'_, SlotKey, Slot>) -> Option<&'a Slot> {
    match entry {
        Entry::Occupied(entry) => Some(entry.get()),
        Entry::Vacant(_) => None,
    }
}

/// Stores a slot and records the change in `log`.
fn put(log: &mut Log, entry: Entry<'_, SlotKey, Slot>, slot: Slot) {
    log.set(entry.index(), slot.kind(), slot.number);
    entry.insert_entry(slot);
}

impl Replica {
    pub(super) const fn at(&self) -> u64 {
        self.at
    }

    pub(super) const fn proof(&self) -> Option<&RecordSignature> {
        self.proof.as_ref()
    }

    pub(super) fn get(&self, key: &OwnedKey) -> Option<Bytes> {
        self.slots.get(&SlotKeys::default().make(key.clone()))?.to_value()
    }

    /// Returns the records in key order.
    pub(super) fn records(&self) -> impl Iterator<Item = (OwnedKey, Bytes)> {
        self.since(0).into_iter().filter_map(|(key, slot)| Some((key.to_key(), slot.to_value()?)))
    }

    /// Returns the base version of a delta for a replica at `theirs`, or 0 if it needs a snapshot.
    pub(super) const fn delta_base(&self, theirs: u64) -> u64 {
        if theirs < self.floor { 0 } else { theirs }
    }

    /// Returns the slots changed after `from`, in key order. For 0, returns all records without
    /// removals.
    pub(super) fn since(&self, from: u64) -> Vec<(&SlotKey, &Slot)> {
        let mut changed: Vec<_> = if from == 0 {
            self.slots.iter().filter(|(_, slot)| slot.kind() == SlotKind::Present).collect()
        } else {
            self.log.after(from).filter_map(|index| self.slots.get_index(index)).collect()
        };
        changed.sort_by_key(|(key, _)| *key);
        changed
    }

    /// Applies local updates under the next version, skipping unchanged values. Returns the
    /// version.
    pub(super) fn publish(&mut self, updates: Vec<(OwnedKey, Option<Bytes>)>) -> u64 {
        let number = self.at.saturating_add(1);
        for (key, value) in updates {
            let entry = self.slots.entry(self.keys.make(key));
            if known(&entry).and_then(Slot::value) != value.as_deref() {
                self.at = number;
                put(&mut self.log, entry, Slot::new(number, value.as_ref(), None));
            }
        }
        self.forget_removals();
        self.at
    }

    /// Signs the changes made after version `from`.
    pub(super) fn sign_changes(&mut self, owner: PeerId, from: u64, signer: &dyn Signer) {
        let changed: Vec<SlotKey> =
            self.since(from).into_iter().map(|(key, _)| key.clone()).collect();
        for keys in changed.chunks(CHANGES_PER_SIGNATURE) {
            let slots = keys.iter().filter_map(|key| self.slots.get_key_value(key));
            let written: Vec<Written<'_>> = slots
                .map(|(SlotKey { member, key }, slot)| Written {
                    scope: &member.scope,
                    boot: member.boot,
                    key: key.as_ref(),
                    number: slot.number,
                    value: slot.value(),
                })
                .collect();
            let proof = signer.sign(owner, self.at, &written);
            for key in keys {
                if let Some(slot) = self.slots.get_mut(key) {
                    slot.proof = Some(proof.clone());
                }
            }
            self.proof = Some(proof);
        }
    }

    /// Advances the replica to version `to` and returns the records that changed.
    pub(super) fn advance(
        &mut self,
        from: u64,
        to: u64,
        proof: Option<RecordSignature>,
        members: Vec<MemberChanges>,
    ) -> Vec<(OwnedKey, Option<Bytes>)> {
        let mut arrivals = Vec::new();
        for MemberChanges { scope, boot, changes } in members {
            let member = self.keys.share(Member { scope, boot });
            arrivals.extend(changes.into_iter().map(|Change { key, number, value, proof }| {
                let key = SlotKey { member: Arc::clone(member), key };
                Arrival { key, number, value, proof }
            }));
        }
        let mut updates = if from == 0 { self.replace(&arrivals, to) } else { Vec::new() };
        let dropped = updates.len();
        updates.reserve(arrivals.len());
        self.slots.reserve(capacity::before_batch(self.slots.len(), arrivals.len()));
        // In version order, each change is a constant-time append to the log.
        arrivals.sort_by_key(|it| it.number);
        for Arrival { key, number, value, proof } in arrivals {
            let entry = self.slots.entry(key);
            let known = known(&entry);
            if known.is_some_and(|it| it.number >= number) {
                continue;
            }
            let slot = Slot::new(number, value.as_ref(), proof);
            if known.and_then(Slot::value) != slot.value() {
                updates.push((entry.key().to_key(), value));
            }
            put(&mut self.log, entry, slot);
        }
        updates.split_at_mut(dropped).1.sort_by(|(one, _), (other, _)| one.cmp(other));
        // The vector may sit in an event queue, so release excess capacity.
        updates.shrink_to(2 * updates.len());
        self.at = to;
        self.proof = proof;
        self.forget_removals();
        updates
    }

    /// Removes the records that are absent from a snapshot and returns them. Also clears the
    /// removal history before version `to`.
    fn replace(&mut self, named: &[Arrival], to: u64) -> Vec<(OwnedKey, Option<Bytes>)> {
        let named: BTreeSet<&SlotKey> = named.iter().map(|it| &it.key).collect();
        let present = self.since(0).into_iter().map(|(key, _)| key);
        let gone: Vec<SlotKey> = present.filter(|key| !named.contains(key)).cloned().collect();
        for key in &gone {
            if let Some(index) = self.slots.get_index_of(key) {
                self.forget(index);
            }
        }
        while let Some((_, index)) = self.log.oldest_removal() {
            self.forget(index);
        }
        self.floor = to;
        gone.iter().map(|key| (key.to_key(), None)).collect()
    }

    /// Removes a slot and moves the last slot into its position.
    fn forget(&mut self, index: usize) {
        self.slots.swap_remove_index(index);
        self.log.swap_remove(index);
    }

    /// Prunes the oldest removals if there are too many. Replicas that missed them then need a
    /// snapshot.
    fn forget_removals(&mut self) {
        while self.log.count(SlotKind::Removed) > REMOVALS + self.log.count(SlotKind::Present) {
            let Some((number, index)) = self.log.oldest_removal() else { return };
            self.forget(index);
            self.floor = self.floor.max(number);
        }
    }
}
