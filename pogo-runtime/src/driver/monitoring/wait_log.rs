//! Logs the children that have been waiting or stuck for a while, and the idle children whose state was lost.
//!
//! Every start passes through a short wait, so the log does not track each one. It samples the waiting children, and reports
//! those that are still waiting at a later sample. It reports each wait once, and again only if its reason changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind},
    invisible::Escaped,
    node::{ChildInfo, Event, Inspect, STATE_WAS_LOST, Status},
    time::Timestamp,
};

use crate::{
    LOG,
    messages::advice::{is_routine, wait_remedy},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a wait that normally ends by itself must last. An ordinary failover is shorter.
const ROUTINE_WAIT: Duration = Duration::from_secs(30);
/// The shortest time between two warnings with the same kind and reason. A further warning is delayed, not dropped.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The most reasons of one kind that a sample logs separately. A reason can quote an argument, and so differ for each child.
const REASONS_PER_KIND: usize = 3;

const STUCK: &str = "it blocks its thread, or its blocking work has not returned";
const STUCK_REMEDY: &str = "if the work hangs, restart its member. Keep each batch of blocking work shorter than the \
    grace period, and run it with `cx.spawn_blocking` or `Builder::isolate`";
const OTHER_REASONS: &str = "they have several other reasons, which `pogo status` lists";

#[derive(Debug, Default)]
pub(crate) struct WaitLog {
    next_sample: Option<Timestamp>,
    /// The children for the next sample that are not pending. The node lists the pending ones.
    noted: BTreeSet<ChildId>,
    /// The children that a sample has found, and that have not stopped waiting since.
    waits: BTreeMap<ChildId, Wait>,
    /// The times of the recent warnings, by kind and reason.
    recent: BTreeMap<(Kind, String), Timestamp>,
}

#[derive(Debug, Default)]
struct Wait {
    /// The first of the consecutive samples that have found a routine reason.
    routine_since: Option<Timestamp>,
    /// The reason for which the child was last logged.
    logged: Option<Arc<str>>,
}

/// The children that share a kind and a reason.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Warning {
    kind: Kind,
    pub(crate) reason: String,
    pub(crate) remedy: Option<&'static str>,
    pub(crate) children: Vec<ChildId>,
}

impl WaitLog {
    pub(crate) fn note(&mut self, now: Timestamp, event: &Event) {
        let id = if let Event::Child(child) = event {
            let has_reason = child.waits_for.is_some() || child.status == Status::Stuck;
            if is_pending(child) || has_reason || has_lost_state(child) {
                return self.sample_later(now, child);
            }
            &child.id
        } else if let Event::ChildGone { id } = event {
            id
        } else {
            return;
        };

        self.waits.remove(id);
    }

    fn sample_later(&mut self, now: Timestamp, child: &ChildInfo) {
        self.noted.extend((!is_pending(child)).then(|| child.id.clone()));
        self.next_sample.get_or_insert(now + SAMPLE_INTERVAL);
    }

    pub(crate) const fn next_sample(&self) -> Option<Timestamp> {
        self.next_sample
    }

    /// Takes a sample if one is due, and logs the lasting waits.
    pub(crate) fn log_if_due(&mut self, now: Timestamp, node: Inspect<'_>) {
        if self.next_sample.is_none_or(|at| at > now) {
            return;
        }

        for warning in self.sample(now, node.pending_ids(), |id| node.child(id)) {
            warning.log();
        }
    }

