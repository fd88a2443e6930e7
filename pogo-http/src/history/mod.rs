//! `/v1/children/{id}/history`: what became of a child while this member watched, with the times in
//! which it ran nowhere, and those in which it ran here beside another instance.
//!
//! Only changes are kept, the last ones of the whole cluster: a calm child costs nothing.

mod ring;

use std::{
    collections::{BTreeMap, BTreeSet, hash_map::Entry},
    hash::BuildHasher,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use axum::{Json, extract::State};
use pogo_core::{
    id::{ChildId, MemberName},
    node::{ChildInfo, Event, Status},
};
use rustc_hash::{FxBuildHasher, FxHashMap};
use serde::Serialize;

use self::ring::{Change, Number, Ring};
use super::{
    Interface,
    children::absent,
    error::ApiError,
    path::ChildPath,
    words::{self, rfc3339},
};

/// Changes that are kept, of all children together.
const KEPT: usize = 50_000;
/// Among so many children that are gone those are forgotten of which no change is kept.
const ENDED: usize = KEPT + KEPT / 10;
/// Changes of one child that are told.
const TOLD: usize = 100;
/// States that are remembered to be shared, at most.
const RECENT: usize = 1024;

/// Written and read on the driver's thread for as long as that runs, so its lock makes nobody wait.
#[derive(Debug)]
pub(super) struct History(Mutex<Known>);

#[derive(Debug)]
struct Known {
    since: SystemTime,
    changes: Ring,
    /// How each child that is listed was last seen, to tell a change from a repetition.
    last: FxHashMap<ChildId, Last>,
    /// The last changes of children that are gone; some are kept no more.
    ended: FxHashMap<ChildId, Number>,
    /// What was seen lately: many children change alike, and share it. By a hash of status and member.
    recent: FxHashMap<u64, Arc<Seen>>,
    /// What all share that are gone.
    gone: Arc<Seen>,
    /// Instances here that give way to another, and since when.
    beside: BTreeMap<ChildId, Instant>,
    overlaps: BTreeMap<ChildId, Spans>,
}

#[derive(Debug)]
struct Last {
    seen: Arc<Seen>,
    change: Option<Number>,
}

#[derive(Debug, Default)]
struct Seen {
    /// None where it is gone.
    status: Option<Status>,
    member: Option<MemberName>,
    why: String,
}

impl Seen {
    fn of(child: &ChildInfo) -> Self {
        // What a running one has found is what it does, and not why.
        let why = if child.status == Status::Running { String::new() } else { words::note(child) };
        Self { status: Some(child.status.clone()), member: child.member.clone(), why }
    }

    fn state(&self) -> &'static str {
        self.status.as_ref().map_or("gone", Status::name)
    }
}

/// One change, as it is told.
#[derive(Debug, Serialize)]
struct Transition {
    at: String,
    state: &'static str,
    member: Option<MemberName>,
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
}

/// How often something happened, and how long it took.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct Spans {
    count: u64,
    last_ms: Option<u64>,
    longest_ms: Option<u64>,
}

impl Spans {
    fn take(&mut self, span: Duration) {
        let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        self.count += 1;
        self.last_ms = Some(span);
        self.longest_ms = self.longest_ms.max(Some(span));
    }
}

/// What is known of one child.
#[derive(Debug, Serialize)]
pub(super) struct Told {
    /// Since when this member has watched.
    since: String,
    transitions: Vec<Transition>,
    gaps: Spans,
    overlaps: Spans,
}

impl Default for History {
    fn default() -> Self {
        Self(Mutex::new(Known {
            since: SystemTime::now(),
            changes: Ring::default(),
            last: FxHashMap::default(),
            ended: FxHashMap::default(),
            recent: FxHashMap::default(),
            gone: Arc::default(),
            beside: BTreeMap::new(),
            overlaps: BTreeMap::new(),
        }))
    }
}

impl History {
    /// Takes events that came together.
    pub(super) fn note(&self, events: &[Event]) {
        self.lock().on_events(events);
    }

    /// Takes all as it is: the first time, or where events were missed.
    pub(super) fn compare(&self, children: &[ChildInfo]) {
        self.lock().compare(children);
    }

    fn tell(&self, id: &ChildId) -> Told {
        let known = self.lock();
        let last = known.last.get(id).map_or_else(|| known.ended.get(id).copied(), |it| it.change);
        let of_child = last.map(|last| known.changes.up_to(last)).unwrap_or_default();
        let skipped = of_child.len().saturating_sub(TOLD);
        let transitions = of_child.iter().skip(skipped).map(|change| Transition {
            at: rfc3339(change.at.wall),
            state: change.to.state(),
            member: change.to.member.clone(),
            why: change.to.why.clone(),
        });
        Told {
            since: rfc3339(known.since),
            transitions: transitions.collect(),
            gaps: gaps(&of_child),
            overlaps: known.overlaps.get(id).copied().unwrap_or_default(),
        }
    }

