//! Decides whether a set follows a fixed list or a query while a deploy changes that, and describes polled sets for the status (R33).

use std::collections::BTreeSet;

use super::polled_list::poller_name;
use crate::{
    id::{ChildId, MemberName, SetName},
    node::{Feature, Inspect, MemberView, features::sets::Manifest},
};

/// The list that applies to a set which some members declare and others poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// The fixed list of this member.
    Fixed(MemberName),
    /// The query, because the poller of this member cannot yield.
    Query(MemberName),
}

/// Returns the list that applies, or `None` unless the set has both kinds of lists.
pub(super) fn source(node: Inspect<'_>, set: &SetName) -> Option<Source> {
    let declarers = node.declarers(set);
    if declarers.is_empty() {
        return None;
    }
    choose(&node.members(), &declarers, &poller_name(set.as_str()))
}

fn choose(
    members: &[MemberView],
    declarers: &BTreeSet<MemberName>,
    poller: &str,
) -> Option<Source> {
    // A member has no features until its first records arrive. Every release with pollers has some.
    let is_older = |member: &MemberView| {
        !member.features.is_empty() && !member.supports(Feature::YieldingPollers)
    };
    let (fixed, mut polling): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| declarers.contains(&member.id.name));
    polling.retain(|member| member.kinds.contains(poller));
    if polling.is_empty() {
        return None;
    }

    // The fixed list of an older member cannot wait either.
    let can_wait = !fixed.iter().any(|member| is_older(member));
    match polling.iter().find(|member| is_older(member)) {
        Some(older) if can_wait => Some(Source::Query(older.id.name.clone())),
        Some(_) | None => declarers.first().cloned().map(Source::Fixed),
    }
}

/// Returns a notice for each polled set that needs an explanation.
pub(in crate::runtime) fn notices(node: Inspect<'_>) -> Vec<String> {
    node.set_records().iter().filter_map(|(set, _)| notice_of(node, set)).collect()
}

fn notice_of(node: Inspect<'_>, set: &SetName) -> Option<String> {
    match source(node, set) {
        Some(Source::Fixed(member)) => Some(format!(
            "set {set} follows the fixed list of {member}; its query applies once no live member declares a list"
        )),
        Some(Source::Query(member)) => Some(format!(
            "set {set} follows its query; its fixed list applies once no member of 0.7.0, such as {member}, can poll it"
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The name gives the member's release and its list, as in `old-poller`.
    fn member(name: &str) -> MemberView {
        let features = match name.split('-').next() {
            Some("old") => vec![Feature::Sets],
            Some("new") => Feature::ALL.to_vec(),
            _ => Vec::new(),
        };
        let kinds = if name.ends_with("poller") { vec!["feed", "feed.list"] } else { vec!["feed"] };
        let id = json!({"name": name, "incarnation": 1, "boot": format!("{:032x}", 1)});
        let view = json!({"id": id, "status": "active", "cordoned": false, "weight": 1, "labels": {},
            "kinds": kinds, "version": "", "is_me": false, "features": features});
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn fixed_list_applies_unless_only_it_can_wait() {
        let fixed = |name: &str| Some(Source::Fixed(name.parse().unwrap()));
        let query = || Some(Source::Query("old-poller".parse().unwrap()));

        for (names, expected) in [
            (vec!["new-fixed", "old-fixed"], None),
            (vec!["new-fixed", "new-poller"], fixed("new-fixed")),
            (vec!["old-fixed", "new-poller"], fixed("old-fixed")),
            (vec!["new-fixed", "joining-poller"], fixed("new-fixed")),
            (vec!["new-fixed", "old-poller"], query()),
            (vec!["new-fixed", "new-poller", "old-poller"], query()),
            (vec!["old-fixed", "old-poller"], fixed("old-fixed")),
        ] {
            let members: Vec<_> = names.iter().map(|name| member(name)).collect();
            let declarers = names.iter().filter(|name| name.ends_with("fixed"));
            let declarers = declarers.map(|name| name.parse().unwrap()).collect();
            assert_eq!(choose(&members, &declarers, "feed.list"), expected, "{names:?}");
        }
    }
}
