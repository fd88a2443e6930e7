//! Decides whether a set follows a fixed list or a query while a deploy changes that, and describes polled sets for the status (R33).

use pogo_core::{
    id::{ChildId, MemberName, SetName},
    node::{Inspect, MemberView, features::sets::Manifest},
};

use super::polled_list::poller_name;

/// Returns a member that declares a fixed list for a set which another member polls. That list applies.
pub(super) fn overriding_declarer(node: Inspect<'_>, set: &SetName) -> Option<MemberName> {
    let declarers = node.declarers(set);
    let first = declarers.first()?;

    let poller = poller_name(set.as_str());
    let polls = |member: &MemberView| {
        !declarers.contains(&member.id.name) && member.kinds.contains(poller.as_str())
    };
    node.members().iter().any(polls).then(|| first.clone())
}

/// Returns a notice for each polled set that needs an explanation.
pub(crate) fn notices(node: Inspect<'_>) -> Vec<String> {
    node.set_records().iter().filter_map(|(set, _)| notice_of(node, set)).collect()
}

fn notice_of(node: Inspect<'_>, set: &SetName) -> Option<String> {
    match overriding_declarer(node, set) {
        Some(member) => Some(format!(
            "set {set} follows the fixed list of {member}; its query applies once no live member declares a list"
        )),
        None => has_lost_its_rows(node, set).then(|| {
            format!(
                "set {set}: its query no longer returns any rows, so it has no workers; if that is not intended, check the \
                 query and its data"
            )
        }),
    }
}

fn has_lost_its_rows(node: Inspect<'_>, set: &SetName) -> bool {
    let is_polled = ChildId::new(poller_name(set.as_str())).is_ok_and(|id| node.is_held(&id));

    // An unchanged list keeps its revision, so a list that has always been empty has the first.
    is_polled
        && node.manifest(set).is_some_and(|stored| {
            stored.revision > 1 && stored.is_same_list(&Manifest::new(stored.revision, &[], &[]))
        })
}
