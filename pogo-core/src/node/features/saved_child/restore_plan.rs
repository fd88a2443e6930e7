//! Decides how a saved child is merged into the target cluster.
//!
//! Stamps are derived only from the saved and the stored records. Repeated or concurrent restores
//! therefore write the same records, and a temporary child gets a single start (R2, R5).

use std::sync::Arc;

use super::{SavedChild, is_runnable, life_of};
use crate::{
    history::{self, Content, Delivery, Entry, Restore},
    membership::{Expect, Put},
    node::wire::{Encoding, SpecRecord, fork_key, spec_key, state_key},
    record::{Key, Record},
    time::WallTime,
};

/// The records that a backend has for one child.
#[derive(Debug)]
pub struct Stored {
    /// The record `state/ID`.
    pub state: Option<Record>,
    /// The record `spec/ID`.
    pub spec: Option<Record>,
}

/// The writes for one saved child, in order.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// Retains the state that loses, which is the saved one or the cluster's.
    pub fork: Option<Put>,
    /// Stores the saved state.
    pub state: Option<Put>,
    /// Stores the spec. It must not be sent unless `state` has been applied.
    pub spec: Option<Put>,
    /// Whether the cluster's own child takes precedence. Otherwise no writes mean that it equals the snapshot or is newer.
    pub is_skipped: bool,
}

impl RestorePlan {
    const SKIP: Self = Self { fork: None, state: None, spec: None, is_skipped: true };
}

impl SavedChild {
    /// Plans the restore of this child. `is_held` means that the target has an instance of it.
    pub fn plan(&self, stored: &Stored, is_held: bool, revive: bool, now: WallTime) -> RestorePlan {
        let mut spec = self.spec.clone();
        let current = stored.spec.as_ref();
        if current.is_none_or(|it| it.stamp.version != spec.stamp.version) {
            spec.stamp.version = spec.stamp.version.restored();
        }
        let is_same = current.is_some_and(|it| it.stamp.version.is_same_change(spec.stamp.version));
        let is_changed = current.is_some_and(|it| !is_same && it.supersedes(&spec));
        let mut plan = match current {
            Some(current) if is_runnable(current) => {
                self.merge_state(stored, current, is_held, now)
            }
            Some(finished) if finished.value.is_some() && !is_same => return RestorePlan::SKIP,
            Some(_) if is_changed && !(revive && is_runnable(&spec)) => return RestorePlan::SKIP,
            Some(_) if is_same => RestorePlan::default(),
            // The target has no such child, so any state under its id is left over.
            Some(_) | None => {
                if is_changed {
                    spec.value = without_revision(&spec).or(spec.value);
                }
                spec = above(spec, current);
                let left = stored.state.as_ref();
                let state = self
                    .state
                    .as_ref()
                    .and_then(|it| history::restore_new(it, left, life_of(&spec)));
                let state = state.and_then(|it| write_if_newer(state_key(&self.id), it, left));
                RestorePlan { state, ..RestorePlan::default() }
            }
        };
        plan.spec = write_if_newer(spec_key(&self.id), spec, current);
        if is_held && plan.spec.is_some() {
            return RestorePlan::SKIP;
        }
        plan.is_skipped |= is_changed && plan.spec.is_none() && plan.state.is_none();
        plan
    }

    /// Returns whether a later start has created another child with this id, which lacks the saved state.
    pub fn is_recreated(&self, stored: &Stored) -> bool {
        let saved = self.state.as_ref().and_then(Entry::read).filter(Entry::has_state);
        // Only a stop or a start raises this clock value.
        let is_later =
            |it: &&Record| it.value.is_some() && it.stamp.version.hlc > self.spec.stamp.version.hlc;
        let Some((saved, spec)) = saved.zip(stored.spec.as_ref().filter(is_later)) else {
            return false;
        };
        // An earlier revival is a later start too. It names no stop, and continues the saved history.
        let entry = stored.state.as_ref().and_then(Entry::read);
        let is_continued = entry.is_some_and(|it| it.history.contains(&saved.history));
        life_of(spec).excludes(saved.history.life) || (is_runnable(spec) && !is_continued)
    }

