//! The per-child entry in the local copy of the cluster state.

mod detail;
mod reports;
mod start_holds;
mod transitions;

pub(in crate::node) use self::{
    reports::RemoteReport, start_holds::StartHold, transitions::FormerSpec,
};

use std::sync::Arc;

use self::{
    detail::{Detail, Extension, Rare},
    reports::CompactReport,
};
use super::{Local, Phase, state::StoredState};
use crate::{
    id::{BootId, RunId},
    node::{
        Config,
        cluster::{Members, PoolId},
        register::Desired,
        takeover::{QuorumChild, grace},
        wire::{Activation, Suspension},
    },
    record::{Record, Stage, Version},
    spec::{ChildSpec, Exclusivity, Restart},
    time::Timestamp,
};

/// Everything that a node knows about one child. Every member stores one per child, so only the
/// fields needed for a remote child in steady state are inline.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Child {
    /// The spec record, which may be a tombstone or completed.
    desired: Option<Desired>,
    /// The pool of eligible members, or `None` if the child should not run.
    pub(in crate::node) pool: Option<PoolId>,
    /// The member chosen by placement.
    owner: Option<Arc<BootId>>,
    /// The child's only report, if it fits the compact form.
    compact: Option<CompactReport>,
    /// When the compact report entered its current phase.
    pub(in crate::node) since: Timestamp,
    /// Whether any instance has become ready since the child was created.
    pub(super) has_run: bool,
    pub(in crate::node) queued: Queued,
    extension: Option<Box<Extension>>,
}

/// The queues of the child table that contain a child.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::node) struct Queued {
    /// Queued for reconciliation.
    pub(in crate::node) dirty: bool,
    /// Queued for a change event.
    pub(in crate::node) changed: bool,
}

impl Child {
    pub(in crate::node) const fn desired(&self) -> Option<&Desired> {
        self.desired.as_ref()
    }

    pub(in crate::node) fn set_desired(&mut self, desired: Option<Desired>) {
        self.keeping_reports(|child| child.desired = desired);
    }

    pub(in crate::node) const fn has_run(&self) -> bool {
        self.has_run
    }

    pub(in crate::node) fn owner(&self) -> Option<BootId> {
        self.owner.as_deref().copied()
    }

    pub(in crate::node) fn set_owner(&mut self, owner: Option<Arc<BootId>>) {
        self.keeping_reports(|child| child.owner = owner);
    }

    pub(in crate::node) fn detail(&self) -> &Detail {
        static NONE: Detail = Detail::new();
        self.extension.as_ref().and_then(|extension| extension.detail.as_deref()).unwrap_or(&NONE)
    }

    /// Returns the details, allocating them if needed. [`Child::tidy`] frees them once they are
    /// empty.
    pub(super) fn detail_mut(&mut self) -> &mut Detail {
        self.extension.get_or_insert_default().detail.get_or_insert_with(|| Box::new(Detail::new()))
    }

    /// Returns the details without allocating them.
    pub(in crate::node) fn detail_if_any(&mut self) -> Option<&mut Detail> {
        self.extension.as_mut()?.detail.as_deref_mut()
    }

    /// Returns what this member knows about the child's state record.
    pub(in crate::node) fn stored(&self) -> &StoredState {
        static NONE: StoredState = StoredState::NONE;
        self.extension.as_ref().map_or(&NONE, |extension| &extension.state)
    }

    pub(super) fn stored_mut(&mut self) -> &mut StoredState {
        &mut self.extension.get_or_insert_default().state
    }

    /// Like [`Child::stored_mut`], but does not allocate.
    pub(in crate::node) fn stored_if_any(&mut self) -> Option<&mut StoredState> {
        Some(&mut self.extension.as_mut()?.state)
    }

    pub(super) fn local_and_stored(&mut self) -> Option<(&mut Local, &mut StoredState)> {
        let Extension { state, detail } = self.extension.as_deref_mut()?;
        Some((detail.as_mut()?.local.as_deref_mut()?, state))
    }

    /// Frees the details if they are empty.
    pub(in crate::node) fn tidy(&mut self) {
        if self.extension.is_some()
            && (self.pool.is_none() || self.suspension().is_some())
            && self.desired.is_some()
            && !self.has_instance()
        {
            // The entry of an ended or suspended child stays for a long time, so keep it small.
            if let Some(detail) = self.detail_if_any() {
                detail.history = Vec::new();
                detail.has_moved_away = false;
            }
            self.stored_mut().holder_known();
            self.change_rare(|rare| {
                rare.terminated = None;
                rare.former = None;
                rare.holds.retain(|hold| !matches!(hold, StartHold::Yielded { .. }));
            });
        }

        self.extension.take_if(|extension| {
            extension.detail.take_if(|detail| detail.is_empty());
            extension.detail.is_none() && extension.state == StoredState::NONE
        });
    }

    /// Returns whether any member has an instance, which may be released or completed.
    pub(in crate::node) fn has_instance(&self) -> bool {
        self.local().is_some() || self.is_reported()
    }

    /// Returns the local instance, which may be released or completed.
    pub(in crate::node) fn local(&self) -> Option<&Local> {
        self.extension.as_ref()?.detail.as_ref()?.local.as_deref()
    }

    pub(super) fn local_mut(&mut self) -> Option<&mut Local> {
        self.detail_if_any()?.local.as_deref_mut()
    }

