//! Waits until a rolling operation may stop its next batch. [`budget`](super::budget) has the rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
};

use pogo::{ChildId, cluster::MemberName};
use tokio::time::Instant;

use super::{
    budget::{Groups, Limits, Obstacle},
    cluster::{Children, Cluster},
    conflicts::Conflicts,
    failed_moves::{change_delay, may_move_back},
    watch::Times,
};
use crate::client::{
    api::pause_after,
    outcome::ClientError,
    printing::note,
    readiness::{is_disrupted, is_ready, is_suspended},
};

/// The result of waiting for a batch.
pub(crate) enum Turn {
    /// The batch, and the children before it is changed.
    Batch(Vec<ChildId>, Children),
    /// The time limit has passed, and none of these children may stop.
    Blocked(Vec<(ChildId, Obstacle)>),
    /// Another command has changed or stopped these children.
    Superseded(Vec<ChildId>),
}

/// Divides the children of one operation into batches.
pub(crate) struct Pacer {
    limits: Limits,
    times: Times,
    /// The member on which each child ran before the deploy or restart.
    pub(crate) homes: BTreeMap<ChildId, MemberName>,
    /// Since when each child has been suspected of a failing move.
    unsettled: BTreeMap<ChildId, Instant>,
    /// Children that count as down, even between two crashes, and since when each has been ready again.
    failing: BTreeMap<ChildId, Option<(Instant, u32)>>,
    /// The failing children that were ready until this operation changed them.
    broken: BTreeSet<ChildId>,
    /// Children that have kept their group waiting for the whole time limit.
    overdue: BTreeSet<ChildId>,
}

impl Pacer {
    pub(crate) fn new(size: NonZeroUsize, times: Times) -> Self {
        Self {
            limits: Limits { size: size.get(), takes_all_down: false, interrupts_runs: false },
            times,
            homes: BTreeMap::new(),
            unsettled: BTreeMap::new(),
            failing: BTreeMap::new(),
            broken: BTreeSet::new(),
            overdue: BTreeSet::new(),
        }
    }

    /// Returns a pacer whose first batch has all children that are down.
    pub(crate) fn for_rollback(size: NonZeroUsize, times: Times) -> Self {
        let mut pacer = Self::new(size, times);
        pacer.limits.takes_all_down = true;
        pacer
    }

    /// Counts a child as down until it has stayed healthy. If this operation broke it, its group waits for that.
    pub(crate) fn mark_failing(&mut self, id: &ChildId, is_broken_by_change: bool) {
        self.failing.insert(id.clone(), None);
        self.broken.extend(is_broken_by_change.then(|| id.clone()));
    }

    /// Removes the next batch from `remaining`, which must not be empty.
    pub(crate) async fn next(
        &mut self,
        cluster: &Cluster<'_>,
        conflicts: &mut Conflicts<'_>,
        remaining: &mut Vec<ChildId>,
    ) -> Result<Turn, ClientError> {
        let groups = Groups::new(&cluster.specs().await?);
        let began = Instant::now();
        let mut reported = None;

        loop {
            let polled = Instant::now();
            let listed = cluster.children().await?;
            let superseded = conflicts.find_new(cluster, &listed).await?;
            if !superseded.is_empty() {
                return Ok(Turn::Superseded(superseded));
            }

            let is_late = polled - began >= self.times.timeout;
            if !is_late && self.awaits_move(cluster, remaining, &listed, polled).await {
                pause_after(polled).await;
                continue;
            }

            let children = self.discount(listed.clone(), polled, is_late);
            let limits = Limits { interrupts_runs: is_late, ..self.limits };
            let (batch, waiting) =
                groups.next_batch(remaining.clone(), &children, &self.broken, limits);
            if !batch.is_empty() {
                let taken: BTreeSet<_> = batch.iter().collect();
                remaining.retain(|id| !taken.contains(id));
                self.failing.retain(|id, _| !taken.contains(id));
                return Ok(Turn::Batch(batch, listed));
            }
            if is_late {
                return Ok(Turn::Blocked(waiting));
            }

            if let Some(first) =
                waiting.into_iter().next().filter(|first| reported.as_ref() != Some(first))
            {
                match reported.insert(first) {
                    (id, Obstacle::ScheduledRun) => {
                        note(format_args!("waiting for the scheduled run of {id} to end"));
                    }
                    (id, obstacle) => note(format_args!("waiting to stop {id}: {obstacle}")),
                }
            }
            pause_after(polled).await;
        }
    }

    /// Returns whether a move of one of `ids` may still be undone. A change would restart it where it cannot run.
    async fn awaits_move(
        &mut self,
        cluster: &Cluster<'_>,
        ids: &[ChildId],
        children: &Children,
        now: Instant,
    ) -> bool {
        let mut awaits = false;
        for child in ids.iter().filter_map(|id| children.get(id)) {
            let home = self.homes.get(&child.id);
            let delay = change_delay(child, home);
            if !delay.is_zero()
                && now - *self.unsettled.entry(child.id.clone()).or_insert(now) < delay
            {
                awaits = awaits || may_move_back(cluster, child, home).await;
            }
        }
        awaits
    }

    /// Removes the failing and the overdue children, which then count as broken.
    fn discount(&mut self, mut children: Children, now: Instant, is_late: bool) -> Children {
        self.failing.retain(|id, ready_since| {
            let ready =
                children.get(id).filter(|child| is_ready(child)).map(|child| child.restarts);
            let since = ready_since.filter(|(_, restarts)| Some(*restarts) == ready);
            *ready_since = since.or_else(|| Some((now, ready?)));
            since.is_none_or(|(since, _)| now - since < self.times.healthy_for)
        });
        self.broken.retain(|id| self.failing.contains_key(id));

        if is_late {
            let disrupted = children.values().filter(|child| is_disrupted(child));
            self.overdue.extend(disrupted.map(|child| child.id.clone()));
        }

        children.retain(|id, child| {
            let is_overdue = self.overdue.contains(id) && is_disrupted(child);
            is_suspended(child) || !(is_overdue || self.failing.contains_key(id))
        });
        children
    }
}
