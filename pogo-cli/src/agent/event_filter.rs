//! Filters events for the event logger, so that healthy children do not wake it.

use std::collections::BTreeMap;

use pogo::{ChildId, ChildInfo, Event, MemberName, Status};
use pogo_core::runtime::{EventFilter, Snapshot};

#[derive(Debug, Default)]
pub(super) struct LogFilter {
    /// Children quarantined on their current member. All of their events pass the filter.
    quarantined: BTreeMap<ChildId, Option<MemberName>>,
}

impl LogFilter {
    /// Records a child's new state and returns whether the logger needs the event.
    fn take(&mut self, child: &ChildInfo) -> bool {
        if let Status::Quarantined { .. } = child.status {
            self.quarantined.insert(child.id.clone(), child.member.clone());
        }
        let Some(member) = self.quarantined.get(&child.id) else {
            return matches!(child.status, Status::Backoff { .. });
        };
        if *member != child.member {
            self.quarantined.remove(&child.id);
        }
        true
    }
}

impl EventFilter for LogFilter {
    fn begin(&mut self, snapshot: &Snapshot) {
        self.quarantined.clear();
        for child in &snapshot.children {
            self.take(child);
        }
    }

    fn passes(&mut self, event: &Event) -> bool {
        if let Event::Child(child) = event {
            self.take(child)
        } else if let Event::ChildGone { id } = event {
            self.quarantined.remove(id).is_some()
        } else if let Event::RunStarted { id, .. } = event {
            self.quarantined.contains_key(id)
        } else {
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use pogo::RunId;
    use serde_json::json;

    use super::*;

    fn child(member: &str, state: &str) -> Event {
        let child = serde_json::from_value(json!({
            "id": "a", "kind": "idle", "member": member, "status": {"state": state, "last": "no route"},
            "restarts": 0, "generation": 1, "labels": {}
        }));
        Event::Child(child.unwrap())
    }

    #[test]
    fn routine_events_pass_only_for_quarantined_children() {
        let id = ChildId::new("a").unwrap();
        let routine = [
            Event::RunStarted { id: id.clone(), run: RunId::new(1), attempt: 1 },
            child("m", "running"),
        ];
        let mut filter = LogFilter::default();
        for end in [child("n", "starting"), Event::ChildGone { id }] {
            assert!(filter.passes(&child("m", "backoff")));
            assert!(!routine.iter().any(|it| filter.passes(it)));
            assert!(filter.passes(&child("m", "quarantined")));
            assert!(routine.iter().all(|it| filter.passes(it)));
            assert_eq!([filter.passes(&end), filter.passes(&end)], [true, false]);
        }
    }
}
