//! Acts on the alarm or completion in a child's history, whenever the child is reconciled.

use super::{
    alarm::serve_alarm, completion::revive_if_survived, marks::wake,
    older_data::delete_stale_alarm_copy,
};
use crate::{
    history::Entry,
    node::{
        child::{Child, ChildView, Effect},
        wire::Suspension,
    },
};

impl Child {
    /// Returns whether [`reconcile`] may have something to do.
    pub(in crate::node) fn has_alarm_or_completion(&self) -> bool {
        self.rare().alarm.is_some()
            || self.state_head().is_some_and(Entry::has_alarm_change)
            || self.desired().is_some_and(|desired| desired.completion().is_some())
    }
}

/// Delivers a due alarm, and wakes an idle child that needs an instance. `may_start` is whether this member can take
/// over children now.
pub(in crate::node) fn reconcile(view: &mut ChildView<'_>, may_start: bool) {
    revive_if_survived(view);
    if view.is_owner() && view.member.session.is_live() {
        delete_stale_alarm_copy(view);
    }

    let needs_instance = serve_alarm(view) || view.child.is_completion_unpublished();
    if needs_instance && view.is_owner() && view.child.suspension() == Some(Suspension::Idle) {
        if may_start { wake(view) } else { view.push(Effect::Blocked) }
    }
}
