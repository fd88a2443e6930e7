//! The record of all calls, and its presentation.

use std::{collections::BTreeMap, time::Duration};

use super::requests::{Action, Item, Outcome, Request};
use crate::cluster::Cluster;

/// One attempt of a request.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) member: usize,
    pub(crate) request: Request,
    pub(crate) began: Duration,
    /// `None` until the member responds.
    pub(crate) ended: Option<Duration>,
    pub(crate) outcome: Outcome,
}

impl Call {
    pub(crate) const fn is_write(&self) -> bool {
        matches!(self.request.action, Action::Add(_) | Action::Delete(_))
    }

    /// Returns the items that the caller saw, or `None` if the call failed.
    pub(crate) fn items(&self) -> Option<&[Item]> {
        match &self.outcome {
            Outcome::Ok(items) | Outcome::Rejected(items) => Some(items),
            Outcome::Missing => Some(&[]),
            Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
        }
    }
}

/// Counts the calls by result. `calls` must be all calls of a run, because a key is the index of its first attempt.
pub(crate) fn count(calls: &[Call]) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for (id, call) in calls.iter().enumerate() {
        let result = match (&call.outcome, call.request.action) {
            (Outcome::Ok(_), _) if call.request.key.is_some_and(|key| key != id) => "repeated",
            (Outcome::Ok(items), Action::Add(_)) if items.len() == 1 => "created",
            (Outcome::Ok(_), Action::Add(_)) => "changed",
            (Outcome::Ok(_), Action::Delete(_)) => "deleted",
            (Outcome::Ok(_), _) => "read",
            (Outcome::Rejected(_), _) => "rejected",
            (Outcome::Missing, _) => "missing",
            (Outcome::Unknown(_), _) if call.is_write() => "unknown",
            (Outcome::Unknown(_) | Outcome::NotApplied(_), _) => "not applied",
        };
        *counts.entry(result).or_default() += 1;
    }
    counts
}

/// Returns a line for each call and fault, in order of time. The line of the call `marked` starts with `>`.
pub(crate) fn describe(history: &[Call], marked: Option<usize>, cluster: &Cluster) -> Vec<String> {
    let seconds =
        |time: Duration| format!("{:.4}", time.saturating_sub(cluster.began).as_secs_f64());
    let mut lines = Vec::new();
    for (time, event) in &cluster.events {
        lines.push((time, format!("  {:>9} ---------- {event}", seconds(*time))));
    }
    for (at, Call { member, request, began, ended, outcome }) in history.iter().enumerate() {
        let mark = if marked == Some(at) { '>' } else { ' ' };
        let times = format!("{:>9}..{:<9}", seconds(*began), ended.map_or_default(seconds));
        let key = request.key.map_or_default(|key| format!(" key {key}"));
        let action = request.action;
        lines.push((began, format!("{mark} {times} m{member} {action:?}{key} -> {outcome:?}")));
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}
