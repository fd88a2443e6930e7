//! Applies the records that other members publish: instance reports, handover requests and views.

use std::borrow::Cow;

use crate::{
    id::{BootId, ChildId, MemberId},
    membership::{CALLS_ADDRESS, DownReason, Gone, OwnedUpdate, Role},
    mutant::is_mutated,
    node::{
        Event, Node,
        child::{FailureHistory, RemoteReport, StartHold, state},
        table::PREFETCH_BATCH,
        takeover,
        wire::{
            DrainRecord, FailuresRecord, MetadataRecord, OwnedKey, RecordError, Report,
            ReportPhase, ViewRecord, from_json, from_packed,
        },
    },
};

/// A member crash this soon after a child became ready is attributed to that child (R11).
const JUST_STARTED: std::time::Duration = std::time::Duration::from_secs(1);

impl Node {
    /// Applies a member's whole batch of updates before reconciling, because the batch is
    /// consistent only as a whole.
    pub(in crate::node) fn on_owned(&mut self, member: &MemberId, updates: &[OwnedUpdate]) {
        if member.boot == self.boot || !self.members.is_live(member.boot) {
            return;
        }

        self.for_each_update(updates, |node, update| {
            // The call router reads this address. The node does not need it.
            if update.key.as_str() != CALLS_ADDRESS
                && let Err(garbage) = node.on_owned_update(member.boot, update)
            {
                node.emit_event(Event::garbage(&update.key, &garbage));
            }
        });
    }

    fn on_owned_update(&mut self, by: BootId, update: &OwnedUpdate) -> Result<(), RecordError> {
        match OwnedKey::parse(&update.key)? {
            OwnedKey::Barrier => {
                let record = update.value.as_ref().map(|bytes| from_packed(bytes)).transpose()?;
                self.on_barrier(by, &record.unwrap_or_default());
            }
            OwnedKey::Drained => {
                if let Some(bytes) = &update.value {
                    self.on_peer_drained(by, from_json::<DrainRecord>(bytes)?.into());
                }
            }
            OwnedKey::Failures => {
                let record = update.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
                self.on_member_failures(by, record.unwrap_or_default());
            }
            OwnedKey::Metadata => {
                // A rejoining member withdraws the record, but publishes the same one again.
                if let Some(bytes) = &update.value {
                    let record = MetadataRecord::read(bytes);
                    if let Some(member) = self.members.get_mut(by) {
                        member.has_undecodable_record = record.is_err();
                    }
                    self.on_member_metadata(by, record?);
                }
            }
            OwnedKey::Report(id) => {
                let report =
                    update.value.as_ref().map(|bytes| Report::unpack(bytes)).transpose()?;
                self.on_report(&id, by, report);
            }
            OwnedKey::Rejection(id) => {
                let reason = update.value.as_ref().map(|bytes| from_packed(bytes)).transpose()?;
                self.set_rejection(&id, by, reason);
            }
            OwnedKey::Want(id) => {
                if let Some(member) = self.members.get_mut(by) {
                    if update.value.is_some() {
                        member.wants.insert(id.clone());
                    } else {
                        member.wants.remove(&id);
                    }
                }
                self.children.revisit(&id);
            }
            OwnedKey::Signals => {
                let signals = update.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
                self.on_member_signals(by, signals.unwrap_or_default());
            }
            OwnedKey::View => {
                let view: Option<ViewRecord> =
                    update.value.as_ref().map(|bytes| ViewRecord::unpack(bytes)).transpose()?;
                self.on_member_view(by, view);
            }
        }
        Ok(())
    }

    fn on_report(&mut self, id: &ChildId, by: BootId, report: Option<Report>) {
        if report.is_none() {
            self.on_report_withdrawn(id, by);
        } else if report.as_ref().and_then(Report::released_to) == Some(self.boot)
            && let Some(child) = self.children.get_mut(id)
        {
            // The holder has freed the claim. If an earlier session was denied it, no event says so.
            child.forget_claim_denial();
        }

        self.children.set_report(id, by, report, self.now.mono);
    }

    fn on_report_withdrawn(&mut self, id: &ChildId, by: BootId) {
        self.inherit_failures(id, by);
        self.await_idle_mark(id, by);
        if let Some(child) = self.children.get_mut(id) {
            child.note_report_withdrawn(by);
        }
    }

    /// Remembers the quarantine in a report that is being withdrawn, for example when a drain times
    /// out. It continues if the child next starts here (R11).
    fn inherit_failures(&mut self, id: &ChildId, by: BootId) {
        let Some(child) = self.children.get(id) else { return };
        let Some(seen) = child.report_by(by) else { return };
        let report = &seen.report;
        let waits = match &report.phase {
            // A release can expire, and a member can exit before publishing one.
            ReportPhase::Released { .. }
            | ReportPhase::Moving { .. }
            | ReportPhase::Backoff { .. }
            | ReportPhase::Quarantined { .. } => true,
            ReportPhase::Starting
            | ReportPhase::Running
            | ReportPhase::Stopping
            | ReportPhase::Stuck
            | ReportPhase::Done => false,
        };
        if !waits || child.local().is_some() {
            return;
        }

        if let Some(former) = FailureHistory::reported(report, &self.config.restart, self.now.mono)
            && let Some(child) = self.children.get_mut(id)
        {
            child.inherit_failures(former);
        }
    }

