//! `/v1/children/{id}/history`: what became of a child while this member watched, with the times in
//! which it ran nowhere, and those in which it ran here beside another instance.
//!
//! Only changes are kept, the last ones of the whole cluster: a calm child costs nothing.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, hash_map::Entry},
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

use super::{
    Interface,
    children::absent,
    error::ApiError,
    path::ChildPath,
    words::{self, rfc3339},
};

/// Changes that are kept, of all children together.
const KEPT: usize = 50_000;
/// Changes of one child that are told.
const TOLD: usize = 100;
/// States that are remembered to be shared, at most.
const RECENT: usize = 1024;

#[derive(Debug)]
pub(super) struct History(Mutex<Known>);

#[derive(Debug)]
struct Known {
    since: SystemTime,
    changes: VecDeque<Change>,
    /// How each child that is listed was last seen, to tell a change from a repetition.
    last: FxHashMap<ChildId, Arc<Seen>>,
    /// What was seen lately: many children change alike, and share it. By a hash of status and member.
    recent: FxHashMap<u64, Arc<Seen>>,
    /// What all share that are gone.
    gone: Arc<Seen>,
    /// Instances here that give way to another, and since when.
    beside: BTreeMap<ChildId, Instant>,
    overlaps: BTreeMap<ChildId, Spans>,
}

#[derive(Debug)]
struct Change {
    child: ChildId,
    at: SystemTime,
    instant: Instant,
    to: Arc<Seen>,
    /// Whether it ran until then.
    ran: bool,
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
            changes: VecDeque::new(),
            last: FxHashMap::default(),
            recent: FxHashMap::default(),
            gone: Arc::default(),
            beside: BTreeMap::new(),
            overlaps: BTreeMap::new(),
        }))
    }
}

impl History {
    pub(super) fn note(&self, event: &Event) {
        self.lock().on_event(event);
    }

    /// Takes all as it is: the first time, or where events were missed.
    pub(super) fn compare(&self, children: &[ChildInfo]) {
        self.lock().compare(children);
    }

    fn tell(&self, id: &ChildId) -> Told {
        let known = self.lock();
        let of_child: Vec<&Change> = known.changes.iter().filter(|it| it.child == *id).collect();
        let skipped = of_child.len().saturating_sub(TOLD);
        let transitions = of_child.iter().skip(skipped).map(|change| Transition {
            at: rfc3339(change.at),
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
        if self.last.is_empty() {
            // What was so before anybody watched is no change.
            self.last = children
                .iter()
                .map(|child| (child.id.clone(), share(&mut self.recent, child)))
                .collect();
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
        if self.last.remove(id).is_some() {
            self.add(id, Arc::clone(&self.gone), false);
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
        let mut ran = false;
        if let Entry::Occupied(last) = &entry {
            let last = last.get();
            if last.state() == child.status.name() && last.member == child.member {
                return;
            }
            ran = last.status == Some(Status::Running);
        }
        let now = share(&mut self.recent, child);
        entry.insert_entry(Arc::clone(&now));
        self.add(&child.id, now, ran);
    }

    fn add(&mut self, child: &ChildId, to: Arc<Seen>, ran: bool) {
        if self.changes.len() == KEPT {
            self.changes.pop_front();
        }
        let (at, instant, child) = (SystemTime::now(), Instant::now(), child.clone());
        self.changes.push_back(Change { child, at, instant, to, ran });
    }
}

/// The times between two runs.
fn gaps(changes: &[&Change]) -> Spans {
    let (mut gaps, mut away) = (Spans::default(), None);
    for change in changes {
        if change.to.state() == "running" {
            if let Some(since) = away.take() {
                gaps.take(change.instant.saturating_duration_since(since));
            }
        } else if change.to.status.is_none() {
            // Whoever starts it under the same id begins anew.
            away = None;
        } else if change.ran && away.is_none() {
            away = Some(change.instant);
        }
    }
    gaps
}

pub(super) async fn show(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Told>, ApiError> {
    let told = api.history().tell(&id);
    if told.transitions.is_empty() && api.supervisor()?.lookup(&id).await?.is_none() {
        return Err(absent(&id));
    }
    Ok(Json(told))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn came(history: &History, member: &str, status: &Value) {
        let child = serde_json::from_value(json!({
            "id": "a", "kind": "idle", "member": member, "endpoint": null, "status": status,
            "token": null, "restarts": 0, "generation": 1, "labels": {}
        }));
        history.note(&Event::Child(child.unwrap()));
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
    fn children_that_change_alike_keep_their_own_reasons() {
        let history = History::default();
        let reasons = [("a", None), ("b", Some("no claim")), ("c", None)];
        for (id, why) in reasons {
            let child = serde_json::from_value(json!({
                "id": id, "kind": "idle", "member": "m", "status": {"state": "starting"},
                "restarts": 0, "generation": 1, "labels": {}, "waits_for": why
            }));
            history.note(&Event::Child(child.unwrap()));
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
        history.note(&Event::Superseded { id: id.clone(), by });
        assert_eq!(history.tell(&id).overlaps.count, 0);
        let reason = pogo_core::node::ExitReason::Normal;
        let run = pogo_core::id::RunId::new(1);
        let exited = Event::RunExited { id: id.clone(), run, reason, completed: false };
        history.note(&exited);
        assert_eq!(history.tell(&id).overlaps.count, 1);
    }
}
