//! Acquires, confirms and releases claims through the backend (R18, R25).

use crate::{
    id::MemberName,
    membership::ClaimOutcome,
    mutant::is_mutated,
    node::{
        Config,
        child::{Child, ChildView, Effect, Local, Phase},
    },
};

impl Child {
    /// Records that another member holds the claim.
    pub(in crate::node) fn record_claim_denial(&mut self, holder: MemberName) {
        self.detail_mut().claim.record_denial(holder);
    }

    /// Forgets the last denial of the claim, so that the claim is requested again.
    pub(in crate::node) fn forget_claim_denial(&mut self) {
        if let Some(detail) = self.detail_if_any() {
            detail.claim.forget_denial();
        }
    }

    /// Returns whether the child has a local strict instance, which may run only while the claim is held.
    pub(in crate::node) fn needs_claim(&self, config: &Config) -> bool {
        self.local().is_some_and(|local| config.is_strict(local.spec()))
    }
}

/// What a response of the backend means for the local instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::child) enum ClaimChange {
    Granted,
    /// The claim was lost and granted again. A run still uses the old token, so it must stop.
    NewToken,
    /// Another member holds the claim.
    Denied {
        was_held: bool,
    },
}

/// Requests the claim. If a release is pending, the request is made when that release completes.
pub(in crate::node::child) fn acquire_claim(view: &mut ChildView<'_>) {
    if !view.child.detail().claim.is_releasing() {
        view.push(Effect::AcquireClaim);
    }
}

/// Applies the response to a request for the claim. Returns `None` if the response is obsolete.
pub(in crate::node::child) fn apply_claim_outcome(
    view: &mut ChildView<'_>,
    outcome: ClaimOutcome,
) -> Option<ClaimChange> {
    if view.child.detail().claim.is_releasing() {
        // The pending release undoes this result. The claim is requested again afterwards if needed.
        return None;
    }

    let held = view.child.detail().claim.token();
    match outcome {
        ClaimOutcome::Held { token } => {
            // If the claim came into doubt while this response was in flight, wait for the next
            // one. A different token, however, proves that the claim was lost.
            let was_lost = held.is_some_and(|held| held != token);
            if !was_lost && view.member.send_queue.will_acquire(view.id) {
                return None;
            }
            view.child.detail_mut().claim.grant(token);
            Some(if was_lost { ClaimChange::NewToken } else { ClaimChange::Granted })
        }
        ClaimOutcome::HeldBy { owner, .. } => {
            lose_claim(view);
            // If another request is queued, the claim may have become free since this denial.
            if !view.member.send_queue.will_acquire(view.id) {
                view.child.record_claim_denial(owner.name);
            }
            Some(ClaimChange::Denied { was_held: held.is_some() })
        }
    }
}

/// Handles the backend's event that no member holds the claim.
pub(in crate::node) fn on_claim_free(view: &mut ChildView<'_>) {
    view.push(Effect::Changed);
    view.child.forget_claim_denial();

    // The event may predate this member's grant. Request the claim again to find out.
    if view.child.detail().claim.needs_release() {
        view.child.detail_mut().claim.doubt();
        view.push(Effect::AcquireClaim);
    } else if view.child.needs().is_some_and(|needs| needs.claim) {
        // The event may have overtaken a denial.
        acquire_claim(view);
    }
}

/// Requests a claim again, because it may have expired. Returns whether it was held or requested.
pub(in crate::node::child) fn confirm_claim(view: &mut ChildView<'_>) -> bool {
    let claim = &view.child.detail().claim;
    let needs = view.child.needs();
    // A grant that is still in flight may have expired too.
    if claim.is_releasing() || (claim.token().is_none() && !needs.is_some_and(|needs| needs.claim))
    {
        return false;
    }

    if needs.is_some() {
        lose_claim(view);
    } else {
        // Keep the token, because the claim must be released whatever the response is.
        view.child.detail_mut().claim.doubt();
    }

    // Even a stopping run may be followed by another local attempt.
    let may_run =
        |local: &Local| local.is_instance() && !matches!(local.phase(), Phase::Unclaiming { .. });
    if view.child.local().is_some_and(may_run) {
        view.push(Effect::AcquireClaim);
    }
    true
}

pub(in crate::node::child) fn lose_claim(view: &mut ChildView<'_>) {
    view.child.detail_mut().claim.lose();
}

/// Releases the claim if no local instance needs it (R25).
pub(in crate::node) fn release_unused_claim(view: &mut ChildView<'_>) {
    if view.child.detail().claim.token().is_some()
        && !view.child.needs_claim(view.member.config)
        && !is_mutated("claim is kept")
    {
        lose_claim(view);
        release_claim(view);
    }
}

pub(in crate::node::child) fn release_claim(view: &mut ChildView<'_>) {
    view.child.detail_mut().claim.begin_release();
    view.push(Effect::ReleaseClaim);
}

/// Applies the backend's confirmation of a release, and makes the request that had to wait for it.
pub(in crate::node::child) fn finish_claim_release(view: &mut ChildView<'_>) {
    view.child.detail_mut().claim.finish_release();
    if view.child.needs().is_some_and(|needs| needs.claim) {
        view.push(Effect::AcquireClaim);
    }
}