    /// Returns the name that the saved state has if a restore turns it into a fork.
    pub fn fork_name(&self) -> Option<String> {
        let entry = self.state.as_ref().and_then(Entry::read)?;
        Some(entry.history.branch.to_string())
    }

    /// Merges the saved state into that of the child with the spec record `current`.
    fn merge_state(
        &self,
        stored: &Stored,
        current: &Record,
        is_held: bool,
        now: WallTime,
    ) -> RestorePlan {
        let Some(saved) = self.state.as_ref().and_then(Entry::read) else {
            return RestorePlan::default();
        };
        let kind = current.value.as_ref().and_then(|it| SpecRecord::read(it).ok());
        let is_newer = current.stamp.version.pinned() > self.spec.stamp.version.restored().pinned();
        if is_newer && kind.is_none_or(|it| it.spec.kind != saved.kind) {
            return RestorePlan::SKIP;
        }
        let plan = self.plan_state(stored, current, now);
        let has_entry = stored.state.as_ref().is_some_and(|it| it.value.is_some());
        // A later start may be an unrelated child with the same id, whose state a restore must not take away.
        let is_unrelated = current.stamp.version.hlc > self.spec.stamp.version.hlc
            && (plan.fork.is_some() || !has_entry);
        // A running instance would not read a handover.
        let is_unread = is_held && saved.content == Content::Handover && !has_entry;
        if plan.state.is_some() && (is_unrelated || is_unread) {
            self.retain(&saved, now)
        } else {
            plan
        }
    }

    fn plan_state(&self, stored: &Stored, current: &Record, now: WallTime) -> RestorePlan {
        let Some(saved) = &self.state else { return RestorePlan::default() };
        match history::restore(saved, stored.state.as_ref(), life_of(current)) {
            Restore::Unchanged => RestorePlan::default(),
            Restore::Retain(saved) => self.retain(&saved, now),
            Restore::Replace { record, loser } => RestorePlan {
                // The member that wrote the losing state reports the loss.
                fork: loser.and_then(|it| self.fork(&it, Delivery::UNREPORTED, now)),
                state: write_if_newer(state_key(&self.id), record, stored.state.as_ref()),
                ..RestorePlan::default()
            },
        }
    }

    /// Skips the child, but retains its saved state so that an operator can choose it.
    fn retain(&self, saved: &Entry, now: WallTime) -> RestorePlan {
        RestorePlan { fork: self.fork(saved, Delivery::REPORTED, now), ..RestorePlan::SKIP }
    }

    fn fork(&self, loser: &Entry, delivery: Delivery, now: WallTime) -> Option<Put> {
        let key = fork_key(&self.id, loser.history.branch);
        Some(Put { key, record: delivery.record(loser, None, now)?, expect: Expect::Newer })
    }
}

/// Returns the value of a revived child as a manual change, which its set does not undo (R34).
fn without_revision(spec: &Record) -> Option<bytes::Bytes> {
    let mut value = SpecRecord::read(spec.value.as_ref()?).ok()?;
    Arc::make_mut(value.declaration.as_mut()?).revision.take()?;
    value.write(Encoding::Short).ok()
}

/// Raises a record's stamp above a newer stored record with another value.
fn above(mut record: Record, stored: Option<&Record>) -> Record {
    if let Some(stored) = stored.filter(|it| it.supersedes(&record) && it.value != record.value) {
        record.stamp.version.hlc = stored.stamp.version.hlc.saturating_add(1);
    }
    record
}

fn write_if_newer(key: Key, record: Record, stored: Option<&Record>) -> Option<Put> {
    let expect = stored.map_or(Expect::Absent, |it| Expect::Exactly(it.stamp));
    stored.is_none_or(|it| record.supersedes(it)).then_some(Put { key, record, expect })
}