    /// Handles a member that failed while this one was joining. The crash is attributed to the
    /// children it was starting (R11), and its children may still be running (R17).
    pub(in crate::node) fn on_lost_unseen(&mut self, member: &MemberId, updates: &[OwnedUpdate]) {
        if self.members.is_live(member.boot) {
            return;
        }

        for OwnedUpdate { key, value } in updates {
            if let Ok(OwnedKey::Report(id)) = OwnedKey::parse(key)
                && let Some(Ok(report)) = value.as_ref().map(|bytes| Report::unpack(bytes))
                && report.may_be_starting()
                && !is_mutated("death strikes nobody")
                && let Some(child) = self.children.edit(&id)
            {
                child.crashes_mut().add(report.version, member);
            }
        }

        let value_of = |key: OwnedKey| {
            let key = key.to_key();
            updates.iter().find(|update| update.key == key)?.value.as_ref()
        };
        let view = value_of(OwnedKey::View).and_then(|bytes| ViewRecord::unpack(bytes).ok());
        let timing =
            value_of(OwnedKey::Metadata).and_then(|bytes| MetadataRecord::read(bytes).ok()?.timing);

        // Without a readable view, assume that the member was a voter.
        let may_be_voter = view.is_none_or(|view| !view.quorum.non_voters.contains(&member.boot));
        if may_be_voter {
            let loss = takeover::Event::LossLearned { id: member, role: Role::Voter, timing };
            self.notify_takeover(loss);
        }
    }

    /// Updates a child after a member that reported it has left or failed.
    pub(super) fn on_reporter_down(&mut self, id: &ChildId, member: &MemberId, reason: DownReason) {
        let boot = member.boot;
        let now = self.now.mono;
        let mut is_blamed = false;
        let mut is_behind = false;
        let crashed = reason != DownReason::Left;
        let delay = self.config.failover_delay;
        let recovers_until = self.session.recovers_until;

        if let Some(child) = self.children.edit(id) {
            let report = child.report_by(boot).map(Cow::into_owned);
            if crashed && let Some(RemoteReport { report, since, saw_ready, .. }) = &report {
                let fresh = *saw_ready && now.since(*since) <= JUST_STARTED;
                let starting =
                    report.may_be_starting() || (fresh && report.phase == ReportPhase::Running);
                if starting && !is_mutated("death strikes nobody") {
                    is_behind = !child.detail().crashes.is_recorded();
                    child.crashes_mut().add(report.version, member);
                    is_blamed = true;
                }
            }

            child.on_reporter_down(boot, crashed);
            if crashed && !delay.is_zero() {
                child.hold_start(StartHold::FailoverDelay { until: now + delay });
            }
            if crashed && recovers_until > now {
                child.hold_start(StartHold::DataRecovery { until: recovers_until });
            }
        }

        if !crashed {
            self.on_report_withdrawn(id, boot);
        }
        self.children.set_report(id, boot, None, now);

        // Store the crash, because the member's next process may start the child without knowing of
        // it. The first active member writes. Others write too if an earlier crash is still
        // unrecorded, since its writer may have crashed as well.
        let first_active = self.members.active().next();
        let is_first = first_active.is_some_and(|first| first.info.id.boot == self.boot);
        if is_blamed && (is_first || is_behind) {
            self.with_child(id, state::store_crashes);
        }
    }

    /// Removes a live member's records that are absent from a snapshot. `reports` lists the
    /// children it reported before.
    pub(in crate::node) fn sweep_owned(
        &mut self,
        boot: BootId,
        reports: Vec<ChildId>,
        gone: &Gone,
    ) {
        let Some(member) = self.members.get(boot) else { return };
        let wants: Vec<_> = member.wants.iter().cloned().collect();
        let has_view = member.view.is_some();

        for id in reports {
            if gone.owned(boot, &OwnedKey::Report(id.clone()).to_key()) {
                self.on_report(&id, boot, None);
            }
        }
        self.sweep_rejections(boot, gone);

        for id in wants {
            if gone.owned(boot, &OwnedKey::Want(id.clone()).to_key()) {
                if let Some(member) = self.members.get_mut(boot) {
                    member.wants.remove(&id);
                }
                self.children.revisit(&id);
            }
        }

        if gone.owned(boot, &OwnedKey::Failures.to_key()) {
            self.on_member_failures(boot, FailuresRecord::default());
        }
        if gone.owned(boot, &OwnedKey::Signals.to_key()) {
            self.on_member_signals(boot, Vec::new());
        }
        if has_view && gone.owned(boot, &OwnedKey::View.to_key()) {
            self.on_member_view(boot, None);
        }
    }
}

/// Bulk iteration, which hides the row cursor and prefetching from callers.
impl Node {
    /// Calls `visit` for each child that `member` reports, in id order.
    pub(super) fn for_each_reported_by(
        &mut self,
        member: BootId,
        visit: impl Fn(&mut Self, &ChildId),
    ) {
        for (id, row) in self.children.reported_by(member) {
            self.children.hint_row(row);
            visit(self, &id);
        }
    }

    /// Calls `visit` for each update, in order, after prefetching the child that it refers to.
    fn for_each_update(
        &mut self,
        updates: &[OwnedUpdate],
        visit: impl Fn(&mut Self, &OwnedUpdate),
    ) {
        for updates in updates.chunks(PREFETCH_BATCH) {
            let ids = updates.iter().map(|update| OwnedKey::child_in(&update.key));
            let rows = self.children.prefetch(ids);
            for (update, row) in updates.iter().zip(rows) {
                self.children.hint_row(row);
                visit(self, update);
            }
        }
    }
}
