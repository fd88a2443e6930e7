//! Acquires, confirms and releases claims through the backend (R18, R25).

use crate::{
    id::{ChildId, FencingToken, MemberId},
    membership::ClaimOutcome,
    mutant::is_mutated,
    node::{
        Node,
        child::Child,
        runs::{Local, Phase, StopCause},
    },
    record::Key,
};

impl Child {
    /// Forgets the last denial of the claim, so that the claim is requested again.
    pub(in crate::node) fn forget_claim_denial(&mut self) {
        if let Some(detail) = self.detail_if_any() {
            detail.claim.forget_denial();
        }
    }
}

impl Node {
    /// Returns whether the child has a local strict instance, which may run only while the claim is
    /// held.
    pub(in crate::node) fn needs_claim(&self, child: &Child) -> bool {
        child.local().is_some_and(|local| self.config.is_strict(&local.spec))
    }

    /// Requests the claim. If a release is pending, the request is made when that release
    /// completes.
    pub(in crate::node) fn acquire_claim(&mut self, id: &ChildId) {
        if !self.is_claim_releasing(id) {
            self.outbox.acquire(id.clone());
        }
    }

    pub(in crate::node) fn on_claim_outcome(&mut self, id: &ChildId, outcome: ClaimOutcome) {
        if self.is_claim_releasing(id) {
            // The pending release undoes this result. The claim is requested again afterwards if
            // needed.
            return;
        }
        let held = self.children.get(id).and_then(|child| child.detail().claim.token());
        match outcome {
            // The claim came into doubt while this response was in flight, so wait for the next
            // one. A different token, however, proves that the claim was lost.
            ClaimOutcome::Held { token }
                if self.outbox.will_acquire(id) && held.is_none_or(|held| held == token) => {}
            ClaimOutcome::Held { token } => self.on_claim_held(id, token),
            ClaimOutcome::HeldBy { owner, .. } => self.on_claim_denied(id, &owner),
        }
    }

    fn on_claim_held(&mut self, id: &ChildId, token: FencingToken) {
        let Some(child) = self.children.edit(id) else { return };
        let former = child.detail().claim.token();
        child.detail_mut().claim.grant(token);
        if former.is_some_and(|former| former != token) {
            // The claim was lost and granted again. The run still uses the old token, so it must
            // stop.
            self.lose_ownership(id);
            if let Some(child) = self.children.edit(id) {
                child.detail_mut().claim.grant(token);
            }
            return;
        }
        // Publish that the wait is over before launching. Otherwise peers would not attribute a
        // member crash to this start (R11).
        let was_refused = child.local().is_some_and(|local| local.extras().waits_for.is_some());
        self.publish_claim_error(id, None);
        self.meet(id, |_, needs| {
            needs.claim = false;
            needs.report |= was_refused;
        });
        self.publisher.report_changed(id);
    }

    /// Publishes the backend error that keeps a starting child from getting its claim.
    pub(in crate::node) fn on_claim_refused(&mut self, id: &ChildId, reason: &str) {
        self.publish_claim_error(id, Some(reason));
    }

