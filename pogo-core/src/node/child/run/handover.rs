//! Hands a child over: stores its state, releases its claim, then publishes the release (R7).

use std::sync::Arc;

use bytes::Bytes;

use super::{
    AfterExport, Local, Needs, Phase,
    claims::lacks_claim,
    exits::publish_completion,
    phase::set_phase,
    prepare,
    removal::{drop_local, note_moved},
    starts::await_needs,
};
use crate::{
    id::{BootId, StateSequence},
    node::{
        Event,
        child::{
            ChildView, DrainNote, Effect,
            state::{self, Export},
            stop,
        },
        wire::{MoveReason, Offer},
    },
};

/// Stores the state of an exited run, and releases the child to its owner if that is another member.
pub(in crate::node) fn pass_on(view: &mut ChildView<'_>, state: Option<Bytes>) {
    if view.child.owner().is_none() {
        view.push(Effect::Drain(DrainNote::Stopped));
    }

    let then = match other_owner(view) {
        Some(to) => AfterExport::Release { to },
        None => AfterExport::Drop,
    };
    hand_over(view, state, then);
}

fn other_owner(view: &ChildView<'_>) -> Option<BootId> {
    view.child.owner().filter(|owner| *owner != view.member.boot)
}

/// Stores the state of an exited run, and starts the desired spec version on this member.
pub(in crate::node) fn restart_in_place(view: &mut ChildView<'_>, state: Option<Bytes>) {
    hand_over(view, state, AfterExport::Restart);
}

/// Stores the final state, if there is any, and then performs `then`.
pub(super) fn hand_over(view: &mut ChildView<'_>, state: Option<Bytes>, then: AfterExport) {
    if let Some(export) = state::store_final(view, state, then) {
        on_export(view, export, then);
    }
}

/// Enters the phase that follows from the progress of the final state.
pub(in crate::node::child) fn on_export(
    view: &mut ChildView<'_>,
    export: Export,
    then: AfterExport,
) {
    match export {
        Export::Writing if then == AfterExport::Complete => {
            set_phase(view, Phase::Exporting { then }, "storing its completion");
        }
        Export::Writing => set_phase(view, Phase::Exporting { then }, "stopped, handing over"),
        Export::Finished(lineage) => after_export(view, then, lineage),
        Export::Completed(completion) => publish_completion(view, completion),
        Export::Undone(reason) => resume(view, reason),
        Export::TooLarge(oversized) => {
            start_desired_version(view);
            state::carry_over(view, *oversized);
        }
    }
}

fn after_export(view: &mut ChildView<'_>, then: AfterExport, lineage: Option<StateSequence>) {
    match then {
        AfterExport::Release { to } => begin_release(view, to, lineage),
        AfterExport::Absorb { .. } => {
            note_moved(view);
            drop_local(view, "superseded by another instance");
        }
        AfterExport::Complete => drop_local(view, "not completed: this instance is outdated"),
        AfterExport::Idle => become_idle(view, lineage),
        AfterExport::Restart if !view.member.is_leaving() => {
            // The state is stored, even if the feed has not delivered it yet.
            view.child.stored_mut().announce(lineage);
            start_desired_version(view);
        }
        AfterExport::Drop | AfterExport::Restart => drop_handed_over(view, lineage),
    }
}

/// Starts the desired spec version on this member, even if it is cordoned.
fn start_desired_version(view: &mut ChildView<'_>) {
    if view.child.live_spec().is_some() && view.child.suspension().is_none() {
        prepare(view);
    } else {
        drop_local(view, "stopped");
    }
}

/// Continues on this member after a stop was undone (R30).
fn resume(view: &mut ChildView<'_>, reason: String) {
    // Another child may be able to restore the balance instead (R21).
    set_offer(view, None);
    view.emit_event(Event::StopUndone { id: view.id.clone(), reason });

    if view.child.phase().and_then(Phase::retries_at).is_some() {
        return view.push(Effect::Revisit);
    }

    // The backend may not accept a report either, and the child has just run here.
    let needs = Needs { claim: lacks_claim(view), ..Needs::default() };
    await_needs(view, needs, "stop undone: its state cannot be stored");
}

/// Ends an idle instance whose state is stored under the sequence number `lineage` (R32).
fn become_idle(view: &mut ChildView<'_>, lineage: Option<StateSequence>) {
    // A member that has requested the child would start it as soon as the report disappears.
    if let Some(to) = other_owner(view)
        && view.member.members.wants(to, view.id)
    {
        return begin_release(view, to, lineage);
    }

    let child = &*view.child;
    let ran = child.local().filter(|local| !local.state.is_outdated()).map(|local| local.version);
    let is_current = child.live_spec().is_some_and(|(_, version)| Some(version) == ran);
    let is_only_instance = child.suspension().is_none() && !child.is_held_elsewhere();
    let is_undecodable = child.local().is_some_and(|local| local.state.is_undecodable());

    drop_local(view, "stopped: idle");
    if is_current && is_only_instance {
        state::mark_idle(view, lineage, is_undecodable);
    }
}

/// Removes an instance after its handover. If this member is leaving and a successor is known,
/// publishes a release instead, because the report could vanish before the state arrives.
fn drop_handed_over(view: &mut ChildView<'_>, lineage: Option<StateSequence>) {
    match other_owner(view) {
        Some(to) if lineage.is_some() && view.member.is_leaving() => {
            begin_release(view, to, lineage);
        }
        _ => drop_local(view, "stopped"),
    }
}

/// Releases the claim, if one is held, and then the child.
pub(super) fn begin_release(view: &mut ChildView<'_>, to: BootId, lineage: Option<StateSequence>) {
    if view.child.detail().claim.token().is_none() {
        return release(view, to, lineage);
    }

    stop::release_claim(view);
    set_phase(view, Phase::Unclaiming { to, lineage }, "releasing the claim");
}

/// Publishes that the member `to` may take over the child.
pub(super) fn release(view: &mut ChildView<'_>, to: BootId, lineage: Option<StateSequence>) {
    set_phase(view, Phase::Released { to, lineage, until: None }, "released");
}

/// Releases an orphan to another member without running it (R21).
pub(in crate::node) fn forward(view: &mut ChildView<'_>, to: BootId) {
    let Some((spec, version)) = view.child.live_spec() else { return };
    let mut local = Local::new(version, Arc::clone(spec), view.member.now.mono);
    local.extras_mut().offer = Some(Offer { to, reason: MoveReason::Forwarded });
    view.child.detail_mut().local = Some(Box::new(local));

    view.note(MoveReason::Forwarded.description());
    view.push(Effect::InstanceChanged);
    begin_release(view, to, view.child.available_state());
}

/// Publishes or withdraws the offer of the local instance (R21).
pub(in crate::node) fn set_offer(view: &mut ChildView<'_>, offer: Option<Offer>) {
    let Some(local) = view.child.local_mut() else { return };
    if local.extras().offer == offer {
        return;
    }

    local.extras_mut().offer = offer;
    view.note(offer.map_or("move cancelled", |offer| offer.reason.description()));
    view.effects.extend([Effect::ReportChanged, Effect::Revisit, Effect::OfferChanged]);
}
