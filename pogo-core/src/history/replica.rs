//! One member's knowledge of a child's stored state.
//!
//! Every member knows the history of the stored entry. A member keeps the entry's value only if it wrote the entry or
//! has an instance of the child. It writes that *copy* back whenever the backend holds something that the copy replaces.

use bytes::Bytes;

use super::{
    Branch, Content, Entry, History, Life, SpecPosition,
    entry::{deleted_until, deletion_of, live},
};
use crate::{
    id::{Kind, StateSequence},
    membership::Expect,
    mutant::is_mutated,
    record::{Record, Stamp, Version},
};

/// What a member knows about a child when it receives an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observer {
    /// The child's current life. If the child has ended, this excludes all its versions.
    pub(crate) life: Life,
    /// Whether the child exists and has not ended.
    pub(crate) is_live: bool,
    /// Whether the member keeps the values that it receives.
    pub(crate) keeps_value: bool,
    /// Whether the stored entry stays if it [has continued](has_continued) without this member's copy.
    pub(crate) defers_to_store: bool,
}

/// What a start would inherit now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Inheritance {
    pub(crate) state: Option<Bytes>,
    /// Whether newer state was written, but has not been found.
    pub(crate) is_behind: bool,
    /// Whether the backend has lost that state, so that only another member can write it back.
    pub(crate) is_lost: bool,
}

/// One member's knowledge of the record `state/<id>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Replica {
    /// The stamp of the record that the backend is known to have.
    stamp: Option<Stamp>,
    /// The stored entry, or the copy that must replace the stored record.
    head: Option<Entry>,

    /// A checkpoint that the backend has lost, and of which this member has no copy.
    lost: Option<Box<Entry>>,
    /// The highest sequence number that was announced, and the highest that a run no longer waits for.
    announced: u64,
    waived: u64,
    /// The highest sequence number seen or issued.
    pub(super) highest: u64,
    /// The highest rank of an operator's choice that was seen. The backend may have lost that entry.
    pub(crate) highest_decision: u32,
    /// The last entry that this member issued.
    pub(super) own: Option<(Branch, u64)>,
    /// The number of holders that have crashed since `head` was written.
    pub(super) failovers: u8,
    /// The size of the stored record, for flow control.
    pub(crate) stored_bytes: usize,
}

impl Replica {
    pub(crate) const fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    /// Returns the newest entry, unless it belongs to a life before `life`.
    pub(crate) fn head(&self, life: Life) -> Option<&Entry> {
        self.head.as_ref().filter(|head| !life.excludes(head.history.life))
    }

    /// Returns the end of a life, if the stored record is the tombstone of one.
    pub(crate) fn deleted_until(&self) -> Option<SpecPosition> {
        deleted_until(self.stamp?.version)
    }

    /// Returns whether the backend may have state of any life for the child.
    pub(crate) fn has_state(&self) -> bool {
        self.head.as_ref().is_some_and(Entry::has_state) || self.awaited().is_some()
    }

