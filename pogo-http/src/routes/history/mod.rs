//! `/v1/children/{id}/history`: a child's status changes, as observed by this member.
//!
//! The history also reports gaps (no instance was running) and overlaps (a local instance ran
//! alongside another). All children share one bounded buffer of changes, so a child in steady state
//! adds nothing to it.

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
use pogo_runtime::internal::{self, lookup_child};
use rustc_hash::{FxBuildHasher, FxHashMap};
use serde::Serialize;

use self::ring::{Change, Ring, Sequence};
use super::{children::absent, extract::ChildPath};
use crate::{
    Interface,
    display::{self, rfc3339},
    error::ApiError,
    output::logs::PROGRAM_KIND,
};

/// Maximum number of changes kept, across all children.
const MAX_CHANGES: usize = 50_000;
/// Number of removed children at which those with no remaining changes are pruned.
const MAX_ENDED: usize = MAX_CHANGES + MAX_CHANGES / 10;
/// Maximum number of changes returned for one child.
const MAX_RETURNED: usize = 100;
/// Maximum number of states in the interning cache.
const MAX_INTERNED: usize = 1024;

/// The status history of all children. While the driver runs, only its thread accesses the history,
/// so the lock is uncontended.
#[derive(Debug)]
pub(crate) struct History(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    since: SystemTime,
    changes: Ring,
    /// The holder of each program in the first snapshot, and the time of that snapshot.
    first_holders: BTreeMap<ChildId, (MemberName, SystemTime)>,
    /// The last state of each listed child, used to ignore events that change nothing.
    last: FxHashMap<ChildId, Last>,
    /// The last change of each removed child. It may already have been evicted from `changes`.
    ended: FxHashMap<ChildId, Sequence>,
    /// Interned states, keyed by a hash of status and member. Many children share the same state.
    recent: FxHashMap<u64, Arc<ChildState>>,
    /// The state shared by all removed children.
    gone: Arc<ChildState>,
    /// Local instances that were superseded but have not exited yet, and when they were superseded.
    superseded: BTreeMap<ChildId, Instant>,
    overlaps: BTreeMap<ChildId, DurationStats>,
}

#[derive(Debug)]
struct Last {
    seen: Arc<ChildState>,
    change: Option<Sequence>,
}

#[derive(Debug, Default)]
struct ChildState {
    /// The child's status, or `None` if it was removed.
    status: Option<Status>,
    member: Option<MemberName>,
    why: String,
}

impl ChildState {
    fn of(child: &ChildInfo) -> Self {
        // The application status of a running child is not the reason for the change.
        let why =
            if child.status == Status::Running { String::new() } else { display::note(child) };
        Self { status: Some(child.status.clone()), member: child.member.clone(), why }
    }

    fn state(&self) -> &'static str {
        self.status.as_ref().map_or("gone", Status::name)
    }
}

/// One status change in the response.
#[derive(Debug, Serialize)]
struct Transition {
    at: String,
    state: &'static str,
    member: Option<MemberName>,
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
}

/// The count, latest duration and longest duration of gaps or overlaps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct DurationStats {
    count: u64,
    last_ms: Option<u64>,
    longest_ms: Option<u64>,
}

impl DurationStats {
    fn take(&mut self, span: Duration) {
        let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        self.count += 1;
        self.last_ms = Some(span);
        self.longest_ms = self.longest_ms.max(Some(span));
    }
}

/// The history of one child, as returned to the client.
#[derive(Debug, Serialize)]
pub(crate) struct ChildHistory {
    /// When this member started recording history.
    since: String,
    transitions: Vec<Transition>,
    gaps: DurationStats,
    overlaps: DurationStats,
}

impl Default for History {
    fn default() -> Self {
        Self(Mutex::new(Inner {
            since: SystemTime::now(),
            changes: Ring::default(),
            first_holders: BTreeMap::new(),
            last: FxHashMap::default(),
            ended: FxHashMap::default(),
            recent: FxHashMap::default(),
            gone: Arc::default(),
            superseded: BTreeMap::new(),
            overlaps: BTreeMap::new(),
        }))
    }
}

impl History {
    /// Records a batch of events with one timestamp.
    pub(crate) fn note(&self, events: &[Event]) {
        self.lock().on_events(events);
    }

    /// Synchronizes with a snapshot, at startup or after missed events.
    pub(crate) fn compare(&self, children: &[ChildInfo]) {
        self.lock().compare(children);
    }