    pub(crate) fn sample(
        &mut self,
        now: Timestamp,
        pending: impl Iterator<Item = ChildId>,
        lookup: impl Fn(&ChildId) -> Option<ChildInfo>,
    ) -> Vec<Warning> {
        self.next_sample = None;
        self.recent.retain(|_, at| now.since(*at) < WARNING_INTERVAL);

        let mut ids = mem::take(&mut self.noted);
        ids.extend(pending);

        let mut groups = BTreeMap::new();
        for child in ids.iter().filter_map(lookup) {
            let Some(reason) = self.reason_to_log(now, &child) else { continue };
            let warning = groups
                .entry((child.kind.clone(), reason.clone()))
                .or_insert_with(|| Warning::new(&child, reason));
            warning.children.push(child.id);
        }

        for (key, warning) in &groups {
            self.mark_as_logged(warning);
            self.recent.insert(key.clone(), now);
        }
        limit_reasons(groups.into_values())
    }

    /// Returns the child's reason if it is due. Arranges another sample if the reason is not due yet.
    fn reason_to_log(&mut self, now: Timestamp, child: &ChildInfo) -> Option<String> {
        let reason = reason_of(child)?;
        let was_sampled = self.waits.contains_key(&child.id);
        let wait = self.waits.entry(child.id.clone()).or_default();
        if wait.logged.as_deref() == Some(&reason) {
            wait.routine_since = None;
            return None;
        }

        wait.routine_since = has_routine_reason(child).then(|| wait.routine_since.unwrap_or(now));
        let has_lasted =
            was_sampled && wait.routine_since.is_none_or(|since| now.since(since) >= ROUTINE_WAIT);
        if has_lasted && !self.recent.contains_key(&(child.kind.clone(), reason.clone())) {
            return Some(reason);
        }

        self.sample_later(now, child);
        None
    }

    fn mark_as_logged(&mut self, warning: &Warning) {
        let reason = Arc::from(warning.reason.as_str());
        for id in &warning.children {
            let wait = Wait { routine_since: None, logged: Some(Arc::clone(&reason)) };
            self.waits.insert(id.clone(), wait);
        }
    }
}

impl Warning {
    fn new(child: &ChildInfo, reason: String) -> Self {
        let remedy = if reason == STUCK { Some(STUCK_REMEDY) } else { wait_remedy(child) };
        Self { kind: child.kind.clone(), reason, remedy, children: Vec::new() }
    }

    fn log(&self) {
        let Self { reason, remedy, children, .. } = self;
        let Some(first) = children.first().map(Escaped) else { return };

        let message = match reason.as_str() {
            STATE_WAS_LOST => "child state was lost",
            STUCK => "children are stuck, and start again when their work has returned",
            _ => "children are waiting to start",
        };
        tracing::warn!(target: LOG, children = children.len(), %first, reason, remedy, "{message}");
    }
}

/// Merges the warnings of a kind that exceed [`REASONS_PER_KIND`]. `sorted` must be sorted by kind.
fn limit_reasons(sorted: impl Iterator<Item = Warning>) -> Vec<Warning> {
    let mut limited: Vec<Warning> = Vec::new();
    for warning in sorted {
        let of_kind = limited.iter().rev().take_while(|other| other.kind == warning.kind).count();
        match limited.last_mut() {
            Some(summary) if of_kind > REASONS_PER_KIND => {
                OTHER_REASONS.clone_into(&mut summary.reason);
                summary.remedy = None;
                summary.children.extend(warning.children);
            }
            Some(_) | None => limited.push(warning),
        }
    }
    limited
}

fn reason_of(child: &ChildInfo) -> Option<String> {
    child
        .wait_reason()
        .or_else(|| (child.status == Status::Stuck).then(|| STUCK.to_owned()))
        .or_else(|| has_lost_state(child).then(|| STATE_WAS_LOST.to_owned()))
}

const fn is_pending(child: &ChildInfo) -> bool {
    matches!(child.status, Status::Pending { .. })
}

fn has_routine_reason(child: &ChildInfo) -> bool {
    let is_routinely_pending = matches!(&child.status, Status::Pending { why } if is_routine(why));
    child.awaits_turn() || (child.waits_for.is_none() && is_routinely_pending)
}

fn has_lost_state(child: &ChildInfo) -> bool {
    child.unhealthy.as_deref() == Some(STATE_WAS_LOST)
}