    /// Returns whether this member has the value of the newest entry.
    pub(crate) fn has_copy(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.value.is_some())
    }

    /// Returns whether this member needs the value of the stored `entry`: to inherit it, or to retain it if it loses.
    pub(crate) fn needs_value(&self, entry: &Entry, observer: Observer) -> bool {
        match self.head(observer.life) {
            Some(head) if head.history.contains(&entry.history) => false,
            Some(head) if head.is_complete() && !entry.history.replaces(&head.history) => true,
            Some(_) | None => observer.keeps_value,
        }
    }

    /// Applies a record from the backend. `entry` is `None` for a tombstone. Returns an entry that must be retained.
    pub(crate) fn observe(
        &mut self,
        stamp: Stamp,
        entry: Option<Entry>,
        observer: Observer,
    ) -> Option<Entry> {
        if Some(stamp) < self.stamp {
            return None;
        }
        self.stamp = Some(stamp);

        let Some(mut entry) = entry else {
            // In stored data without histories, a tombstone can also mean that a handover was consumed.
            let survives = |head: &Entry| match deleted_until(stamp.version) {
                Some(end) => {
                    head.value.is_some() && !head.history.is_derived() && head.history.life.at > end
                }
                None => head.content == Content::Checkpoint && outlasts(head, observer),
            };

            self.head.take_if(|head| !survives(head));
            self.lost = None;
            return None;
        };

        entry.missing.take_if(|missing| self.has_everything_acknowledged(missing));

        let missing = entry.missing_checkpoint();
        let loser = self.contest(entry, observer, true);
        let is_behind = |missing: &Entry| {
            self.head(observer.life).is_some_and(|head| missing.history.replaces(&head.history))
        };
        if let Some(missing) = missing.filter(is_behind) {
            self.note_loss(missing);
        }
        loser
    }

    /// Returns whether this member has issued `missing` itself and still has its copy. If that is older, the run has
    /// never learned that `missing` was stored.
    fn has_everything_acknowledged(&self, missing: &History) -> bool {
        let is_own = |(branch, sequence): (Branch, u64)| {
            branch == missing.branch && sequence >= missing.position.sequence
        };
        let is_copy = |head: &Entry| head.content != Content::Missing && head.is_complete();

        self.own.is_some_and(is_own) && self.head.as_ref().is_some_and(is_copy)
    }

    /// Remembers that the backend has lost `entry`, unless a newer one is known to be lost.
    fn note_loss(&mut self, entry: Entry) {
        if self.lost.as_ref().is_none_or(|lost| !lost.history.replaces(&entry.history)) {
            self.lost = Some(Box::new(Entry { value: None, ..entry }));
        }
    }

    /// Applies an entry of this member, which the backend may already have replaced or may not have yet. Returns an entry
    /// that must be retained.
    pub(crate) fn observe_own(&mut self, entry: Entry, observer: Observer) -> Option<Entry> {
        self.contest(entry, Observer { keeps_value: true, ..observer }, false)
    }

    /// Makes the better of `entry` and the head the new head. `is_stored` means that the backend has `entry`.
    fn contest(&mut self, entry: Entry, observer: Observer, is_stored: bool) -> Option<Entry> {
        self.highest = self.highest.max(entry.history.position.sequence);
        self.highest_decision = self.highest_decision.max(entry.history.position.decisions);

        let is_current = |candidate: &Entry| !observer.life.excludes(candidate.history.life);
        let Some(mut head) = self.head.take().filter(is_current) else {
            self.adopt(entry, observer);
            return None;
        };

        let is_same_entry =
            head.history.contains(&entry.history) && entry.history.contains(&head.history);
        if is_same_entry {
            let keeps_value = observer.keeps_value || head.value.is_some();
            if is_stored || head.value.is_none() {
                // The summary of the head has no value, and must not discard this member's copy.
                let copy = head.value.filter(|_| head.version.hash == entry.version.hash);
                head = Entry { value: entry.value.or(copy).filter(|_| keeps_value), ..entry };
            }
            self.head = Some(head);
            return None;
        }

        let is_stale = !is_current(&entry);
        let (stored, copy) = if is_stored { (&entry, &head) } else { (&head, &entry) };
        let store_wins = (observer.defers_to_store && has_continued(stored, copy))
            || (is_stored && keeps_marker(stored, copy, observer));
        let entry_wins =
            !is_stale && if store_wins { is_stored } else { entry.history.replaces(&head.history) };

        // A record without a history does not say whether a stop preceded it.
        let may_write_back = head.is_complete()
            && (is_stale || !entry.history.is_derived() || outlasts(&head, observer));
        if !is_stale && (entry_wins || may_write_back) {
            // A start need not wait for the loser, even if a release or an idle mark announces it.
            let loser = if entry_wins { &head } else { &entry };
            self.waived = self.waived.max(loser.history.position.sequence);
        }

        if !entry_wins && (may_write_back || !is_stored) {
            let loser = Some(entry).filter(|entry| !is_stale && is_fork(entry, &head));
            self.head = Some(head);
            return loser;
        }

        // If `entry` has lost, it still becomes the head, because this member cannot write the winner back.
        let is_fork = entry_wins && is_fork(&head, &entry);
        if !entry_wins && head.content == Content::Checkpoint {
            self.note_loss(head.clone());
        }
        self.adopt(entry, observer);
        is_fork.then_some(head)
    }

    fn adopt(&mut self, mut entry: Entry, observer: Observer) {
        let is_current = !observer.life.excludes(entry.history.life);
        let is_older = |lost: &Entry| {
            entry.content == Content::Missing
                || !is_current
                || (lost.history.contains(&entry.history) && lost.history.replaces(&entry.history))
        };
        self.lost.take_if(|lost| !is_older(lost));

        entry.value.take_if(|_| !(observer.keeps_value && is_current));
        self.head = Some(entry);
        self.failovers = 0;
    }

    /// Forgets the stored stamp, because the backend may have gone back to an older record.
    pub(crate) const fn roll_back(&mut self) {
        self.stamp = None;
    }

    /// Records that the backend has no record, although the child has not ended.
    pub(crate) fn observe_absence(&mut self) {
        self.stamp = None;

        // A head that this member can reproduce stays, so that `repair` writes it back.
        let dropped = self.head.take_if(|head| !(head.is_complete() && head.is_significant()));
        let is_lost =
            |entry: &Entry| matches!(entry.content, Content::Checkpoint | Content::Missing);
        if let Some(dropped) = dropped.filter(is_lost) {
            self.note_loss(dropped);
        }
    }

    /// Returns whether the known entry was written under the child's latest start, so that no stop can have deleted it.
    pub(crate) fn is_of_latest_start(&self, life: Life) -> bool {
        let known = self.head(life).or(self.lost.as_deref());
        known.is_some_and(|entry| life.continues(entry.history.life))
    }

    /// Returns the write that repairs the backend: the copy, or else a marker that a checkpoint is missing.
    pub(crate) fn repair(&self, life: Life, has_cas: bool) -> Option<(Record, Expect)> {
        let stored = self.stamp.map(|stamp| stamp.version);
        let mut entry = match (self.head(life), self.lost(life)) {
            (Some(head), Some(lost)) if understates(head, lost) => lost.to_marker()?,
            (Some(head), _) if Some(head.version) == stored => return None,
            (Some(head), _) => head.clone(),
            (None, lost) => lost?.to_marker()?,
        };
        entry.raise_above(stored);

        // A conflict shows an entry that was stored in the meantime, which may have to be retained.
        let expect = self.stamp.map_or(Expect::Absent, Expect::Exactly);
        Some((entry.to_record()?, if has_cas { expect } else { Expect::Newer }))
    }

    /// Returns the tombstone that deletes the stored entry, if the entry belongs to a life before `life`. If the child
    /// `has_ended`, that includes a record without a history.
    pub(crate) fn deletion(&self, life: Life, has_ended: bool) -> Option<Record> {
        let is_over = |head: &&Entry| {
            head.is_significant()
                && (life.excludes(head.history.life) || (has_ended && head.history.is_derived()))
        };
        let ended_hlc = self.head.as_ref().filter(is_over).map(|head| head.version.hlc);
        let ended_hlc = ended_hlc.or_else(|| self.awaited().filter(|_| has_ended).map(|_| 0))?;

        let hlc = self.stamp.map_or(ended_hlc, |stamp| stamp.version.hlc.max(ended_hlc));
        Some(Record { stamp: live(deletion_of(hlc, life)), value: None })
    }

    /// Returns the version that a new entry of `life` must exceed.
    pub(super) fn barrier(&self, life: Life, stored: Option<Stamp>) -> Option<Version> {
        let ended = self.head.as_ref().filter(|head| life.excludes(head.history.life));
        let deletion = ended.map(|head| deletion_of(head.version.hlc, life));
        stored.map(|stamp| stamp.version).max(deletion)
    }

    /// Discards what was known about the lives before `life`.
    pub(crate) fn end_life(&mut self, life: Life) {
        self.announced = 0;
        self.waived = 0;
        self.lost = None;
        if self.head(life).is_none_or(|head| head.history.is_derived()) {
            self.discard_copy();
        }
    }

    /// Drops the value of the head, so that this member no longer writes it back.
    pub(crate) fn discard_copy(&mut self) {
        if let Some(head) = &mut self.head {
            head.value = None;
        }
    }

    pub(crate) const fn note_failover(&mut self) {
        self.failovers = self.failovers.saturating_add(1);
    }

    /// Records that an entry was written, even if it has not arrived yet.
    pub(crate) fn announce(&mut self, sequence: StateSequence) {
        self.announced = self.announced.max(sequence.get());
        self.highest = self.highest.max(self.announced);
    }

    /// Stops waiting for the entries that have not been found, because a run is ready without them.
    pub(crate) fn waive(&mut self) {
        self.waived = self.waived.max(self.announced);
        self.lost = None;
    }

    /// Stops waiting for an entry that has lost to the head, although an idle mark may announce it. Returns whether it has.
    pub(crate) fn waive_fork(&mut self, fork: &History) -> bool {
        let has_lost = self.head.as_ref().is_some_and(|head| head.history.is_sibling_of(fork));
        if has_lost {
            self.waived = self.waived.max(fork.position.sequence);
        }
        has_lost
    }

    /// Returns the sequence number of an announced entry that has not been found.
    fn awaited(&self) -> Option<StateSequence> {
        Some(StateSequence::new(self.announced)).filter(|sequence| self.lacks(*sequence))
    }

    /// Returns whether a start would have to wait for the entry `sequence` if it were announced.
    pub(crate) fn lacks(&self, sequence: StateSequence) -> bool {
        let found = self.head.as_ref().map_or(0, |head| head.history.position.sequence);
        sequence.get() > found.max(self.waived)
    }

    fn lost(&self, life: Life) -> Option<&Entry> {
        self.lost.as_deref().filter(|lost| !life.excludes(lost.history.life))
    }

    /// Returns the sequence number of the newest entry that a start should inherit, even if it has not been found.
    pub(crate) fn available(&self, life: Life) -> Option<StateSequence> {
        let head =
            self.head(life).filter(|head| head.is_significant() && !head.history.is_completion);
        self.awaited().or_else(|| Some(head?.history.sequence()))
    }

    /// Returns whether a start must read the record, because this member lacks its value.
    pub(crate) fn lacks_value(&self, life: Life) -> bool {
        self.head(life).is_some_and(|head| head.has_state() && head.value.is_none())
    }

    /// Returns whether the backend has lost the latest checkpoint of a child of this kind.
    pub(crate) fn is_lost(&self, life: Life, kind: &Kind) -> bool {
        let marker = self.head(life).filter(|head| head.content == Content::Missing);
        self.lost(life).into_iter().chain(marker).any(|entry| entry.kind == *kind)
    }

    /// Returns the sequence number of the newest checkpoint that the backend is known to have lost.
    pub(crate) fn lost_sequence(&self, life: Life) -> Option<StateSequence> {
        Some(self.lost(life)?.history.sequence())
    }

    /// Returns the sequence number of a lost checkpoint of this kind, if the backend has gone back to one of its ancestors.
    /// The stored record then shows no loss.
    pub(crate) fn rolled_back_from(&self, life: Life, kind: &Kind) -> Option<StateSequence> {
        let lost = self.lost(life).filter(|lost| lost.kind == *kind)?;
        let head = self.head(life).filter(|head| head.content != Content::Missing)?;

        lost.history.contains(&head.history).then(|| lost.history.sequence())
    }

    /// Returns what a start of `kind` would inherit now.
    pub(crate) fn inheritance(&self, life: Life, kind: &Kind) -> Inheritance {
        let head = self.head(life);
        let usable = head.filter(|entry| entry.kind == *kind);
        let is_lost = self.is_lost(life, kind);
        let is_behind = is_lost || self.awaited().is_some();

        // An older state is better than none.
        Inheritance { state: usable.and_then(Entry::state), is_behind, is_lost }
    }
}

