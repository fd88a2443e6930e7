//! Publishes this member's owned records in ordered batches.
//!
//! Only one batch is in flight at a time, so retries cannot reorder updates. Changes made meanwhile
//! are combined into the next batch.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;

use crate::{
    id::ChildId,
    membership::{MemberInfo, MemberStatus, OwnedUpdate},
    mutant::is_mutated,
    node::{
        MembershipRequest, Node,
        child::{Phase, run},
        send_queue::Open,
        timers::Timer,
        wire::{DrainRecord, OwnedKey, to_json, to_packed},
    },
};

/// The maximum number of records per batch.
const BATCH: usize = 1_000;

/// The longest time that a deferred report waits for another change.
const DEFERRAL: Duration = Duration::from_millis(50);

/// Tracks the owned records that the backend has not acknowledged.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Publisher {
    dirty: BTreeSet<OwnedKey>,
    /// Changed records that do not cause a batch yet. Any batch includes them, so no later change overtakes them.
    deferred: Vec<OwnedKey>,
    /// A member status to publish after all earlier reports. Other members must see this member's
    /// last start before they reassign its children (R6).
    status: Option<MemberStatus>,
    open: bool,
    /// Whether sending is paused for a retry backoff.
    waiting: bool,
    /// Whether sending is paused while the driver processes queued inputs.
    pub(super) is_held: bool,
}

impl Publisher {
    pub(in crate::node) fn report_changed(&mut self, id: &ChildId) {
        self.dirty.insert(OwnedKey::Report(id.clone()));
    }

    pub(in crate::node) fn end_deferral(&mut self) {
        self.dirty.extend(std::mem::take(&mut self.deferred));
    }

    pub(in crate::node) fn want_changed(&mut self, id: &ChildId) {
        self.dirty.insert(OwnedKey::Want(id.clone()));
    }

    pub(in crate::node) fn rejection_changed(&mut self, id: &ChildId) {
        self.dirty.insert(OwnedKey::Rejection(id.clone()));
    }

    pub(in crate::node) fn metadata_changed(&mut self) {
        self.dirty.insert(OwnedKey::Metadata);
    }

    pub(in crate::node) fn view_changed(&mut self) {
        self.dirty.insert(OwnedKey::View);
    }

    pub(in crate::node) fn failures_changed(&mut self) {
        self.dirty.insert(OwnedKey::Failures);
    }

    pub(in crate::node) fn barrier_changed(&mut self) {
        self.dirty.insert(OwnedKey::Barrier);
    }

    pub(in crate::node) fn signals_changed(&mut self) {
        self.dirty.insert(OwnedKey::Signals);
    }

    const fn set_status(&mut self, status: MemberStatus) {
        self.status = Some(status);
    }

    /// Resets the publisher for a new session.
    pub(super) fn begin_session(&mut self) {
        self.dirty.clear();
        self.deferred.clear();
        self.open = false;
        self.waiting = false;
    }

    /// Marks all owned records for publishing.
    pub(super) fn republish<'a>(
        &mut self,
        local: &[ChildId],
        wants: impl Iterator<Item = &'a ChildId>,
    ) {
        self.dirty.insert(OwnedKey::Metadata);
        self.dirty.extend(local.iter().cloned().map(OwnedKey::Report));
        self.dirty.extend(wants.cloned().map(OwnedKey::Want));
        self.dirty.insert(OwnedKey::View);
    }

    pub(in crate::node) const fn resume(&mut self) {
        self.waiting = false;
    }

    /// Returns whether a failed batch is waiting for its retry.
    pub(super) const fn has_failed(&self) -> bool {
        self.waiting
    }

    /// Returns whether everything has been published and acknowledged.
    pub(in crate::node) fn is_idle(&self) -> bool {
        !self.open && self.dirty.is_empty() && self.deferred.is_empty() && self.status.is_none()
    }

    fn is_published(&self, id: &ChildId) -> bool {
        !self.dirty.contains(&OwnedKey::Report(id.clone()))
    }
}

impl Node {
    /// Pauses or resumes publishing, so that reports, small reads and small writes accumulate into one batch. The first
    /// input after resuming sends them.
    pub const fn hold_reports(&mut self, is_held: bool) {
        self.publisher.is_held = is_held;
    }

