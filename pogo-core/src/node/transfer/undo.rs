//! Undoes a voluntary stop whose state cannot be stored: the child continues on this member with that state (R30).

use std::time::Duration;

use bytes::Bytes;

use super::instance_state::Unstored;
use crate::{
    id::ChildId,
    node::{
        Event, Node,
        child::Child,
        cluster::Leaving,
        runs::{AfterExport, Local, Needs, Phase},
    },
    spec::Restart,
};

/// A failed write of a final state is retried for this long before the stop is undone. Callers wait meanwhile.
pub(super) const UNDO_AFTER: Duration = Duration::from_millis(500);
/// The delay before a child is stopped again. It doubles with each undone stop, up to the quarantine's retry interval.
const FIRST_DELAY: Duration = Duration::from_secs(5);

impl Node {
    /// Returns whether the child may stay on this member instead of `then`.
    pub(super) fn may_undo_stop(&self, id: &ChildId, then: AfterExport) -> bool {
        let Some((child, local)) = self.children.get(id).and_then(|it| Some((it, it.local()?)))
        else {
            return false;
        };
        matches!(then, AfterExport::Release { .. } | AfterExport::Drop | AfterExport::Idle)
            && child.live_spec().is_some_and(|(_, version)| version == local.version)
            && child.suspension().is_none()
            && !child.is_rejected_by(self.boot)
            && !local.state.is_outdated()
            && local.spec.restart != Restart::Temporary
            && self.departure.leaving() != Leaving::Now
            && !self.session.is_displaced
    }

    /// Returns whether the child's new spec version may start on this member, to inherit a state that is too large.
    pub(super) fn may_restart_with_state(&self, id: &ChildId, then: AfterExport) -> bool {
        let Some(child) = self.children.get(id) else { return false };
        let Some(((spec, version), local)) = child.live_spec().zip(child.local()) else {
            return false;
        };
        let is_replaced = matches!(then, AfterExport::Release { .. } | AfterExport::Drop)
            && version != local.version
            && !child.is_held_elsewhere()
            && (&spec.kind, spec.exclusivity, &spec.placement)
                == (&local.spec.kind, local.spec.exclusivity, &local.spec.placement);
        (then == AfterExport::Restart || is_replaced)
            && child.suspension().is_none()
            && !child.has_outlived(local)
            && !local.state.is_outdated()
            && self.departure.leaving() != Leaving::Now
            && !self.session.is_displaced
    }

    /// Starts the child's new spec version on this member, with a `state` that is too large to store.
    pub(super) fn restart_with_state(&mut self, id: &ChildId, state: Bytes, error: &str) {
        // A checkpoint that is still in flight must not make the new instance outdated.
        let progress =
            self.children.get(id).and_then(Child::local).and_then(|it| it.state.progress());
        let writer = progress.filter(|it| it.write.is_some()).map(|it| it.writer.clone());
        self.restart_here(id);
        self.retain_state(id, state, error);
        if let Some((writer, local)) =
            writer.zip(self.children.get_mut(id).and_then(Child::local_mut))
        {
            local.state.progress_mut().writer = writer;
        }
    }

    /// Starts another attempt with `state`, and reports the child as unhealthy until the backend stores its state.
    pub(super) fn undo_stop(&mut self, id: &ChildId, state: Bytes, error: &str) {
        self.outbox.cancel_state_writes(id);
        self.retain_state(id, state, error);
        // Another child may be able to restore the balance instead (R21).
        self.set_offer(id, None);
        self.emit_event(Event::StopUndone { id: id.clone(), reason: error.to_owned() });
        let Some(child) = self.children.get(id) else { return };
        let waits =
            |it: &Local| matches!(it.phase, Phase::Backoff { .. } | Phase::Quarantined { .. });
        if child.local().is_some_and(waits) {
            return self.children.revisit(id);
        }
        let is_strict = child.local().is_some_and(|it| self.config.is_strict(&it.spec));
        // The backend may not accept a report either, and the child has just run here.
        let needs = Needs::only_claim(is_strict && !child.detail().claim.is_confirmed());
        self.set_phase(id, Phase::Preparing(needs), "stop undone: its state cannot be stored");
        if needs.claim {
            self.acquire_claim(id);
        }
    }

    /// Returns whether a run that exited by itself during a drain must restart with backoff. That is so after an undone
    /// stop, because a handover could be undone again immediately. The next attempt then inherits `state`.
    pub(in crate::node) fn stays_after_exit(
        &mut self,
        id: &ChildId,
        state: Option<&Bytes>,
    ) -> bool {
        let may_stay = self.may_undo_stop(id, AfterExport::Drop);
        let local = self.children.get_mut(id).and_then(Child::local_mut).filter(|_| may_stay);
        let progress = local.and_then(|it| it.state.progress_if_any());
        let Some(progress) = progress.filter(|it| it.unstored.is_some()) else { return false };
        progress.retained = state.cloned().or_else(|| progress.retained.take());
        true
    }

    /// Keeps state in memory for the next attempt of the local instance.
    fn retain_state(&mut self, id: &ChildId, state: Bytes, error: &str) {
        let is_too_large = self.size_error(&state).is_some();
        let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) else { return };
        let progress = local.state.progress_mut();
        let delay = progress.unstored.as_ref().map_or(FIRST_DELAY, |it| it.delay * 2);
        let delay = delay.min(self.config.restart.quarantine_retry.max(FIRST_DELAY));
        progress.unstored = Some(Box::new(Unstored {
            error: Some(format!("its state cannot be stored, so it stays on this member: {error}")),
            is_too_large,
            delay,
            next_attempt: self.now.mono + delay,
        }));
        (progress.retained, progress.write, progress.queued) = (Some(state), None, None);
    }

    /// Ends the report of an undone stop after a successful write. A write without state shows only that the backend
    /// works again, and says nothing about a state that was too large.
    pub(super) fn clear_store_error(&mut self, id: &ChildId, has_state: bool) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let unstored = local.and_then(|it| it.state.progress_if_any()?.unstored.as_mut());
        if unstored
            .filter(|it| has_state || !it.is_too_large)
            .and_then(|it| it.error.take())
            .is_some()
        {
            self.children.edit(id);
            self.publisher.report_changed(id);
        }
    }

    /// Lets a drain try again immediately to store the state of a child whose stop was undone.
    pub(in crate::node) fn allow_store_attempt(&mut self, id: &ChildId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if let Some(unstored) = local.and_then(|it| it.state.progress_if_any()?.unstored.as_mut()) {
            unstored.next_attempt = self.now.mono;
        }
    }

    pub(super) fn take_retained_state(&mut self, id: &ChildId) -> Option<Bytes> {
        self.children.get_mut(id)?.local_mut()?.state.progress_if_any()?.retained.take()
    }

    /// Reports a loss if the local instance has retained state that no run will inherit.
    pub(in crate::node) fn discard_retained_state(&mut self, id: &ChildId) {
        if self.take_retained_state(id).is_some()
            && self.children.get(id).is_some_and(|it| it.live_spec().is_some())
        {
            self.report_state_lost(
                id,
                "the state could not be stored, and this member no longer owns the child",
            );
        }
    }
}