    /// What a panic left is still whole: at worst one change is missing from it.
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How a child is seen, shared with others where its status and member say all.
fn share(recent: &mut FxHashMap<u64, Arc<Seen>>, child: &ChildInfo) -> Arc<Seen> {
    if child.status != Status::Running && (child.finding.is_some() || child.waits_for.is_some()) {
        return Arc::new(Seen::of(child));
    }
    let hash = FxBuildHasher.hash_one((&child.status, &child.member));
    let is_it =
        |it: &&Arc<Seen>| it.status.as_ref() == Some(&child.status) && it.member == child.member;
    if let Some(equal) = recent.get(&hash).filter(is_it) {
        return Arc::clone(equal);
    }
    if recent.len() == RECENT {
        recent.clear();
    }
    let seen = Arc::new(Seen::of(child));
    recent.insert(hash, Arc::clone(&seen));
    seen
}

impl Known {
    fn compare(&mut self, children: &[ChildInfo]) {
        self.changes.next_moment();
        if self.last.is_empty() {
            // What was so before anybody watched is no change.
            self.last.extend(children.iter().map(|child| {
                let (seen, change) = (share(&mut self.recent, child), self.ended.remove(&child.id));
                (child.id.clone(), Last { seen, change })
            }));
            return;
        }
        // Their ends may be among what was missed.
        self.beside.clear();
        let listed: BTreeSet<&ChildId> = children.iter().map(|child| &child.id).collect();
        let gone: Vec<ChildId> =
            self.last.keys().filter(|id| !listed.contains(id)).cloned().collect();
        for id in &gone {
            self.part_from(id);
        }
        for child in children {
            self.see(child);
        }
    }

    fn part_from(&mut self, id: &ChildId) {
        let Some(last) = self.last.remove(id) else { return };
        if self.ended.len() >= ENDED {
            self.ended.retain(|_, change| self.changes.has(*change));
        }
        self.ended.insert(id.clone(), self.changes.add(last.change, Arc::clone(&self.gone), false));
    }

