//! Undoes the changes of a deploy, after its failure or for `pogo rollback`.
//!
//! A child that fails does not end the rollback, because it may depend on one that is restored later. Only the ready
//! replicas of its own group wait for it, and only if it was ready until its spec was restored.

pub(crate) mod command;
mod states;
mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
};

use pogo::{ChildId, ChildSpec};
use tokio::time::Instant;

use self::survey::{Step, Survey};
use super::{plan::Plan, record::Changes};
use crate::client::{
    outcome::ClientError,
    printing::{names, note},
    readiness::is_ready,
    rollout::{
        cluster::{Children, Cluster, Report},
        conflicts::Conflicts,
        pacer::{Pacer, Turn},
        watch::{Outcome, Role, Times, Watch},
    },
    scheduled_runs,
    stored_state::StateDeletion,
};

/// One rollback. Its plan lists the children that it has created, changed and stopped.
pub(super) struct Rollback<'a> {
    cluster: &'a Cluster<'a>,
    changes: &'a Changes,
    deletion: StateDeletion,
    pacer: Pacer,
    watch: Watch,
    conflicts: Conflicts<'a>,
    /// The children that have been restored or given up, and whether each was ready until then.
    handled: BTreeMap<ChildId, bool>,
    plan: &'a mut Plan,
}

impl<'a> Rollback<'a> {
    pub(super) fn new(
        cluster: &'a Cluster<'a>,
        changes: &'a Changes,
        size: NonZeroUsize,
        times: Times,
        deletion: StateDeletion,
        plan: &'a mut Plan,
    ) -> Self {
        let mut conflicts =
            Conflicts::new(changes.values().filter_map(|change| change.previous.as_ref()));
        let mut pacer = Pacer::for_rollback(size, times);
        for (id, change) in changes {
            conflicts.allow(id, change.applied.clone());
            pacer.homes.extend(change.member.clone().map(|member| (id.clone(), member)));
        }

        Self {
            cluster,
            changes,
            deletion,
            pacer,
            watch: Watch::new(times),
            conflicts,
            handled: BTreeMap::new(),
            plan,
        }
    }

    /// Restores the previous specs in batches. `failed` is the child that has ended the deploy.
    pub(super) async fn run(&mut self, failed: Option<&ChildId>) -> Result<(), ClientError> {
        if let Some(id) = failed {
            self.pacer.mark_failing(id, false);
        }

        // A deploy that is still running can replace another batch before it notices the rollback.
        for _ in 0..2 {
            let survey = self.survey().await?;
            self.restore(&survey.with(Step::Recreate), &survey.children).await?;
            self.stop_created(false).await?;
            self.restore_in_batches(survey.with(Step::Restore)).await?;
            self.write(&survey.with(Step::Update)).await?;
        }
        self.stop_created(true).await
    }

    fn is_superseded(&self) -> bool {
        !self.plan.superseded.is_empty()
    }

