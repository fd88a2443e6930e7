//! Starts or stops a strict instance when its claim is granted or lost (R18).

use super::{Phase, StopCause, handover::release, removal::drop_local, request_stop};
use crate::{
    membership::ClaimOutcome,
    node::child::{
        ChildView, Effect, state,
        stop::{self, ClaimChange},
    },
};

/// Returns whether the local instance must get its claim before another run.
pub(super) fn lacks_claim(view: &ChildView<'_>) -> bool {
    view.child.needs_claim(view.member.config) && !view.child.detail().claim.is_confirmed()
}

pub(in crate::node) fn on_claim_outcome(view: &mut ChildView<'_>, outcome: ClaimOutcome) {
    let Some(change) = stop::apply_claim_outcome(view, outcome) else { return };
    view.push(Effect::Changed);

    match change {
        ClaimChange::Granted => {
            // Publish that the wait is over before launching. Otherwise peers would not attribute a
            // member crash to this start (R11).
            let local = view.child.local();
            let was_refused = local.is_some_and(|local| local.extras().waits_for.is_some());
            let has_read = local.is_some_and(|local| local.state.loading().has_requested_read());
            on_claim_error(view, None);

            // Another member may have run the child before this grant, and the feed may not show its state yet.
            view.child.change_needs(|needs| {
                needs.claim = false;
                needs.report |= was_refused;
                needs.state |= was_refused || has_read;
            });
            if view.child.needs().is_some_and(|needs| needs.state) {
                state::read(view);
            }
            view.push(Effect::ReportChanged);
        }
        ClaimChange::NewToken => give_up(view),
        ClaimChange::Denied { was_held } => {
            // The holder may hand over state before the feed shows either the holder or the state.
            view.child.stored_mut().holder_vanished();
            if was_held {
                give_up(view);
            } else if view.child.needs().is_some() {
                drop_local(view, "dropped: another member holds the claim");
            }

            // Retry later in case the feed misses the `ClaimFree` event.
            view.wait_until(Some(view.member.now.mono + view.member.config.sync_interval));
        }
    }
}

/// Publishes or clears the backend error that keeps a starting child from getting its claim.
pub(in crate::node) fn on_claim_error(view: &mut ChildView<'_>, error: Option<&str>) {
    if view.child.needs().is_some_and(|needs| needs.claim)
        && let Some(local) = view.child.local_mut()
        && local.extras().waits_for.as_deref() != error
    {
        local.extras_mut().waits_for = error.map(str::to_owned);
        view.publish();
    }
}

/// Lets no run start until the claim, which may have expired, is confirmed.
pub(in crate::node) fn doubt_claim(view: &mut ChildView<'_>) {
    if stop::confirm_claim(view) {
        view.child.change_needs(|needs| needs.claim = true);
        view.push(Effect::Changed);
    }
}

/// Stops or drops the local instance because its lease or quorum is gone.
pub(in crate::node) fn lose_ownership(view: &mut ChildView<'_>) {
    view.push(Effect::Changed);
    stop::lose_claim(view);
    give_up(view);
}

fn give_up(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local() else { return };
    if local.is_active() {
        request_stop(view, StopCause::OwnershipLost);
    } else if local.run().is_none() {
        drop_local(view, "ownership lost");
    }
}

/// Handles the backend's confirmation that the claim is released.
pub(in crate::node) fn on_claim_released(view: &mut ChildView<'_>) {
    view.push(Effect::Changed);
    stop::finish_claim_release(view);
    if let Some(&Phase::Unclaiming { to, lineage }) = view.child.phase() {
        release(view, to, lineage);
    }
}
