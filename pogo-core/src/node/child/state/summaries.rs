//! Applies the summaries that a store's feed delivers instead of state records (R9).
//!
//! Most members need only an entry's history, which the summary has. A member that needs the value reads the record,
//! and acts as if its feed lagged until the response arrives.

use super::{
    fence::{Fenced, fence_if_outdated},
    import::read,
    merge::{observe_stored, repair},
};
use crate::{
    history::{Entry, Observer, Replica, StateSummary},
    node::{
        Event,
        child::{Child, ChildView, Effect},
        send_queue::Lookup,
        wire::state_key,
    },
    spec::Handover,
};

/// What a summary requires of the local instance.
#[derive(Debug, Default)]
pub(in crate::node::child) struct AfterSummary {
    pub(in crate::node::child) fenced: Option<Fenced>,
    /// Whether the start that is being prepared must wait for a new read.
    pub(in crate::node::child) is_reading: bool,
}

pub(in crate::node::child) fn merge_summary(
    view: &mut ChildView<'_>,
    summary: &StateSummary,
) -> AfterSummary {
    let stamp = summary.stamp();
    let mut after = AfterSummary::default();
    if view.child.stored().stamp() >= Some(stamp) {
        return after;
    }

    // The feed can deliver this member's own write before the response.
    let write = view.child.local().and_then(|local| local.state.writing().write());
    if let Some(record) = write.and_then(|write| summary.complete(&write.state)) {
        view.push(Effect::Merge(state_key(view.id), record));
        return after;
    }

    let report = |error| view.emit_event(Event::garbage(&state_key(view.id), &error));
    let Ok(entry) = Entry::of_summary(summary).map_err(report) else { return after };

    let unknown = Replica::default();
    let observer = view.child.observer(view.member);
    let replica = view.child.stored().replica().unwrap_or(&unknown);
    let must_read = replica.needs_value(&entry, observer);
    // A run must be fenced before its member has rejoined. Afterwards it could pass for a start-first overlap.
    let is_urgent = view.child.local().is_some_and(|local| local.run().is_some())
        && !view.member.session.is_live()
        && !replica.needs_value(&entry, Observer { keeps_value: false, ..observer });

    if !must_read || is_urgent {
        view.generators.observe_stamp(stamp);
        observe_stored(view, stamp, Some(entry), summary.bytes(), false);
        after.fenced = fence_if_outdated(view);
    }
    if must_read {
        // If another instance is prepared before the response arrives, it must read too.
        view.child.stored_mut().holder_vanished();
    } else {
        repair(view);
    }

    after.is_reading = may_delay_launch(view.child) && (must_read || view.child.must_read_again());
    if after.is_reading {
        read(view);
    } else if must_read {
        view.push(Effect::ReadState(Lookup::Value(summary.bytes())));
    }
    after
}

/// Returns whether an instance is being prepared, and can wait for a new read.
fn may_delay_launch(child: &Child) -> bool {
    let Some((local, needs)) = child.local().zip(child.needs()) else { return false };
    // The predecessor of a start-first child keeps writing, so this would postpone the start indefinitely.
    let overlaps = local.spec().handover == Handover::StartFirst
        && child.reports().any(|report| report.is_running());
    !(overlaps && needs.state)
}
