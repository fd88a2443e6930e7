//! An acknowledged start, stop, pause or resume holds, and a refused one has no effect.

use std::collections::BTreeMap;

use pogo_core::id::RequestId;

use super::{Change, Listed, UserEvent};

/// The requests for one child that may have an effect. Their ids increase in the order in which they were sent.
#[derive(Debug, Default)]
pub(super) struct Requests(BTreeMap<RequestId, Request>);

#[derive(Debug)]
struct Request {
    change: Change,
    /// The latest request that had been sent when this one was acknowledged. Until then, its outcome is unknown.
    applied_after: Option<RequestId>,
}

impl Requests {
    pub(super) fn record(&mut self, event: &UserEvent) {
        match *event {
            UserEvent::Requested(id, change) => {
                self.0.insert(id, Request { change, applied_after: None });
            }
            UserEvent::Applied(id) => {
                let latest = self.0.keys().next_back().copied();
                if let Some(request) = self.0.get_mut(&id) {
                    request.applied_after = latest;
                }
            }
            UserEvent::NotApplied(id) => _ = self.0.remove(&id),
            _ => {}
        }
    }

    /// Checks that some order of the requests explains how the child is listed.
    pub(super) fn check(&self, listed: &Listed, is_ordered: bool) -> Result<(), String> {
        let existence = self.possible_last(Change::Stop, Change::Start, is_ordered);
        let suspension = self.possible_last(Change::Resume, Change::Pause, is_ordered);

        // A stop deletes the pause, so a later start runs the child.
        let may_be_new = self.0.values().any(|request| request.change == Change::Stop);
        let exists = existence.contains(&Change::Start);
        let is_explained = match listed {
            Listed::Absent => existence.contains(&Change::Stop),
            Listed::Paused => exists && suspension.contains(&Change::Pause),
            Listed::Running(_) | Listed::Unsettled(_) => {
                exists && (may_be_new || suspension.contains(&Change::Resume))
            }
        };

        if is_explained {
            return Ok(());
        }
        Err(format!("the child is {listed:?} after one of {existence:?} and one of {suspension:?}"))
    }

    /// Returns which of two opposite changes may have been applied last. `initial` describes a child without requests.
    fn possible_last(&self, initial: Change, opposite: Change, is_ordered: bool) -> Vec<Change> {
        let requests =
            self.0.iter().filter(|(_, request)| [initial, opposite].contains(&request.change));
        let latest_applied = requests.clone().rfind(|(_, request)| request.applied_after.is_some());
        let latest_applied = latest_applied.map(|(id, _)| *id);

        // Both sides of a partition may acknowledge requests. Even then, all of them build on the first start.
        let first = self.0.keys().next();
        let is_overridden = |id: &RequestId, request: &Request| {
            (is_ordered || Some(id) == first)
                && request.applied_after.is_some()
                && request.applied_after < latest_applied
        };

        let remaining = requests.filter(|(id, request)| !is_overridden(id, request));
        let changes = remaining.map(|(_, request)| request.change);
        changes.chain(latest_applied.is_none().then_some(initial)).collect()
    }
}