    fn publish_claim_error(&mut self, id: &ChildId, reason: Option<&str>) {
        let Some(local) = self.children.get(id).and_then(Child::local) else {
            return;
        };
        let waits = matches!(&local.phase, Phase::Preparing(needs) if needs.claim);
        if !waits || local.extras().waits_for.as_deref() == reason {
            return;
        }
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut) {
            local.extras_mut().waits_for = reason.map(str::to_owned);
            self.publisher.report_changed(id);
        }
    }

    fn on_claim_denied(&mut self, id: &ChildId, holder: &MemberId) {
        let Some(child) = self.children.edit(id) else { return };
        child.detail_mut().claim.record_denial(holder.name.clone());
        // The holder may hand over state before the feed shows either the holder or the state.
        child.detail_mut().state.holder_vanished();
        let had_it = child.detail().claim.token().is_some();
        let prepares = child.local().is_some_and(|it| matches!(it.phase, Phase::Preparing(_)));
        if had_it {
            self.lose_ownership(id);
        } else if prepares {
            self.drop_local(id, "dropped: another member holds the claim");
        }
        // Retry later in case the feed misses the `ClaimFree` event.
        let at = self.now.mono + self.config.sync_interval;
        self.wait_until(id, Some(at));
    }

    pub(in crate::node) fn on_claims_free(&mut self, keys: &[Key]) {
        for key in keys {
            let Ok(id) = ChildId::new(key.as_str()) else { continue };
            let Some(child) = self.children.edit(&id) else { continue };
            child.forget_claim_denial();
            // The event may predate this member's grant. Request the claim again to find out.
            if child.detail().claim.needs_release() {
                child.detail_mut().claim.doubt();
                self.outbox.acquire(id);
            }
        }
    }

    /// Requests all local claims again, because they may have expired. No run starts until its
    /// claim is confirmed.
    pub(in crate::node) fn doubt_claims(&mut self) {
        if is_mutated("claims are not doubted after a gap") {
            return;
        }
        // A grant that is still in flight may have expired too.
        let is_asked =
            |local: &Local| matches!(local.phase, Phase::Preparing(needs) if needs.claim);
        let held = |child: &Child| {
            (child.detail().claim.token().is_some() || child.local().is_some_and(is_asked))
                && !child.detail().claim.is_releasing()
        };
        let ids: Vec<ChildId> =
            self.children.local().filter(|it| held(it.1)).map(|(id, _)| id.clone()).collect();
        for id in ids {
            let Some(child) = self.children.edit(&id) else { continue };
            child.detail_mut().claim.doubt();
            let Some(local) = child.local_mut() else { continue };
            match &mut local.phase {
                Phase::Preparing(needs) => {
                    needs.claim = true;
                    child.detail_mut().claim.lose();
                    self.outbox.acquire(id);
                }
                // Even a stopping run may be followed by another local attempt. Keep the token,
                // because the claim must be released whatever the response is.
                Phase::Backoff { .. }
                | Phase::Quarantined { .. }
                | Phase::Starting { .. }
                | Phase::Running { .. }
                | Phase::Stopping { .. }
                | Phase::Exporting { .. }
                | Phase::Ended { .. }
                | Phase::Stuck { .. } => self.outbox.acquire(id),
                Phase::Unclaiming { .. } | Phase::Released { .. } | Phase::Done { .. } => {}
            }
        }
    }

    /// Stops or drops the local instance because its claim, lease or quorum is gone.
    pub(in crate::node) fn lose_ownership(&mut self, id: &ChildId) {
        let Some(child) = self.children.edit(id) else { return };
        child.detail_mut().claim.lose();
        let Some(local) = child.local() else { return };
        match (&local.phase, local.run) {
            (Phase::Starting { .. } | Phase::Running { .. }, _) => {
                self.stop(id, StopCause::OwnershipLost);
            }
            (_, None) => self.drop_local(id, "ownership lost"),
            (_, Some(_)) => {}
        }
    }

    /// Releases the claim if no local instance needs it (R25).
    pub(in crate::node) fn apply_claim(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        if child.detail().claim.token().is_none()
            || self.needs_claim(child)
            || is_mutated("claim is kept")
        {
            return;
        }
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().claim.lose();
        }
        self.release_claim(id);
    }

    pub(in crate::node) fn release_claim(&mut self, id: &ChildId) {
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().claim.begin_release();
            self.outbox.release(id.clone());
        }
    }

    pub(in crate::node) fn is_claim_releasing(&self, id: &ChildId) -> bool {
        self.children.get(id).is_some_and(|child| child.detail().claim.is_releasing())
    }

    /// Handles the backend's confirmation that these claims are released.
    pub(in crate::node) fn on_claims_released(&mut self, ids: &[ChildId]) {
        for id in ids {
            let Some(child) = self.children.edit(id) else { continue };
            child.detail_mut().claim.finish_release();
            let Some(local) = child.local() else { continue };
            match &local.phase {
                Phase::Unclaiming { to, lineage } => {
                    let (to, lineage) = (*to, *lineage);
                    self.release(id, to, lineage);
                }
                Phase::Preparing(needs) if needs.claim => self.outbox.acquire(id.clone()),
                Phase::Preparing(_)
                | Phase::Starting { .. }
                | Phase::Running { .. }
                | Phase::Stopping { .. }
                | Phase::Exporting { .. }
                | Phase::Backoff { .. }
                | Phase::Quarantined { .. }
                | Phase::Ended { .. }
                | Phase::Released { .. }
                | Phase::Done { .. }
                | Phase::Stuck { .. } => {}
            }
        }
    }
}
