//! Prevents a superseded instance from overwriting newer state.
//!
//! An instance becomes *outdated* when it sees a checkpoint that another instance wrote after its
//! own. It is then stopped and writes nothing more. Two rules cover the time until it finds out:
//!
//! * With compare-and-set, each write is conditional on the last record that this member saw.
//! * Without it, the highest stamp wins. An instance's stamps count up from its launch time instead
//!   of following the clock, so its late writes lose to those of an instance launched after it.

use bytes::Bytes;

use crate::{
    id::{BootId, ChildId},
    membership::{Expect, Put},
    node::{
        Node,
        cluster::Child,
        runs::{Local, Phase, StopCause},
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::{Record, Stage, Stamp, Version},
    spec::{Exclusivity, Handover},
};

pub(super) const OUTDATED: &str = "another instance has stored newer state";

impl Node {
    /// Creates a state record that is stamped by the local instance's logical clock.
    pub(super) fn instance_record(&mut self, id: &ChildId, value: Option<Bytes>) -> Record {
        let known = self.state_stamp(id).map_or(0, |stamp| stamp.version.hlc);
        let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) else {
            return self.new_record(value);
        };
        let hlc = local.state.tick(known);
        self.hlc.observe(hlc);
        let version = Version::of(hlc, self.boot, value.as_deref());
        Record { stamp: Stamp { version, stage: Stage::Live }, value }
    }

    /// Returns the stamp of the newest known state record.
    pub(super) fn state_stamp(&self, id: &ChildId) -> Option<Stamp> {
        self.children.get(id)?.detail().state.stamp()
    }

    /// Returns the strictest supported condition for a write that replaces `current`.
    pub(super) fn replacing(&self, current: Option<Stamp>) -> Expect {
        if self.session.has_compare_and_set() {
            current.map_or(Expect::Absent, Expect::Exactly)
        } else {
            Expect::Newer
        }
    }

    /// Returns why no checkpoint of this instance may be acknowledged, if there is a reason.
    pub(super) fn fenced_reason(&self, local: &Local) -> Option<&'static str> {
        let has_lost = matches!(
            local.phase,
            Phase::Stopping { cause: StopCause::OwnershipLost | StopCause::NameTaken }
        );
        if local.state.is_outdated() {
            Some(OUTDATED)
        } else if has_lost && !self.session.has_compare_and_set() {
            // The write might reach only this side of a partition, and never the successor.
            Some("this member no longer owns the child")
        } else {
            None
        }
    }

    /// Returns whether the child expects two instances to write, and merges their states itself.
    pub(super) fn allows_concurrent_writers(&self, local: &Local) -> bool {
        // A checkpoint found while rejoining comes from a failover, not from a start-first move.
        let overlaps = local.spec.handover == Handover::StartFirst && self.session.is_live();
        let can_diverge = !self.session.has_compare_and_set()
            && self.exclusivity_of(&local.spec) == Exclusivity::Available;
        overlaps || (can_diverge && local.state.merges())
    }

    /// Writes a checkpoint again if the record `stamp` has replaced it with a duplicate's handover, or with the
    /// tombstone of that handover. This happens when a partition ends in which both sides could write.
    ///
    /// The checkpoint's author keeps a copy, because its instance may yield before that record arrives.
    pub(super) fn protect_checkpoint(
        &mut self,
        id: &ChildId,
        stamp: Stamp,
        value: Option<&StateRecord>,
    ) {
        let Some(child) = self.children.get_mut(id) else { return };
        let Some((spec, version)) = child.wanted() else { return };
        // A stop and a new start change `version.hlc`, but a replace does not.
        let (kind, created) = (spec.kind.clone(), version.hlc);
        if child.local().is_some_and(|it| it.version.hlc != created) {
            return;
        }
        let is_own = stamp.version.author == self.boot;
        let checkpoint = value.filter(|it| it.is_kept);
        // A paused child has no instance that could restore its handover (R15).
        let copy = value.filter(|it| is_own && (it.is_kept || child.suspension().is_some()));
        let replaced = child.detail_mut().state.replace_own_checkpoint(created, copy);
        if is_own || checkpoint.is_some() {
            return;
        }
        if self.rewritable_checkpoint(id).is_some() {
            // `on_foreign_state` handles a record with a value.
            if value.is_none() {
                self.rewrite_checkpoint(id);
            }
        } else if let Some(replaced) = replaced.filter(|it| it.is_kept && it.kind == kind)
            && let Ok(bytes) = (StateRecord { absorb_by: None, ..replaced }).pack()
        {
            let version = Version::of(stamp.version.hlc.saturating_add(1), self.boot, Some(&bytes));
            let record =
                Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(bytes) };
            let put = Put { key: state_key(id), record, expect: self.replacing(Some(stamp)) };
            self.outbox.put(put, Purpose::Restore(id.clone()));
        }
    }

    /// Resolves the conflict between the local instance and state that another member just wrote.
    pub(super) fn on_foreign_state(
        &mut self,
        id: &ChildId,
        version: Version,
        theirs: &StateRecord,
    ) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local().filter(|it| it.is_instance()) else { return };
        if local.state.is_based_on(version) {
            return;
        }
        let is_active = matches!(local.phase, Phase::Starting { .. } | Phase::Running { .. });
        let is_waiting = matches!(
            local.phase,
            Phase::Preparing(_) | Phase::Backoff { .. } | Phase::Quarantined { .. }
        );
        let stored = local.state.acknowledged();
        let theirs_wins = if !theirs.is_kept {
            false
        } else if is_waiting {
            true
        } else if self.allows_concurrent_writers(local) {
            // Two running instances must not answer each other's writes for ever.
            let has_ended = theirs.absorb_by.is_some()
                || (self.members.is_live(version.author)
                    && child.owner() == Some(self.boot)
                    && child.report_by(version.author).is_none_or(|it| it.is_ending()));
            if !has_ended || !local.state.has_written() {
                return;
            }
            false
        } else if !local.state.has_checkpoint() {
            // Handovers raise the sequence number too, but only checkpoints are acknowledged.
            true
        } else if theirs.absorb_by.is_some() {
            if theirs.lineage == stored.next()
                && !local.state.has_written()
                && !self.session.has_compare_and_set()
            {
                // Rewriting the inherited checkpoint would make it outrank newer checkpoints that
                // its author has written on the other side of a partition.
                if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
                    local.state.acknowledge(theirs.lineage);
                }
                return;
            }
            // The final state of a losing duplicate is newer only if a checkpoint preceded it.
            theirs.lineage > stored.next()
        } else {
            // Without compare-and-set, both sides of a partition can write. Keep the longer history.
            let is_current = is_active && child.wanted().is_some_and(|(_, it)| it == local.version);
            self.session.has_compare_and_set() || !is_current || theirs.lineage >= stored
        };
        if theirs_wins {
            self.fence(id, version.author, is_active);
        } else {
            self.rewrite_checkpoint(id);
        }
    }

    /// Marks the local instance as outdated, stops its run and rejects its pending checkpoints.
    fn fence(&mut self, id: &ChildId, by: BootId, is_active: bool) {
        self.outbox.cancel_checkpoints(id);
        let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) else { return };
        let pending = local.run.zip(local.state.pending_request());
        local.state.outdate();
        // Stop first, so that the error from `keep` does not count as a failure of the child.
        if is_active {
            self.stop(id, StopCause::Superseded { by });
        }
        if let Some((run, number)) = pending {
            self.respond_to_checkpoint(id, run, number, Some(OUTDATED.to_owned()));
        }
    }
}
