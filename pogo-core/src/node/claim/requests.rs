//! Claims: asked for, held, denied, in doubt, and given back (R18, R25).

use crate::{
    id::{ChildId, FencingToken, MemberId},
    membership::ClaimOutcome,
    mutant::planted,
    node::{
        Node,
        picture::Child,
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
    /// Whether there is an instance that may run only while the claim is held.
    pub(in crate::node) fn rests_on_its_claim(&self, child: &Child) -> bool {
        child.local().is_some_and(|local| self.is_strict(&local.spec))
    }

    /// Asks for the claim, unless it is being given back: that has to end first.
    pub(in crate::node) fn acquire_claim(&mut self, id: &ChildId) {
        if !self.is_claim_releasing(id) {
            self.outbox.acquire(id.clone());
        }
    }

    pub(in crate::node) fn on_claim_outcome(&mut self, id: &ChildId, outcome: ClaimOutcome) {
        if self.is_claim_releasing(id) {
            // It is given back right after, and asked for anew then where it is needed.
            return;
        }
        let held = self.children.get(id).and_then(|child| child.detail().claim.token());
        match outcome {
            // It came into doubt while this answer was on its way. Another token tells that it was lost.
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
            // It was lost and granted anew: the run still holds the former token.
            self.lose_ownership(id);
            if let Some(child) = self.children.edit(id) {
                child.detail_mut().claim.grant(token);
            }
            return;
        }
        // A death counts against it only once the others know that it waits no more (R11).
        let was_refused = child.local().is_some_and(|local| local.words().waits_for.is_some());
        self.tell_wait(id, None);
        self.meet(id, |_, needs| {
            needs.claim = false;
            needs.report |= was_refused;
        });
        self.publisher.report_changed(id);
    }

    /// The store grants no claims now: whoever looks at a child that waits for one is told why.
    pub(in crate::node) fn on_claim_refused(&mut self, id: &ChildId, reason: &str) {
        self.tell_wait(id, Some(reason));
    }

    fn tell_wait(&mut self, id: &ChildId, reason: Option<&str>) {
        let Some(local) = self.children.get(id).and_then(Child::local) else {
            return;
        };
        let waits = matches!(&local.phase, Phase::Preparing(needs) if needs.claim);
        if !waits || local.words().waits_for.as_deref() == reason {
            return;
        }
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut) {
            local.words_mut().waits_for = reason.map(str::to_owned);
            self.publisher.report_changed(id);
        }
    }

    fn on_claim_denied(&mut self, id: &ChildId, holder: &MemberId) {
        let Some(child) = self.children.edit(id) else { return };
        child.detail_mut().claim.record_denial(holder.name.clone());
        // Its holder may hand it over before the feed has told of either (R9).
        child.detail_mut().state.holder_vanished();
        let had_it = child.detail().claim.token().is_some();
        let prepares = child.local().is_some_and(|it| matches!(it.phase, Phase::Preparing(_)));
        if had_it {
            self.lose_ownership(id);
        } else if prepares {
            self.drop_local(id, "its claim is held elsewhere");
        }
        // `ClaimFree` tells sooner; this is for a feed that missed it.
        let at = self.now.mono + self.config.sync_interval;
        self.wait_until(id, Some(at));
    }

    pub(in crate::node) fn on_claims_free(&mut self, keys: &[Key]) {
        for key in keys {
            let Ok(id) = ChildId::new(key.as_str()) else { continue };
            let Some(child) = self.children.edit(&id) else { continue };
            child.forget_claim_denial();
            // Late news, or the truth: only asking again tells.
            if child.detail().claim.needs_release() {
                child.detail_mut().claim.doubt();
                self.outbox.acquire(id);
            }
        }
    }

    /// Claims that may have passed on are asked for again; nothing begins before they are granted.
    pub(in crate::node) fn doubt_claims(&mut self) {
        if planted("claims are not doubted after a gap") {
            return;
        }
        // A grant that is on its way may be as old.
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
                // One that stops may be followed by the next attempt, here. Whatever the answer, a claim
                // that is held stays known: it has to be given back.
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

    /// The claim, lease or quorum under an instance is gone.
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

    /// A claim without an instance that rests on it is given back (R25).
    pub(in crate::node) fn apply_claim(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        if child.detail().claim.token().is_none()
            || self.rests_on_its_claim(child)
            || planted("claim is kept")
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

    /// Claims were given back.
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