    fn on_events(&mut self, events: &[Event]) {
        self.changes.next_moment();
        // In a loop that does nothing else the processor waits for the entries of several at once.
        let is_new =
            |it: &&Event| matches!(it, Event::Child(it) if !self.last.contains_key(&it.id));
        self.last.reserve(events.iter().filter(is_new).count());
        for event in events {
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Event::Child(child) = event {
            self.see(child);
        } else if let Event::ChildGone { id } = event {
            self.part_from(id);
        } else if let Event::Superseded { id, .. } = event {
            self.beside.insert(id.clone(), Instant::now());
        } else if let Event::RunExited { id, .. } = event
            && let Some(since) = self.beside.remove(id)
        {
            if self.overlaps.len() >= KEPT {
                self.overlaps.pop_first();
            }
            self.overlaps.entry(id.clone()).or_default().take(since.elapsed());
        }
    }

    fn see(&mut self, child: &ChildInfo) {
        let entry = self.last.entry(child.id.clone());
        let (former, ran) = if let Entry::Occupied(last) = &entry {
            let Last { seen, change } = last.get();
            if seen.state() == child.status.name() && seen.member == child.member {
                return;
            }
            (*change, seen.status == Some(Status::Running))
        } else {
            (self.ended.remove(&child.id), false)
        };
        let seen = share(&mut self.recent, child);
        let change = Some(self.changes.add(former, Arc::clone(&seen), ran));
        entry.insert_entry(Last { seen, change });
    }
}

/// The times between two runs.
fn gaps(changes: &[&Change]) -> Spans {
    let (mut gaps, mut away) = (Spans::default(), None);
    for change in changes {
        if change.to.state() == "running" {
            if let Some(since) = away.take() {
                gaps.take(change.at.instant.saturating_duration_since(since));
            }
        } else if change.to.status.is_none() {
            // Whoever starts it under the same id begins anew.
            away = None;
        } else if change.ran && away.is_none() {
            away = Some(change.at.instant);
        }
    }
    gaps
}

pub(super) async fn show(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Told>, ApiError> {
    let (supervisor, history, child) = (api.supervisor()?, Arc::clone(api.history()), id.clone());
    let told = supervisor.beside_sieves(move || history.tell(&child)).await;
    let told = told.unwrap_or_else(|_stopped| api.history().tell(&id));
    if told.transitions.is_empty() && supervisor.lookup(&id).await?.is_none() {
        return Err(absent(&id));
    }
    Ok(Json(told))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn child(member: &str, status: &Value) -> ChildInfo {
        let child = serde_json::from_value(json!({
            "id": "a", "kind": "idle", "member": member, "endpoint": null, "status": status,
            "token": null, "restarts": 0, "generation": 1, "labels": {}
        }));
        child.unwrap()
    }

    fn came(history: &History, member: &str, status: &Value) {
        history.note(&[Event::Child(child(member, status))]);
    }

    #[test]
    fn changes_outlast_their_child_until_those_of_others_take_their_room() {
        let (history, id) = (History::default(), ChildId::new("a").unwrap());
        let states = || history.tell(&id).transitions.iter().map(|it| it.state).collect::<Vec<_>>();
        let running = child("m", &json!({"state": "running"}));
        let come_and_go = |numbers: std::ops::Range<usize>| {
            for number in numbers {
                let mut other = running.clone();
                other.id = ChildId::new(number.to_string()).unwrap();
                history.note(&[Event::Child(other.clone())]);
                history.note(&[Event::ChildGone { id: other.id }]);
            }
        };
        history.note(&[Event::Child(running.clone())]);
        history.note(&[Event::ChildGone { id: id.clone() }]);
        assert_eq!(states(), ["running", "gone"]);
        come_and_go(0..10);
        came(&history, "m", &json!({"state": "starting"}));
        assert_eq!(states(), ["running", "gone", "starting"]);
        come_and_go(10..KEPT / 2 - 1);
        assert_eq!(states(), ["gone", "starting"]);

        come_and_go(KEPT..2 * KEPT);
        history.note(&[Event::Child(running.clone())]);
        assert_eq!(states(), ["running"]);
        assert!(history.lock().ended.len() <= ENDED);
        let oldest = ChildId::new((KEPT + KEPT / 2).to_string()).unwrap();
        assert_eq!(history.tell(&oldest).transitions.len(), 1);
    }

    #[test]
    fn times_in_which_a_child_ran_nowhere_are_counted() {
        let (history, id) = (History::default(), ChildId::new("a").unwrap());
        let running = json!({"state": "running"});
        came(&history, "m", &json!({"state": "starting"}));
        came(&history, "m", &running);
        came(&history, "m", &running);
        assert_eq!(history.tell(&id).gaps, Spans::default(), "its first start is none");
        came(&history, "m", &json!({"state": "backoff", "last": "no route"}));
        came(&history, "n", &json!({"state": "starting"}));
        came(&history, "n", &running);
        let told = history.tell(&id);
        assert_eq!(told.gaps.count, 1);
        let states: Vec<_> =
            told.transitions.iter().map(|it| (it.state, it.why.as_str())).collect();
        let wanted = [
            ("starting", ""),
            ("running", ""),
            ("backoff", "no route"),
            ("starting", ""),
            ("running", ""),
        ];
        assert_eq!(states, wanted);
        assert_eq!(history.tell(&ChildId::new("b").unwrap()).transitions.len(), 0);
    }

    #[test]
    fn changes_share_their_moment_only_where_they_came_together() {
        let history = History::default();
        let on = |member| child(member, &json!({"state": "running"}));
        history.note(&[on("k"), on("l")].map(Event::Child));
        history.note(&[Event::Child(on("m"))]);
        history.compare(&[on("n")]);
        let known = history.lock();
        let changes = known.changes.up_to(Number::new(4).unwrap());
        let shared: Vec<_> =
            changes.windows(2).map(|two| Arc::ptr_eq(&two[0].at, &two[1].at)).collect();
        drop(known);
        assert_eq!(shared, [true, false, false]);
    }

    #[test]
    fn children_that_change_alike_keep_their_own_reasons() {
        let history = History::default();
        let reasons = [("a", None), ("b", Some("no claim")), ("c", None)];
        for (id, why) in reasons {
            let child = serde_json::from_value(json!({
                "id": id, "kind": "idle", "member": "m", "status": {"state": "starting"},
                "restarts": 0, "generation": 1, "labels": {}, "waits_for": why
            }));
            history.note(&[Event::Child(child.unwrap())]);
        }
        for (id, why) in reasons {
            let told = history.tell(&ChildId::new(id).unwrap());
            assert_eq!(told.transitions[0].why, why.unwrap_or_default());
        }
    }

    #[test]
    fn overlap_lasts_until_the_instance_that_gives_way_has_ended() {
        let (history, id) = (History::default(), ChildId::new("a").unwrap());
        let by = MemberName::new("n").unwrap();
        history.note(&[Event::Superseded { id: id.clone(), by }]);
        assert_eq!(history.tell(&id).overlaps.count, 0);
        let reason = pogo_core::node::ExitReason::Normal;
        let run = pogo_core::id::RunId::new(1);
        let exited = Event::RunExited { id: id.clone(), run, reason, completed: false };
        history.note(std::slice::from_ref(&exited));
        assert_eq!(history.tell(&id).overlaps.count, 1);
    }
}
