//! L8: replaying a node's events yields the state that the node reports (R27), so a dashboard built
//! on events is accurate. Its counts by kind agree with that state too.

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, ChildId},
    node::{ChildInfo, Event, MemberView},
    time::Timestamp,
};
use rustc_hash::FxHashMap;

use super::{Counted, Law, Ledger, Violation};
use crate::steady_state::Rest;

/// Rebuilds a node's lists of children and members from its event stream.
#[derive(Debug, Default)]
pub struct Observer {
    children: FxHashMap<ChildId, ChildInfo>,
    members: BTreeMap<BootId, MemberView>,
}

impl Observer {
    /// Applies an event to the lists.
    pub fn take(&mut self, event: Event) {
        match event {
            Event::Child(info) => drop(self.children.insert(info.id.clone(), info)),
            Event::ChildGone { id } => drop(self.children.remove(&id)),
            Event::Member(view) => drop(self.members.insert(view.id.boot, view)),
            Event::MemberGone { member, .. } => drop(self.members.remove(&member.boot)),
            _ => {}
        }
    }

    /// Describes the first difference between the replayed lists and the given ones, if there is
    /// any.
    pub fn difference(&self, children: &[ChildInfo], members: &[MemberView]) -> Option<String> {
        if let Some(child) = children.iter().find(|it| self.children.get(&it.id) != Some(*it)) {
            return Some(format!(
                "lists {child:?}, but its events give {:?}",
                self.children.get(&child.id)
            ));
        }
        if let Some(member) = members.iter().find(|it| self.members.get(&it.id.boot) != Some(*it)) {
            return Some(format!(
                "lists {member:?}, but its events give {:?}",
                self.members.get(&member.id.boot)
            ));
        }
        let counts = [children.len(), members.len(), self.children.len(), self.members.len()];
        let [children, members, told, others] = counts;
        (children != told || members != others).then(|| {
            format!("lists {children} children, {members} members; events give {told}, {others}")
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Events {
    ledger: Ledger,
}

impl Counted for Events {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Events {
    fn name(&self) -> &'static str {
        "L8 events"
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        self.ledger.count();
        let lie = rest.nodes.iter().find_map(|(host, node)| Some((host, node.told_else.as_ref()?)));
        match lie {
            Some((host, how)) => self.broken(None, format_args!("{host} {how}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    #[test]
    fn state_that_differs_from_events_is_a_violation() {
        let mut world = World::of(Events::default(), &["a", "b"]);
        world.rests().unwrap();
        world.nodes.get_mut(&name("b")).unwrap().told_else = Some("shows more".to_owned());
        assert!(world.rests().is_err());
    }

    #[test]
    fn observer_detects_a_mismatch_between_events_and_listed_children() {
        let mut observer = Observer::default();
        assert_eq!(observer.difference(&[], &[]), None);
        let info: ChildInfo = serde_json::from_value(serde_json::json!({
            "id": child(), "kind": "sim", "member": null, "endpoint": null,
            "status": { "state": "running" }, "token": null, "restarts": 0, "generation": 1,
            "labels": {},
        }))
        .unwrap();
        assert!(observer.difference(std::slice::from_ref(&info), &[]).is_some());
        observer.take(Event::Child(info.clone()));
        assert_eq!(observer.difference(&[info], &[]), None);
        assert!(observer.difference(&[], &[]).is_some());
        observer.take(Event::ChildGone { id: child() });
        assert_eq!(observer.difference(&[], &[]), None);
    }
}