    /// Returns the members that were seen to hold a program, with the time of each observation.
    pub(crate) fn holders(&self, id: &ChildId) -> Vec<(MemberName, SystemTime)> {
        let inner = self.lock();
        let changes = inner.last_change(id).map_or_default(|last| inner.changes.up_to(last));
        let later = changes.iter().filter_map(|it| Some((it.to.member.clone()?, it.at.wall)));
        inner.first_holders.get(id).cloned().into_iter().chain(later).collect()
    }

    fn of_child(&self, id: &ChildId) -> ChildHistory {
        let inner = self.lock();
        let last = inner.last_change(id);
        let of_child = last.map_or_default(|last| inner.changes.up_to(last));
        let skipped = of_child.len().saturating_sub(MAX_RETURNED);
        let transitions = of_child.iter().skip(skipped).map(|change| Transition {
            at: rfc3339(change.at.wall),
            state: change.to.state(),
            member: change.to.member.clone(),
            why: change.to.why.clone(),
        });
        ChildHistory {
            since: rfc3339(inner.since),
            transitions: transitions.collect(),
            gaps: gaps(&of_child),
            overlaps: inner.overlaps.get(id).copied().unwrap_or_default(),
        }
    }

    /// Locks the state, ignoring poisoning: after a panic, at most one change is missing.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the child's state. The state is interned if status and member fully determine it.
fn intern(recent: &mut FxHashMap<u64, Arc<ChildState>>, child: &ChildInfo) -> Arc<ChildState> {
    if child.status != Status::Running && (child.app_status.is_some() || child.waits_for.is_some())
    {
        return Arc::new(ChildState::of(child));
    }
    let hash = FxBuildHasher.hash_one((&child.status, &child.member));
    let is_it = |it: &&Arc<ChildState>| {
        it.status.as_ref() == Some(&child.status) && it.member == child.member
    };
    if let Some(equal) = recent.get(&hash).filter(is_it) {
        return Arc::clone(equal);
    }
    if recent.len() == MAX_INTERNED {
        recent.clear();
    }
    let seen = Arc::new(ChildState::of(child));
    recent.insert(hash, Arc::clone(&seen));
    seen
}

impl Inner {
    fn last_change(&self, id: &ChildId) -> Option<Sequence> {
        self.last.get(id).map_or_else(|| self.ended.get(id).copied(), |it| it.change)
    }

    fn compare(&mut self, children: &[ChildInfo]) {
        self.changes.next_batch();
        if self.last.is_empty() {
            // The first snapshot is the baseline and records no changes.
            let programs = children.iter().filter(|it| it.kind.as_str() == PROGRAM_KIND);
            let now = SystemTime::now();
            self.first_holders = programs
                .filter_map(|it| Some((it.id.clone(), (it.member.clone()?, now))))
                .collect();
            self.last.extend(children.iter().map(|child| {
                let seen = intern(&mut self.recent, child);
                let change = self.ended.remove(&child.id);
                (child.id.clone(), Last { seen, change })
            }));
            return;
        }
        // The exits of superseded instances may be among the missed events.
        self.superseded.clear();
        let listed: BTreeSet<&ChildId> = children.iter().map(|child| &child.id).collect();
        let gone: Vec<ChildId> =
            self.last.keys().filter(|id| !listed.contains(id)).cloned().collect();
        for id in &gone {
            self.record_removal(id);
        }
        for child in children {
            self.record_state(child);
        }
    }

    fn record_removal(&mut self, id: &ChildId) {
        let Some(last) = self.last.remove(id) else { return };
        if self.ended.len() >= MAX_ENDED {
            self.ended.retain(|_, change| self.changes.has(*change));
        }
        self.ended.insert(id.clone(), self.changes.add(last.change, Arc::clone(&self.gone), false));
    }