    /// Publishes a report with the next batch, or after a short delay.
    pub(in crate::node) fn defer_report(&mut self, id: &ChildId) {
        self.publisher.deferred.push(OwnedKey::Report(id.clone()));
        self.timers.arm_by(Timer::Reports, self.now.mono + DEFERRAL);
    }

    /// Sends the next batch of records, or the member status if no records are pending.
    pub(super) fn publish(&mut self) {
        let Publisher { open, waiting, is_held, .. } = self.publisher;
        if !self.session.is_live() || open || waiting || is_held {
            return;
        }
        if self.publisher.dirty.is_empty() && self.publisher.status.is_none() {
            return;
        }

        self.publisher.end_deferral();
        let dirty = &mut self.publisher.dirty;
        let first_beyond_batch = dirty.iter().nth(BATCH).cloned();
        let rest = match first_beyond_batch {
            Some(first) => dirty.split_off(&first),
            None => BTreeSet::new(),
        };
        let keys = Vec::from_iter(std::mem::replace(dirty, rest));

        if keys.is_empty() {
            if let Some(status) = self.publisher.status.take() {
                self.publisher.open = true;
                self.send_request(Open::Status(status), MembershipRequest::SetStatus(status));
            }
            return;
        }
        self.publish_now(keys);
    }

    /// Sends records without waiting for the batch in flight. The driver still executes the requests in order.
    pub(in crate::node) fn publish_now(&mut self, keys: Vec<OwnedKey>) {
        let batch = keys
            .iter()
            .map(|key| OwnedUpdate { key: key.to_key(), value: self.owned_value(key) })
            .collect();

        self.publisher.open = true;
        self.send_request(Open::Publish(keys), MembershipRequest::Publish(batch));
    }

    fn owned_value(&self, key: &OwnedKey) -> Option<Bytes> {
        match key {
            OwnedKey::Barrier => to_packed(self.disruptions.barrier.record()?).ok(),
            OwnedKey::Drained => to_json(&DrainRecord::from(self.departure.report())).ok(),
            OwnedKey::Failures => to_json(self.own_failures()?).ok(),
            OwnedKey::Metadata => to_json(&self.own_metadata()).ok(),
            OwnedKey::Report(id) => {
                let child = self.children.get(id)?;
                let local = child.local()?;
                let stops = matches!(local.phase(), Phase::Stopping { .. });
                if stops && is_mutated("report retracted before the stop ended") {
                    return None;
                }

                let to = local.moving_to().and_then(|to| self.members.name(to)).cloned();
                local.to_report(child.detail().claim.token(), to).pack().ok()
            }
            OwnedKey::Rejection(id) => {
                to_packed(&self.children.get(id)?.rejection_by(self.boot)?).ok()
            }
            OwnedKey::Signals => to_json(&self.published_signals()?).ok(),
            OwnedKey::View => {
                let mut view = self.members.view(self.session.cordons);
                self.takeover.complete_view(&mut view);
                view.pack().ok()
            }
            OwnedKey::Want(id) => {
                let is_wanted = self.children.get(id)?.detail().wanted_here;
                is_wanted.then(|| Bytes::from_static(&[1]))
            }
        }
    }

    pub(super) fn on_published(&mut self, keys: Vec<OwnedKey>) {
        self.publisher.open = false;
        for key in keys {
            if let OwnedKey::Report(id) = key
                && self.publisher.is_published(&id)
            {
                self.with_child(&id, run::on_report_published);
            }
        }
    }

    pub(super) const fn on_status_published(&mut self) {
        self.publisher.open = false;
    }

    /// Queues a failed batch again, to be sent with any newer changes.
    pub(super) fn on_publish_failed(&mut self, keys: Vec<OwnedKey>, status: Option<MemberStatus>) {
        self.publisher.open = false;
        self.publisher.waiting = true;
        self.publisher.dirty.extend(keys);
        if self.publisher.status.is_none() {
            self.publisher.status = status;
        }
    }

    /// Changes this member's status locally and queues it for publishing. A leaving member stays `Draining`.
    pub(in crate::node) fn set_my_status(&mut self, status: MemberStatus) {
        let Some(me) = self.session.me.clone() else { return };
        let status = if self.is_leaving() { MemberStatus::Draining } else { status };
        let info = MemberInfo { id: me, status, metadata: self.granted_metadata() };

        self.publisher.set_status(status);
        self.on_member_info(info);
        self.on_member_metadata(self.boot, self.own_metadata());
    }
}
