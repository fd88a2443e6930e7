//! Describes the sets that follow a query, for the status (R33).

use super::polled_list::poller_name;
use crate::{
    id::{ChildId, SetName},
    node::{Inspect, features::sets::Manifest},
};

/// Returns a notice for each polled set that needs an explanation.
pub(in crate::runtime) fn notices(node: Inspect<'_>) -> Vec<String> {
    let sets = node.set_records().into_iter().map(|(set, _)| set);
    sets.filter(|set| has_poller(node, set)).filter_map(|set| notice_of(node, &set)).collect()
}

fn has_poller(node: Inspect<'_>, set: &SetName) -> bool {
    ChildId::new(poller_name(set.as_str())).is_ok_and(|id| node.is_held(&id))
}

fn notice_of(node: Inspect<'_>, set: &SetName) -> Option<String> {
    // An unchanged list keeps its revision, so a list that has always been empty has the first.
    let stored = node.manifest(set).filter(|it| it.revision > 1)?;

    stored.is_same_list(&Manifest::new(stored.revision, &[], &[])).then(|| {
        format!(
            "set {set}: its query no longer returns any rows, so it has no workers; if that is not intended, check the \
             query and its data"
        )
    })
}