    fn on_events(&mut self, events: &[Event]) {
        self.changes.next_batch();
        // Besides counting, this tight loop lets the CPU overlap the cache misses of the lookups.
        let is_new =
            |it: &&Event| matches!(it, Event::Child(it) if !self.last.contains_key(&it.id));
        self.last.reserve(events.iter().filter(is_new).count());
        for event in events {
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Event::Child(child) = event {
            self.record_state(child);
        } else if let Event::ChildGone { id } = event {
            self.record_removal(id);
        } else if let Event::Superseded { id, .. } = event {
            self.superseded.insert(id.clone(), Instant::now());
        } else if let Event::RunExited { id, .. } = event
            && let Some(since) = self.superseded.remove(id)
        {
            if self.overlaps.len() >= MAX_CHANGES {
                self.overlaps.pop_first();
            }
            self.overlaps.entry(id.clone()).or_default().take(since.elapsed());
        }
    }

    fn record_state(&mut self, child: &ChildInfo) {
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
        let seen = intern(&mut self.recent, child);
        let change = Some(self.changes.add(former, Arc::clone(&seen), ran));
        entry.insert_entry(Last { seen, change });
    }
}

/// Measures the periods between runs in which no instance was running.
fn gaps(changes: &[&Change]) -> DurationStats {
    let mut gaps = DurationStats::default();
    let mut away = None;
    for change in changes {
        if change.to.state() == "running" {
            if let Some(since) = away.take() {
                gaps.take(change.at.instant.saturating_duration_since(since));
            }
        } else if change.to.status.is_none() {
            // The time between a removal and a new start with the same id is not a gap.
            away = None;
        } else if change.ran && away.is_none() {
            away = Some(change.at.instant);
        }
    }
    gaps
}

pub(crate) async fn show(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<ChildHistory>, ApiError> {
    let supervisor = api.supervisor()?;
    let history = Arc::clone(api.history());
    let child = id.clone();
    let response = internal::inspect(supervisor, move |_| history.of_child(&child)).await;
    let response = response.unwrap_or_else(|_stopped| api.history().of_child(&id));
    if response.transitions.is_empty() && lookup_child(supervisor, &id).await?.is_none() {
        return Err(absent(&id));
    }
    Ok(Json(response))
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
    fn history_of_removed_child_is_kept_until_evicted() {
        let history = History::default();
        let id = ChildId::new("a").unwrap();
        let states =
            || history.of_child(&id).transitions.iter().map(|it| it.state).collect::<Vec<_>>();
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
        come_and_go(10..MAX_CHANGES / 2 - 1);
        assert_eq!(states(), ["gone", "starting"]);

        come_and_go(MAX_CHANGES..2 * MAX_CHANGES);
        history.note(&[Event::Child(running.clone())]);
        assert_eq!(states(), ["running"]);
        assert!(history.lock().ended.len() <= MAX_ENDED);
        let oldest = ChildId::new((MAX_CHANGES + MAX_CHANGES / 2).to_string()).unwrap();
        assert_eq!(history.of_child(&oldest).transitions.len(), 1);
    }

    #[test]
    fn gaps_between_runs_are_counted() {
        let history = History::default();
        let id = ChildId::new("a").unwrap();
        let running = json!({"state": "running"});
        came(&history, "m", &json!({"state": "starting"}));
        came(&history, "m", &running);
        came(&history, "m", &running);
        assert_eq!(
            history.of_child(&id).gaps,
            DurationStats::default(),
            "the first start is not a gap"
        );
        came(&history, "m", &json!({"state": "backoff", "last": "no route"}));
        came(&history, "n", &json!({"state": "starting"}));
        came(&history, "n", &running);
        let response = history.of_child(&id);
        assert_eq!(response.gaps.count, 1);
        let states: Vec<_> =
            response.transitions.iter().map(|it| (it.state, it.why.as_str())).collect();
        let wanted = [
            ("starting", ""),
            ("running", ""),
            ("backoff", "no route"),
            ("starting", ""),
            ("running", ""),
        ];
        assert_eq!(states, wanted);
        assert_eq!(history.of_child(&ChildId::new("b").unwrap()).transitions.len(), 0);
    }

    #[test]
    fn only_changes_in_one_batch_share_a_timestamp() {
        let history = History::default();
        let on = |member| child(member, &json!({"state": "running"}));
        history.note(&[on("k"), on("l")].map(Event::Child));
        history.note(&[Event::Child(on("m"))]);
        history.compare(&[on("n")]);
        let inner = history.lock();
        let changes = inner.changes.up_to(Sequence::new(4).unwrap());
        let shared: Vec<_> =
            changes.windows(2).map(|two| Arc::ptr_eq(&two[0].at, &two[1].at)).collect();
        drop(inner);
        assert_eq!(shared, [true, false, false]);
    }

    #[test]
    fn interning_preserves_per_child_reasons() {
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
            let response = history.of_child(&ChildId::new(id).unwrap());
            assert_eq!(response.transitions[0].why, why.unwrap_or_default());
        }
    }

    #[test]
    fn overlap_lasts_until_the_superseded_instance_exits() {
        let history = History::default();
        let id = ChildId::new("a").unwrap();
        let by = MemberName::new("n").unwrap();
        history.note(&[Event::Superseded { id: id.clone(), by }]);
        assert_eq!(history.of_child(&id).overlaps.count, 0);
        let reason = pogo_core::node::ExitReason::Normal;
        let run = pogo_core::id::RunId::new(1);
        let exited = Event::RunExited { id: id.clone(), run, reason, completed: false };
        history.note(std::slice::from_ref(&exited));
        assert_eq!(history.of_child(&id).overlaps.count, 1);
    }
}
