//! Tracks members that recently failed or left, so that operators can still see them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use pogo_core::{
    id::{MemberId, MemberName},
    membership::DownReason,
    node::{Event, MemberView},
};
use pogo_runtime::EventItem;
use serde::Serialize;

use crate::display::rfc3339;

/// How long a departed member stays listed.
const RETENTION: Duration = Duration::from_hours(1);
/// Maximum number of departed members to keep. The oldest are dropped first.
const MAX_DEPARTED: usize = 256;

/// Tracks current members and keeps the last known state of departed ones.
#[derive(Debug, Default)]
pub(crate) struct DepartedMembers(Mutex<Members>);

#[derive(Debug, Default)]
struct Members {
    current: BTreeMap<MemberName, MemberView>,
    /// Departed members, oldest first.
    gone: VecDeque<(Instant, Departed)>,
}

/// The last known state of a member, with the time and reason of its departure.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Departed {
    #[serde(flatten)]
    member: MemberView,
    gone: Departure,
}

#[derive(Debug, Clone, Serialize)]
struct Departure {
    /// When the local member noticed the departure.
    since: String,
    /// Why the member departed, or `None` if the event was missed.
    reason: Option<DownReason>,
}

impl Departed {
    /// Marks the member as forgotten if it is among `names`. No event reports that after its departure.
    pub(crate) fn with_forgotten(mut self, names: &[MemberName]) -> Self {
        self.member.forgotten = names.contains(&self.member.id.name);
        self
    }
}

impl DepartedMembers {
    pub(crate) fn note(&self, item: &EventItem) {
        let mut known = self.lock();
        if let EventItem::Snapshot(snapshot) = item {
            known.compare(&snapshot.members);
        } else if let EventItem::Event(Event::Member(member)) = item {
            known.add(member);
        } else if let EventItem::Event(Event::MemberGone { member, reason }) = item {
            known.remove(member, Some(*reason));
        }
    }

    /// Records the members' addresses, which events do not include.
    pub(crate) fn update_addresses(&self, members: Vec<MemberView>) {
        let mut known = self.lock();
        for member in members.into_iter().filter(|member| !member.is_me) {
            if let Some(current) =
                known.current.get_mut(&member.id.name).filter(|it| it.id == member.id)
            {
                current.address = member.address.or_else(|| current.address.take());
            }
        }
    }

    /// Returns the members that departed in the last hour and have not rejoined, newest first.
    pub(crate) fn list(&self) -> Vec<Departed> {
        let mut known = self.lock();
        known.prune();
        known.gone.iter().rev().map(|(_, departed)| departed.clone()).collect()
    }

    /// Locks the state, ignoring poisoning: after a panic, at most one member is missing.
    fn lock(&self) -> MutexGuard<'_, Members> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Members {
    fn compare(&mut self, members: &[MemberView]) {
        let is_here = |id: &MemberId| members.iter().any(|member| member.id == *id);
        let missed: Vec<_> = self
            .current
            .values()
            .map(|member| &member.id)
            .filter(|id| !is_here(id))
            .cloned()
            .collect();
        for id in missed {
            self.remove(&id, None);
        }
        for member in members {
            self.add(member);
        }
    }

    fn add(&mut self, member: &MemberView) {
        if !member.is_me && member.role != pogo_core::membership::Role::Client {
            self.gone.retain(|(_, departed)| departed.member.id.name != member.id.name);
            self.current.insert(member.id.name.clone(), member.clone());
        }
    }

    fn remove(&mut self, id: &MemberId, reason: Option<DownReason>) {
        // A newer incarnation may already be using the name.
        let Some(member) = self.current.get(&id.name).filter(|member| member.id == *id).cloned()
        else {
            return;
        };
        self.current.remove(&id.name);
        let gone = Departure { since: rfc3339(SystemTime::now()), reason };
        self.gone.push_back((Instant::now(), Departed { member, gone }));
        self.prune();
    }

    fn prune(&mut self) {
        let is_old = |(since, _): &(Instant, Departed)| since.elapsed() > RETENTION;
        while self.gone.len() > MAX_DEPARTED || self.gone.front().is_some_and(is_old) {
            self.gone.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn member(name: &str, incarnation: u64) -> MemberView {
        let id = json!({"name": name, "incarnation": incarnation, "boot": format!("{incarnation:032x}")});
        let view = json!({"id": id, "status": "active", "cordoned": false, "weight": 1, "labels": {},
            "kinds": ["idle"], "version": "1.2.3", "is_me": false});
        serde_json::from_value(view).unwrap()
    }

    fn came(member: &MemberView) -> EventItem {
        EventItem::Event(Event::Member(member.clone()))
    }

    fn went(member: &MemberView, reason: DownReason) -> EventItem {
        EventItem::Event(Event::MemberGone { member: member.id.clone(), reason })
    }

    fn listed(gone: &DepartedMembers) -> Vec<Value> {
        gone.list().iter().map(|it| serde_json::to_value(it).unwrap()).collect()
    }

    #[test]
    fn failed_member_is_listed_until_it_rejoins() {
        let gone = DepartedMembers::default();
        let a = member("a", 1);
        let b = member("b", 2);
        for item in [came(&a), came(&b), went(&a, DownReason::Left), went(&b, DownReason::Failed)] {
            gone.note(&item);
        }
        let list = listed(&gone);
        let reasons: Vec<_> =
            list.iter().map(|it| (&it["id"]["name"], &it["gone"]["reason"])).collect();
        assert_eq!(reasons, [(&json!("b"), &json!("failed")), (&json!("a"), &json!("left"))]);
        assert_eq!(list[0]["version"], "1.2.3");
        assert!(list[0]["gone"]["since"].as_str().unwrap().ends_with('Z'), "{list:?}");
        gone.note(&came(&member("b", 3)));
        gone.note(&went(&b, DownReason::Replaced));
        assert_eq!(listed(&gone).len(), 1);
    }

    #[test]
    fn oldest_departures_are_evicted() {
        let gone = DepartedMembers::default();
        for number in 0..MAX_DEPARTED as u64 + 5 {
            let member = member(&number.to_string(), number);
            gone.note(&came(&member));
            gone.note(&went(&member, DownReason::Failed));
        }
        let list = listed(&gone);
        assert_eq!(
            (list.len(), &list[0]["id"]["name"]),
            (MAX_DEPARTED, &json!((MAX_DEPARTED + 4).to_string()))
        );
    }
}
