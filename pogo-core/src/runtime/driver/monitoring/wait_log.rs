//! Logs the children that have waited for a few seconds, and the idle children whose state was lost.
//!
//! Every start passes through a short wait, so the log does not track each one. It samples the waiting children, and reports
//! those that are still waiting at the next sample.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use crate::{
    LOG,
    id::ChildId,
    node::{ChildInfo, Event, Inspect, STATE_WAS_LOST, Status},
    time::Timestamp,
};

pub(in crate::runtime) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time between two warnings with the same reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::runtime) struct WaitLog {
    next_sample: Option<Timestamp>,
    /// The children that have a reason but are not pending. The node lists the pending ones.
    noted: BTreeSet<ChildId>,
    /// The children of the last sample that have not stopped waiting since.
    sampled: BTreeSet<ChildId>,
    logged: BTreeMap<String, Timestamp>,
}

/// The children that share a reason.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::runtime) struct Warning {
    pub(in crate::runtime) reason: String,
    pub(super) first: ChildId,
    pub(super) children: usize,
}

fn has_lost_state(child: &ChildInfo) -> bool {
    child.unhealthy.as_deref() == Some(STATE_WAS_LOST)
}

impl WaitLog {
    pub(in crate::runtime) fn note(&mut self, now: Timestamp, event: &Event) {
        let id = if let Event::Child(child) = event {
            let is_pending = matches!(child.status, Status::Pending { .. });
            if is_pending || child.waits_for.is_some() || has_lost_state(child) {
                self.noted.extend((!is_pending).then(|| child.id.clone()));
                self.next_sample.get_or_insert(now + SAMPLE_INTERVAL);
                return;
            }
            &child.id
        } else if let Event::ChildGone { id } = event {
            id
        } else {
            return;
        };
        self.sampled.remove(id);
    }

    pub(in crate::runtime) const fn next_sample(&self) -> Option<Timestamp> {
        self.next_sample
    }

    /// Takes a sample if one is due, and logs the lasting waits.
    pub(in crate::runtime) fn log_if_due(&mut self, now: Timestamp, node: Inspect<'_>) {
        if self.next_sample.is_none_or(|at| at > now) {
            return;
        }
        for Warning { reason, first, children } in
            self.sample(now, node.pending_ids(), |id| node.child(id))
        {
            let message = if reason == STATE_WAS_LOST {
                "child state was lost"
            } else {
                "children are waiting to start"
            };
            tracing::warn!(target: LOG, children, %first, reason, "{message}");
        }
    }

    pub(in crate::runtime) fn sample(
        &mut self,
        now: Timestamp,
        pending: impl Iterator<Item = ChildId>,
        lookup: impl Fn(&ChildId) -> Option<ChildInfo>,
    ) -> Vec<Warning> {
        let earlier = mem::take(&mut self.sampled);
        let mut lasting = BTreeMap::new();
        self.next_sample = None;
        for id in mem::take(&mut self.noted).into_iter().chain(pending) {
            let Some(child) = lookup(&id) else { continue };
            let lost = || child.unhealthy.clone().filter(|_| has_lost_state(&child));
            let Some(reason) = child.wait_reason().or_else(lost) else { continue };
            if earlier.contains(&id) {
                lasting.entry(reason).or_insert_with(|| (id.clone(), 0)).1 += 1;
            } else {
                self.next_sample = Some(now + SAMPLE_INTERVAL);
                self.noted
                    .extend((!matches!(child.status, Status::Pending { .. })).then(|| id.clone()));
            }
            self.sampled.insert(id);
        }
        self.logged.retain(|_, at| now.since(*at) < WARNING_INTERVAL);
        lasting.retain(|reason, _| !self.logged.contains_key(reason));
        self.logged.extend(lasting.keys().map(|it| (it.clone(), now)));
        lasting
            .into_iter()
            .map(|(reason, (first, children))| Warning { reason, first, children })
            .collect()
    }
}
