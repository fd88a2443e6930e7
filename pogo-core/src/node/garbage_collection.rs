//! Removes the records of stopped and finished children after the retention (R19).
//!
//! Each periodic sweep scans a slice of the child table, so a running child needs no extra memory.
//! The scan runs backwards, because removing a row moves the last one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    MembershipRequest, Node,
    child::{AlarmCopy, Child, state},
    register::Desired,
    send_queue::{Lookup, Open},
    wire::{SharedKey, alarm_key, crashes_key, spec_key, state_key},
};
use crate::{
    history::Delivery,
    id::{ChildId, RequestId},
    membership::Health,
    mutant::is_mutated,
    record::{Key, Record, Stage, Stamp},
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// The maximum number of children that one step scans.
const SCAN: usize = 10_000;
/// The number of records at which a step ends early.
const BATCH: usize = 1_000;
/// How long other members get to return, restore lost records and declare their initial children
/// before collection begins or resumes. A shorter retention replaces it.
const WARM_UP: Duration = Duration::from_mins(10);
/// How long an expired record must remain before collection counts as blocked. Live peers sync sooner.
const BLOCKED_AFTER: Duration = Duration::from_secs(60);

/// The progress of garbage collection.
#[derive(Debug, Clone, Default)]
pub(super) struct Collector {
    /// The number of rows that the current pass has yet to scan.
    unscanned: usize,
    /// The number of passes begun.
    passes: u64,
    /// Children that ended without a tombstone. No record says when that happened.
    sightings: BTreeMap<ChildId, Sighting>,
    /// Children with a spec record that this release cannot decode. They may still be wanted.
    unreadable: BTreeSet<ChildId>,
    /// Since when the backend has been healthy and all members have supported collection.
    possible_since: Option<Timestamp>,
    /// The keys of the request in flight whose removal the feed has not reported yet.
    in_flight: Option<BTreeSet<Key>>,
    /// The last request that was sent before the feed's latest removal.
    last_before_removal: RequestId,
    /// One expired record that could not be removed, and the time of the first attempt.
    retained: Option<(Key, Timestamp)>,
    /// The last pass in which that record could not be removed.
    retained_in: u64,
}

/// When a child was first seen to have ended.
#[derive(Debug, Clone, Copy)]
struct Sighting {
    /// The time of its latest record. A newer record starts the retention again.
    written_at: u64,
    since: Timestamp,
    /// Whether the child had already ended when this member joined.
    predates_join: bool,
    /// The last pass that saw it.
    pass: u64,
}

impl Collector {
    pub(super) fn end_request(&mut self) {
        self.in_flight = None;
    }

    pub(super) fn note_unreadable(&mut self, key: &Key) {
        if let Ok(SharedKey::Spec(id)) = SharedKey::parse(key) {
            self.unreadable.insert(id);
        }
    }

    fn note_retained(&mut self, key: Key, now: Timestamp) {
        if self.retained.as_ref().is_none_or(|(known, _)| *known == key) {
            self.retained.get_or_insert((key, now));
            self.retained_in = self.passes;
        }
    }

    fn begin_pass(&mut self, rows: usize) {
        self.sightings.retain(|_, it| it.pass == self.passes);
        self.retained.take_if(|_| self.retained_in != self.passes);
        self.passes += 1;
        self.unscanned = rows;
    }

    /// Records that a child has ended, and returns since when it has been seen like this.
    fn sight(&mut self, id: &ChildId, written_at: u64, now: Timestamp) -> Sighting {
        let pass = self.passes;
        let known = self.sightings.get(id).filter(|it| it.written_at == written_at);
        let first = Sighting { written_at, since: now, predates_join: pass == 1, pass };
        let sighting = known.map_or(first, |it| Sighting { pass, ..*it });
        self.sightings.insert(id.clone(), sighting);
        sighting
    }
}

impl Node {
    /// Scans the next children and asks the backend to remove their expired records.
    pub(super) fn collect_garbage(&mut self) {
        let may_collect = self.may_collect();
        if !self.session.is_live() || self.collector.in_flight.is_some() {
            return;
        }
        if self.collector.unscanned == 0 {
            self.collector.begin_pass(self.children.len());
        }
        // The longest-running member knows best when a child finished. The others remove only
        // tombstones and leftovers: from their own replica, or later if there is a central store.
        let oldest =
            self.members.active().map(|it| (it.info.id.incarnation, it.info.id.boot)).min();
        let is_oldest = oldest.is_some_and(|(_, boot)| boot == self.boot);
        let is_fallback = !is_oldest && self.session.has_compare_and_set();
        let retention = self.config.retention.saturating_mul(if is_fallback { 2 } else { 1 });
        let mut batch = Vec::new();
        if may_collect && is_oldest && self.collector.unscanned == self.children.len() {
            batch.extend(self.expired_forks().take(BATCH));
        }
        for row in (0..self.collector.unscanned).rev().take(SCAN) {
            self.collector.unscanned = row;
            let Some((id, child)) = self.children.in_row(row) else { continue };
            if !self.is_over(child) || child.has_instance() {
                continue;
            }
            // This also drops the sighting, so the retention begins again when the query has rows.
            if self.stored().may_return_with_state(id, child) {
                continue;
            }
            let id = id.clone();
            let is_stopped = is_stopped(child);
            let written_at = stamps(child).into_iter().flatten().map(|it| it.version.written_at());
            let written_at = written_at.max().unwrap_or_default();
            let is_responsible = is_oldest || is_stopped || child.desired().is_none();
            // A restore writes a stopped child's state with an old stamp, shortly before its spec.
            let age = if is_stopped && !child.stored().has_state() {
                self.age_of(written_at, child.desired().and_then(Desired::stopped_since))
            } else {
                let seen = self.collector.sight(&id, written_at, self.now.mono);
                if seen.predates_join {
                    self.age_of(written_at, Some(seen.since))
                } else {
                    self.now.mono.since(seen.since)
                }
            };
            if !is_stopped {
                self.pin_if_declared(&id);
            }
            if may_collect && is_responsible && age >= retention && self.finalize_completion(&id) {
                self.list_garbage(&id, &mut batch);
            }
            if batch.len() >= BATCH {
                break;
            }
        }
        if !batch.is_empty() {
            self.collector.in_flight = Some(batch.iter().map(|(key, _)| key.clone()).collect());
            self.send_request(Open::Collect(batch.clone()), MembershipRequest::Collect(batch));
        }
    }

    /// Returns whether collection has been possible for the warm-up period.
    fn may_collect(&mut self) -> bool {
        let is_possible = self.session.is_live()
            && self.session.health == Health::Healthy
            && self.session.capabilities.as_ref().is_some_and(|it| it.collects);
        let since = self.collector.possible_since.unwrap_or(self.now.mono);
        self.collector.possible_since = is_possible.then_some(since);
        is_possible && self.now.mono.since(since) >= WARM_UP.min(self.config.retention)
    }

    /// Iterates over the records of losing states that have been retained for the retention (R9).
    fn expired_forks(&self) -> impl Iterator<Item = (Key, Stamp)> {
        let expired = self.forks.records().filter(|(key, stamp, since)| {
            self.age_of(Delivery::written_at(*stamp), Some(*since)) >= self.config.retention
                && !self.awaits_operator(key, *stamp)
        });
        expired.map(|(key, stamp, _)| (key, stamp))
    }

    /// Returns whether a fork has writes of an exclusive child that a client may have seen. Such a child promises to lose no
    /// write, so only an operator may give them up.
    fn awaits_operator(&self, key: &Key, stamp: Stamp) -> bool {
        let Ok(SharedKey::Fork(id, _)) = SharedKey::parse(key) else { return false };
        let Some(child) = self.children.get(&id) else { return false };

        let mode_of =
            |spec: &ChildSpec| spec.resolved_exclusivity().unwrap_or(self.config.exclusivity);
        child.live_spec().is_some_and(|(spec, _)| mode_of(spec) != Exclusivity::Available)
            && self.forks.of(&id).is_accidental_loss(stamp, child, &self.session)
    }

    fn is_over(&self, child: &Child) -> bool {
        child.live_spec().is_none() || child.has_ended(&self.members)
    }

    /// Returns the age of a record, which is at least the time for which this member has known it.
    /// Its stamp can be far in the future, because each write advances the hybrid clock by 1 ms.
    pub(super) fn age_of(&self, written_at: u64, known_since: Option<Timestamp>) -> Duration {
        let by_stamp = Duration::from_millis(self.now.wall.as_millis().saturating_sub(written_at));
        by_stamp.max(known_since.map_or(Duration::ZERO, |since| self.now.mono.since(since)))
    }

    /// Marks the record of a finished initial child as permanent, if its version does not show
    /// that already. The member that collects may not list the child (R20).
    fn pin_if_declared(&mut self, id: &ChildId) {
        if self.requests.initial.contains(id)
            && self.session.health == Health::Healthy
            && let Some(mut record) = self.children.spec_record(id)
            && !record.stamp.version.is_declared()
        {
            record.stamp.version = record.stamp.version.pinned();
            self.send_queue.put_in_background(spec_key(id), record);
        }
    }

    /// Ends the life of a completed child, whose other branches have had the retention to arrive (R9). Returns whether its
    /// records can be collected.
    fn finalize_completion(&mut self, id: &ChildId) -> bool {
        let desired = self.children.get(id).and_then(Child::desired);
        let Some(desired) = desired.filter(|it| it.completion().is_some()) else { return true };

        // The other side of a partition may still use the child.
        let absent = self.absent_members(desired.written_spec().map(AsRef::as_ref));
        if absent.len() >= self.members.iter().count() {
            self.collector.note_retained(spec_key(id), self.now.mono);
            return false;
        }
        !self.with_child(id, state::delete_completed)
    }

    /// Appends the records of an ended child.
    fn list_garbage(&self, id: &ChildId, batch: &mut Vec<(Key, Stamp)>) {
        let child = self.children.get(id).filter(|_| !self.collector.unreadable.contains(id));
        let Some(child) = child else { return };
        let [state, crashes, spec, alarm] = stamps(child);
        // A rollback may declare a removed child again at any time (R36).
        if child.desired().is_some_and(|it| it.is_pruned() && it.stamp().stage == Stage::Done) {
            return;
        }
        let is_permanent = |it: &Stamp| {
            (is_stopped(child) && it.stage == Stage::Done)
                || (!is_stopped(child) && it.version.is_declared())
                || self.requests.initial.contains(id)
                || child.desired().and_then(Desired::declaration).is_some()
        };
        batch.extend(state.map(|it| (state_key(id), it)));
        batch.extend(crashes.map(|it| (crashes_key(id), it)));
        batch.extend(alarm.map(|it| (alarm_key(id), it)));
        batch.extend(spec.filter(|it| !is_permanent(it)).map(|it| (spec_key(id), it)));
    }

    /// Forgets the removed records. If there are any, continues without waiting for the next sweep.
    pub(super) fn on_collected(
        &mut self,
        batch: Vec<(Key, Stamp)>,
        remaining: Vec<Option<Record>>,
    ) {
        // If the feed was faster, a restore may have written the same record again since.
        let unreported = self.collector.in_flight.take().unwrap_or_default();
        let has_progressed = remaining.iter().any(Option::is_none);
        for ((key, stamp), record) in batch.into_iter().zip(remaining) {
            if record.is_none() && unreported.contains(&key) {
                self.drop_if_unchanged(&key, stamp);
            } else if record.is_some_and(|it| it.stamp == stamp) {
                self.collector.note_retained(key, self.now.mono);
            }
        }
        if has_progressed && self.collector.unscanned > 0 {
            self.collect_garbage();
        }
    }

    /// Handles a removal in the feed. The response to a later write can overtake that event, so a
    /// record that is not garbage is forgotten only if a read confirms its absence.
    pub(super) fn on_shared_gone(&mut self, key: Key) {
        if let Some(keys) = &mut self.collector.in_flight {
            keys.remove(&key);
        }
        self.collector.last_before_removal = self.send_queue.last_request();

        if let Ok(SharedKey::Spec(id)) = SharedKey::parse(&key)
            && self.children.get(&id).is_some_and(|it| self.is_over(it) && !is_stopped(it))
        {
            // With a short retention, the collector may have been faster than this member's scan.
            self.pin_if_declared(&id);
        }
        let is_garbage = |(child, stamp): &(&Child, Stamp)| {
            child.live_spec().is_none()
                && self.age_of(stamp.version.written_at(), None) >= self.config.retention
        };
        match self.child_record(&key).filter(|it| !is_garbage(it)) {
            Some((_, stamp)) => self.send_queue.get(key, Lookup::Gone(stamp)),
            None => self.drop_shared(&key),
        }
    }

    /// Reads an unknown record again if `request` has found it, and was in flight during a removal. The feed may have
    /// overtaken the response, and would not report that removal again.
    pub(super) fn check_for_overtaken_response(
        &mut self,
        request: RequestId,
        key: &Key,
        found: Stamp,
    ) {
        let may_be_overtaken = request <= self.collector.last_before_removal
            && !is_mutated("response is never overtaken");
        if may_be_overtaken && self.child_record(key).is_none() {
            self.send_queue.get(key.clone(), Lookup::Gone(found));
        }
    }

    /// Reads a spec again if a snapshot has it with a stamp below its known tombstone. This member may have missed the
    /// collection of that tombstone, after which a restore has stored the old record again.
    pub(super) fn check_for_missed_collection(&mut self, key: &Key, stored: Stamp) {
        let is_catching_up =
            self.session.diff.is_reading() && self.session.may_have_stale_records();
        if is_catching_up && let Some(tombstone) = self.tombstone_above(key, stored) {
            self.send_queue.get(key.clone(), Lookup::Gone(tombstone));
        }
    }

    /// Forgets the record `known`, if a read that has found the stamp `stored` confirms its removal.
    pub(super) fn on_removal_checked(&mut self, key: &Key, known: Stamp, stored: Option<Stamp>) {
        if stored.is_none_or(|stored| self.tombstone_above(key, stored).is_some()) {
            self.drop_if_unchanged(key, known);
        }
    }

    /// Returns the stamp of a stopped child's spec record, if only its collection explains that a store has an older one.
    fn tombstone_above(&self, key: &Key, stored: Stamp) -> Option<Stamp> {
        if !self.session.has_compare_and_set() || self.session.diff.is_rolled_back() {
            return None;
        }

        let Ok(SharedKey::Spec(id)) = SharedKey::parse(key) else { return None };
        let child = self.children.get(&id).filter(|child| is_stopped(child))?;
        let tombstone = child.desired()?.stamp();
        (tombstone > stored && !self.send_queue.is_writing(key)).then_some(tombstone)
    }

    /// Forgets a record that the backend no longer has, unless a newer one has arrived since.
    fn drop_if_unchanged(&mut self, key: &Key, stamp: Stamp) {
        let known = match SharedKey::parse(key) {
            Ok(SharedKey::Fork(id, branch)) => self.forks.of(&id).stamp(branch),
            _ => self.child_record(key).map(|(_, known)| known),
        };
        if known == Some(stamp) {
            self.drop_shared(key);
        }
    }

    /// Returns the child to which a known record belongs, and the record's stamp.
    fn child_record(&self, key: &Key) -> Option<(&Child, Stamp)> {
        let (id, index) = match SharedKey::parse(key).ok()? {
            SharedKey::State(id) => (id, 0),
            SharedKey::Crashes(id) => (id, 1),
            SharedKey::Spec(id) => (id, 2),
            SharedKey::Alarm(id) => (id, 3),
            SharedKey::Fork(..) | SharedKey::Member(_) | SharedKey::Set(_) | SharedKey::Foreign => {
                return None;
            }
        };
        let child = self.children.get(&id)?;
        Some((child, (*stamps(child).get(index)?)?))
    }
}

impl super::Inspect<'_> {
    /// Returns a notice for operators if this member cannot remove expired records.
    pub fn collection_notice(&self) -> Option<String> {
        let node = self.node();
        let (_, since) = node.collector.retained.as_ref()?;
        if node.now.mono.since(*since) < BLOCKED_AFTER {
            return None;
        }

        let absent: Vec<_> = node.absent_members(None).iter().map(ToString::to_string).collect();
        let cause = if absent.is_empty() {
            "a peer has not confirmed the deletions".to_owned()
        } else {
            format!("restart these failed members, or use `pogo forget`: {}", absent.join(", "))
        };
        Some(format!(
            "garbage collection is blocked, which delays the erasure of ended children for up to 7 days; {cause}"
        ))
    }
}

fn is_stopped(child: &Child) -> bool {
    child.desired().is_some_and(|it| it.written_spec().is_none())
}

/// Returns the stamps of a child's state, crash, spec and alarm records.
fn stamps(child: &Child) -> [Option<Stamp>; 4] {
    [
        child.stored().stamp(),
        child.detail().crashes.stamp(),
        child.desired().map(Desired::stamp),
        child.alarm_copy().map(AlarmCopy::stamp),
    ]
}