    /// Describes the child for the takeover, if its spec has quorum mode.
    pub(in crate::node) fn as_quorum_child(&self, config: &Config) -> Option<QuorumChild> {
        let desired = self.desired()?;
        let spec = desired.written_spec()?;
        let Exclusivity::Quorum { size } = config.exclusivity_of(spec) else { return None };
        Some(QuorumChild {
            id: spec.id.clone(),
            version: desired.version,
            size,
            grace: grace(spec.shutdown),
        })
    }

    pub(in crate::node) fn rare(&self) -> &Rare {
        static NONE: Rare = Rare::NONE;
        self.detail().rare.as_deref().unwrap_or(&NONE)
    }

    /// Modifies the rarely used fields, which are allocated only while one of them is set.
    pub(super) fn change_rare<T>(&mut self, change: impl FnOnce(&mut Rare) -> T) -> T {
        let mut first = Rare::NONE;
        let known = self.detail_if_any().and_then(|detail| detail.rare.as_deref_mut());
        let answer = change(known.unwrap_or(&mut first));

        if !first.is_empty() {
            self.detail_mut().rare = Some(Box::new(first));
        } else if let Some(detail) = self.detail_if_any() {
            detail.rare.take_if(|rare| rare.is_empty());
        }
        answer
    }

    /// Returns the spec and version of a child that has not ended. It should run unless it is suspended.
    pub(in crate::node) fn live_spec(&self) -> Option<(&Arc<ChildSpec>, Version)> {
        let desired = self.desired()?;
        desired.spec().map(|spec| (spec, desired.version))
    }

    /// Like [`Child::live_spec`], but a temporary child has ended as soon as its single run has.
    pub(in crate::node) fn present(&self, members: &Members) -> Option<&Arc<ChildSpec>> {
        self.desired()?.spec().filter(|_| !self.has_ended(members))
    }

    /// Returns whether a temporary child's single run has ended (R5).
    pub(in crate::node) fn has_ended(&self, members: &Members) -> bool {
        let spent_by = self.desired().and_then(Desired::spent_by);
        spent_by.is_some_and(|boot| !self.has_instance() && !members.is_live(boot))
    }

    pub(in crate::node) fn activation(&self) -> Activation {
        self.desired().and_then(Desired::activation).unwrap_or_default()
    }

    /// Returns whether the child is idle or paused (R32).
    pub(in crate::node) fn suspension(&self) -> Option<Suspension> {
        self.activation().suspension
    }

    /// Returns whether the child is suspended, and has nothing that reconciliation could act on.
    pub(in crate::node) fn is_dormant(&self) -> bool {
        self.suspension().is_some()
            && self.detail().is_empty()
            && !self.is_reported()
            && !self.has_alarm_or_completion()
            && self.unannounced_loss().is_none()
    }

    /// Returns whether the child should run but no member has an instance.
    pub(in crate::node) fn is_pending(&self) -> bool {
        let is_here = self.local().is_some_and(Local::is_instance);
        !is_here
            && !self.is_held_elsewhere()
            && self.live_spec().is_some()
            && self.suspension().is_none()
    }

    pub(in crate::node) fn is_temporary(&self) -> bool {
        self.live_spec().is_some_and(|(spec, _)| spec.restart == Restart::Temporary)
    }

    /// Returns whether the entry holds no information and can be removed.
    pub(in crate::node) fn is_blank(&self) -> bool {
        let Detail { local, claim, crashes, .. } = self.detail();
        let state = self.stored();
        self.desired.is_none()
            && !self.is_reported()
            && local.is_none()
            && claim.is_idle()
            && !state.has_state()
            && crashes.is_empty()
            // Garbage collection finds a child's remaining tombstones through its entry (R19).
            && state.stamp().is_none()
            && crashes.stamp().is_none()
            && self.rare().alarm.is_none()
            && !self.has_rejections()
    }

    pub(in crate::node) fn has_rejections(&self) -> bool {
        !self.rare().rejections.is_empty()
    }

    /// Returns the number of members that reject the child.
    pub(in crate::node) fn rejection_count(&self) -> usize {
        self.rare().rejections.len()
    }

    pub(in crate::node) fn is_rejected_by(&self, boot: BootId) -> bool {
        self.rejection_by(boot).is_some()
    }

    /// Returns the reason why a member cannot run this child, if it has published one.
    pub(in crate::node) fn rejection_by(&self, boot: BootId) -> Option<&str> {
        self.rare().rejections.iter().find(|(by, _)| *by == boot).map(|(_, reason)| reason.as_str())
    }

    /// Returns whether any instance is ready.
    pub(in crate::node) fn is_ready(&self) -> bool {
        self.local().is_some_and(Local::is_running) || self.reports().any(|seen| seen.is_running())
    }

    /// Returns the member to which this member has released the child.
    pub(in crate::node) fn local_release(&self) -> Option<BootId> {
        let Phase::Released { to, .. } = *self.phase()? else { return None };
        Some(to)
    }

    /// Returns the local instance if `run` is its current run. Inputs from other runs are late, and have no effect.
    pub(super) fn local_with(&mut self, run: RunId) -> Option<&mut Local> {
        self.local_mut().filter(|local| local.run() == Some(run))
    }

    /// Returns the phase of the local instance.
    pub(in crate::node) fn phase(&self) -> Option<&Phase> {
        self.local().map(Local::phase)
    }

    /// Returns the spec record at a later stage.
    pub(in crate::node) fn staged_record(&self, stage: Stage) -> Option<Record> {
        self.desired()?.at(stage).to_record()
    }
}