/// Returns whether the checkpoint `stored` has diverged from `copy` after a common ancestor. Clients have then seen the
/// store's history, as after the promotion of a Redis replica, however long that of the copy is.
fn has_continued(stored: &Entry, copy: &Entry) -> bool {
    stored.content == Content::Checkpoint
        && stored.history.is_sibling_of(&copy.history)
        && stored.history.position.decisions >= copy.history.position.decisions
}

/// Returns whether `copy` must not be written over `stored`, because that is the marker of a newer checkpoint. A child that
/// does not defer to the store prefers an older state to none.
fn keeps_marker(stored: &Entry, copy: &Entry, observer: Observer) -> bool {
    stored.marks_newer_than(&copy.history) && (observer.defers_to_store || !copy.has_state())
}

/// Returns whether `head` is a marker that names no checkpoint, or an older one than `lost`.
fn understates(head: &Entry, lost: &Entry) -> bool {
    head.content == Content::Missing
        && lost.content == Content::Checkpoint
        && head.missing.as_ref().is_none_or(|missing| lost.history.replaces(missing))
        && !is_mutated("marker names no checkpoint")
}

/// Returns whether this member can write `head` back over a record that says nothing about lives.
fn outlasts(head: &Entry, Observer { life, is_live, .. }: Observer) -> bool {
    is_live && head.is_complete() && life.continues(head.history.life)
}

/// Returns whether `loser` has state that must be retained when `winner` replaces it.
pub(super) fn is_fork(loser: &Entry, winner: &Entry) -> bool {
    loser.has_state() && loser.value.is_some() && winner.history.has_diverged_from(&loser.history)
}
