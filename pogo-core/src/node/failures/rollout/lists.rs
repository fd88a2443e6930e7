//! Notices an agreed list that breaks every child which it changes.
//!
//! Such a list applies when the last old member leaves (R33, R36), so no trial has tested its arguments.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::condition::{Condition, holder_in};
use crate::{
    id::{BootId, ChildId, SetName},
    node::table::Children,
    spec::ChildSpec,
    time::Timestamp,
};

/// For how long failures are attributed to a list.
const WATCH_TIME: Duration = Duration::from_secs(600);

/// The agreed lists that this process has recently applied.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct WatchedLists(BTreeMap<SetName, Watch>);

#[derive(Debug, Clone)]
struct Watch {
    /// The new specs of the children that were not failing before.
    changed: Vec<Arc<ChildSpec>>,
    until: Timestamp,
    /// One of those children, if all of them fail now.
    failing: Option<ChildId>,
}

impl WatchedLists {
    /// Begins to watch the children whose specs are about to be replaced with `changed`.
    pub(in crate::node) fn watch(
        &mut self,
        set: SetName,
        mut changed: Vec<Arc<ChildSpec>>,
        children: &Children,
        me: BootId,
        now: Timestamp,
    ) {
        changed.retain(|spec| {
            children.get(&spec.id).is_some_and(|it| holder_in(Condition::Unwell, it, me).is_none())
        });

        self.0.insert(set, Watch { changed, until: now + WATCH_TIME, failing: None });
    }

    /// Ends the watches that have found nothing, because an outage would make all their children fail too.
    pub(super) fn forget_unless_failing(&mut self) {
        self.0.retain(|_, watch| watch.failing.is_some());
    }

    pub(super) fn review(&mut self, children: &Children, me: BootId, now: Timestamp) {
        self.0.retain(|_, watch| watch.until > now);

        for watch in self.0.values_mut() {
            let mut in_effect = watch.changed.iter().filter_map(|spec| {
                let child = children.get(&spec.id).filter(|it| it.suspension().is_none())?;
                (child.live_spec()?.0.args == spec.args).then_some((&spec.id, child))
            });

            let first = in_effect.clone().next();
            let all_fail = in_effect.all(|(_, it)| holder_in(Condition::Unwell, it, me).is_some());
            watch.failing = first.filter(|_| all_fail).map(|(id, _)| id.clone());
        }
    }

    pub(super) fn failing(&self) -> BTreeMap<SetName, ChildId> {
        self.0.iter().filter_map(|(set, it)| Some((set.clone(), it.failing.clone()?))).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.0.values().map(|it| it.until).min()
    }
}