    fn previous(&self, ids: &[ChildId]) -> Vec<&'a ChildSpec> {
        ids.iter().filter_map(|id| self.changes.get(id)?.previous.as_ref()).collect()
    }

    /// Returns what is left to do, and gives up the children that cannot be rolled back.
    async fn survey(&mut self) -> Result<Survey, ClientError> {
        let mut survey = Survey::take(self.cluster, self.changes).await?;
        survey.steps.retain(|id, _| !self.handled.contains_key(id) && !self.is_superseded());
        for id in survey.with(Step::SkipForeign) {
            self.give_up(&id, "another command has changed or stopped it since the deploy");
        }

        let jobs = survey.with(Step::SkipJob);
        for id in &jobs {
            self.conflicts.ignore(id);
            self.handled.insert(id.clone(), false);
        }
        if !jobs.is_empty() {
            note(format_args!(
                "jobs are not rolled back, because they could run again: {}",
                names(&jobs)
            ));
        }

        // A child that is down loses nothing if its previous spec has to wait for a member.
        let mut ids = survey.with(Step::Restore);
        ids.retain(|id| survey.children.get(id).is_some_and(is_ready));
        ids.extend(survey.with(Step::Recreate));
        let specs: Vec<_> = self.previous(&ids).into_iter().cloned().collect();
        for unrunnable in self.cluster.check(&specs).await? {
            self.give_up(
                &unrunnable.id,
                &format!("its previous spec cannot run: {}", unrunnable.reason),
            );
        }

        survey.steps.retain(|id, _| !self.handled.contains_key(id));
        Ok(survey)
    }

    fn give_up(&mut self, id: &ChildId, reason: &str) {
        self.conflicts.ignore(id);
        self.handled.insert(id.clone(), false);
        self.plan.not_rolled_back.insert(id.clone(), reason.to_owned());
    }

    async fn restore_in_batches(&mut self, mut remaining: Vec<ChildId>) -> Result<(), ClientError> {
        while !remaining.is_empty() && !self.is_superseded() {
            match self.pacer.next(self.cluster, &mut self.conflicts, &mut remaining).await? {
                Turn::Batch(batch, before) => self.restore(&batch, &before).await?,
                Turn::Superseded(ids) => self.plan.superseded = ids,
                Turn::Blocked(waiting) => {
                    for (id, obstacle) in waiting {
                        self.give_up(
                            &id,
                            &format!("{obstacle}; `pogo rollback --at-once` does not wait"),
                        );
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    /// Restores the previous specs of a batch, and waits until each child is healthy or has failed.
    async fn restore(&mut self, batch: &[ChildId], before: &Children) -> Result<(), ClientError> {
        if batch.is_empty() {
            return Ok(());
        }

        note(format_args!("rolling back {}", names(batch)));
        scheduled_runs::warn(batch.iter().filter_map(|id| before.get(id)), false);
        for spec in self.write(batch).await? {
            self.handled.insert(spec.id.clone(), before.get(&spec.id).is_some_and(is_ready));
            self.watch.add(&spec.id, Role::of(spec), before);
        }

        let began = Instant::now();
        while !self.is_superseded() {
            match self.watch.until_healthy_since(began, self.cluster, &mut self.conflicts).await? {
                Outcome::Healthy => break,
                Outcome::Superseded(ids) => self.plan.superseded = ids,
                Outcome::Failed(child) => {
                    note(format_args!(
                        "warning: {} fails with its previous spec: {}",
                        child.id,
                        child.reason.trim_start_matches("failed: ")
                    ));
                    self.watch.retain(|id| *id != child.id);
                    self.pacer.mark_failing(&child.id, self.handled.get(&child.id) == Some(&true));
                }
            }
        }
        Ok(())
    }

    /// Applies the previous specs of `ids`, unless another command has taken over. Returns those that were stored.
    async fn write(&mut self, ids: &[ChildId]) -> Result<Vec<&'a ChildSpec>, ClientError> {
        if ids.is_empty() || !self.is_still_in_charge().await? {
            return Ok(Vec::new());
        }

        let mut by_set: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for change in ids.iter().filter_map(|id| self.changes.get(id)) {
            by_set.entry(change.set.as_deref()).or_default().extend(&change.previous);
        }

        let mut stored = Vec::new();
        for (set, specs) in by_set {
            let report = self.apply_in(set, &specs).await?;
            let failed: BTreeSet<_> = report.failed.iter().map(|failure| &failure.id).collect();
            stored.extend(specs.into_iter().filter(|spec| !failed.contains(&spec.id)));
            self.plan.record_changes(report);
        }

        self.handled.extend(ids.iter().map(|id| (id.clone(), false)));
        for spec in &stored {
            self.conflicts.mark_applied(&spec.id);
        }
        Ok(stored)
    }

    /// Applies `specs` in `set`, or else in the deploy's set.
    async fn apply_in(
        &self,
        set: Option<&str>,
        specs: &[&ChildSpec],
    ) -> Result<Report, ClientError> {
        if let Some(name) = set {
            let cluster = Cluster { set, members: self.cluster.members.clone(), ..*self.cluster };
            match cluster.apply_with_retry(specs).await {
                Err(ClientError::Refused { code, .. }) if code == "revision_conflict" => {
                    note(format_args!(
                        "warning: set {name:?} has a revision, so its children rejoin it only with its next list"
                    ));
                }
                result => return result,
            }
        }
        self.cluster.apply_with_retry(specs).await
    }

    async fn is_still_in_charge(&mut self) -> Result<bool, ClientError> {
        if !self.is_superseded() {
            let children = self.cluster.children().await?;
            self.plan.superseded = self.conflicts.find_new(self.cluster, &children).await?;
        }
        Ok(!self.is_superseded())
    }

    /// Stops the children that the deploy has created, except ready ones that still serve in place of others. Those are
    /// given up if this is the last attempt.
    async fn stop_created(&mut self, is_last: bool) -> Result<(), ClientError> {
        if self.changes.values().all(|change| change.previous.is_some())
            || !self.is_still_in_charge().await?
        {
            return Ok(());
        }

        let mut survey = Survey::take(self.cluster, self.changes).await?;
        let mut ids = survey.with(Step::Stop);
        ids.retain(|id| !self.handled.contains_key(id));
        if !is_last {
            for id in survey.with(Step::Restore) {
                survey.children.remove(&id);
            }
        }

        let mut needed = survey.groups.needed(&ids, &survey.children);
        // A created child may be the replacement of a pruned one that has not come back.
        if !survey.with(Step::Recreate).is_empty() {
            needed.extend(
                ids.iter().filter(|id| survey.children.get(*id).is_some_and(is_ready)).cloned(),
            );
        }

        ids.retain(|id| !needed.contains(id));
        for id in needed.iter().filter(|_| is_last) {
            self.give_up(id, "the children from before the deploy are not ready to replace it");
        }
        self.stop(ids, &survey.children).await
    }

    async fn stop(&mut self, ids: Vec<ChildId>, before: &Children) -> Result<(), ClientError> {
        let ids = self.pause_stateful(ids).await;

        scheduled_runs::warn(ids.iter().filter_map(|id| before.get(id)), false);
        self.handled.extend(ids.iter().map(|id| (id.clone(), false)));
        self.plan.record_changes(self.cluster.stop(ids, false).await?);
        Ok(())
    }
}
