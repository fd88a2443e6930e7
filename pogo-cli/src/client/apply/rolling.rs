//! `pogo apply --rolling`: replaces children in batches, and rolls back if one fails.
//!
//! A healthy child is replaced only while every child that was replaced before is healthy. This
//! holds across an interruption, and for the batches of a rollback. The unchanged children in the
//! files must stay healthy too, because a change can break a child that depends on it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    num::NonZeroUsize,
    time::Duration,
};

use pogo::{ChildId, ChildSpec, Restart, Status};
use pogo_core::id::Generation;

use super::{
    Children,
    conflicts::Conflicts,
    journal::{Entry, Journal},
    names, note,
    plan::Plan,
    requests::{Cluster, Failure, Report},
    watch::{FailedChild, Outcome, Role, Watch, health_period, is_healthy, is_suspended},
};
use crate::{
    client::{ClientError, DeployArgs, is_unknown_outcome},
    text::SpecFiles,
};

/// Default of `--healthy-for`.
const HEALTHY_FOR: Duration = Duration::from_secs(10);
/// The time allowed for the result of a health check to reach the connected agent.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Applies the changes that the dry run `preview` found, and records the result in `plan`.
pub(super) async fn deploy(
    cluster: &Cluster<'_>,
    args: &DeployArgs,
    batch_size: NonZeroUsize,
    (files, preview): (&SpecFiles, Report),
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let pending: BTreeSet<_> = plan.created.drain(..).chain(plan.changed.drain(..)).collect();
    plan.failed = plan.warnings.iter().find(|it| pending.contains(&it.id)).map(|it| FailedChild {
        id: it.id.clone(),
        reason: "no live member can run the new spec".to_owned(),
        output: Vec::new(),
    });
    if !plan.is_success() {
        note("the deploy was not started; nothing was changed");
        return Ok(());
    }
    let changing = files.specs.iter().filter(|spec| pending.contains(&spec.id));
    let healthy_for = args.healthy_for.unwrap_or_else(|| default_healthy_for(changing));
    let specs = files.specs.iter().map(|spec| (&spec.id, spec)).collect();
    let mut deploy = Deploy {
        cluster,
        journal: Journal::open(&specs, &cluster.members),
        specs,
        conflicts: Conflicts::default(),
        batch_size: batch_size.get(),
        watch: Watch::new(args.timeout(), healthy_for),
        plan,
    };
    let result = deploy.run(files, preview).await;
    if result.is_err() {
        note(
            "the deploy was interrupted: run the same command again, through any agent, to continue",
        );
    }
    result
}

/// Extends the default to cover a second health check. Otherwise a program that hangs after its
/// first check would pass.
pub(super) fn default_healthy_for<'a>(specs: impl Iterator<Item = &'a ChildSpec>) -> Duration {
    specs
        .filter_map(health_period)
        .map(|period| period + REPORT_DELAY)
        .fold(HEALTHY_FOR, Duration::max)
}

struct Deploy<'a> {
    cluster: &'a Cluster<'a>,
    specs: BTreeMap<&'a ChildId, &'a ChildSpec>,
    batch_size: usize,
    journal: Journal,
    watch: Watch,
    conflicts: Conflicts<'a>,
    plan: &'a mut Plan,
}

/// The children of a deploy, in the order in which they are handled.
#[derive(Default)]
struct Stages {
    /// New children and finished jobs, which start together because nothing has to stop for them.
    start: Vec<ChildId>,
    replace: Vec<ChildId>,
    /// The changes that start and stop nothing.
    last: Vec<ChildId>,
}

impl Deploy<'_> {
    async fn run(&mut self, files: &SpecFiles, mut preview: Report) -> Result<(), ClientError> {
        if self.verify_unchanged(&preview.unchanged).await? {
            // An earlier deploy may have continued meanwhile. It yields at this one's first change.
            preview = self.cluster.apply(&files.specs.iter().collect::<Vec<_>>(), true).await?;
            self.plan.unchanged.clone_from(&preview.unchanged);
            self.plan.unchanged.sort();
            self.plan.record_failures(mem::take(&mut preview.failed));
        }
        self.conflicts = Conflicts::new(self.specs.values().copied()).before(&preview);
        match &self.plan.failed {
            Some(FailedChild { id, .. }) if !self.journal.entries.contains_key(id) => {
                note(format_args!(
                    "nothing was changed, because {id} already has the spec in the files and is failing: \
                     apply a spec that works, restart or pause it, or leave its file out"
                ));
                return Ok(());
            }
            Some(_) => return self.roll_back().await,
            None if !self.plan.is_success() => return Ok(()),
            None => {}
        }
        let children = self.cluster.children().await?;
        let stages = self.stages(&preview, &children);
        self.watch_healthy(preview.unchanged.iter().chain(&stages.last), &children);
        if !self.journal.entries.is_empty() {
            self.journal.save();
        }
        if !stages.start.is_empty() {
            note(format_args!("starting {}", names(&stages.start)));
            self.apply_and_verify(&stages.start).await?;
        }
        self.replace_in_batches(stages.replace).await?;
        if !self.plan.is_success() && self.plan.superseded.is_empty() {
            return self.roll_back().await;
        }
        self.journal.delete();
        if self.plan.is_success() {
            self.apply(&stages.last).await?;
        }
        self.verify_all().await
    }

    /// Verifies the children that an interrupted run may have changed. Returns whether there are any.
    async fn verify_unchanged(&mut self, unchanged: &[ChildId]) -> Result<bool, ClientError> {
        let children = self.cluster.children().await?;
        let mut saved = mem::take(&mut self.journal.entries);
        let mut ids = Vec::new();
        for id in unchanged {
            let (generation, role) = (children.get(id).map(|it| it.generation), self.role(id));
            // An entry is obsolete if the child has been changed again since. A service that has
            // exited is not listed.
            let entry = saved.remove(id).filter(|entry| {
                let expected = entry.generation.unwrap_or_default().next();
                generation.map_or(role == Role::Service, |it| it == expected)
            });
            if entry.is_some() || generation != Some(Generation::default().next()) {
                self.watch.add(id, role, &children);
                ids.push(id.clone());
            }
            self.journal.entries.extend(entry.map(|entry| (id.clone(), entry)));
        }
        if ids.is_empty() {
            return Ok(false);
        }
        note(format_args!("checking the children that are already up to date: {}", names(&ids)));
        let mut conflicts = Conflicts::new(ids.iter().filter_map(|id| self.specs.get(id).copied()));
        loop {
            let outcome = self.watch.until_healthy(self.cluster, &mut conflicts).await?;
            let Outcome::Superseded(changed) = outcome else {
                self.plan.record_outcome(outcome);
                return Ok(true);
            };
            // These children are no longer up to date, so this deploy will replace them.
            self.watch.retain(|id| changed.binary_search(id).is_err());
            for id in &changed {
                conflicts.ignore(id);
                self.journal.entries.remove(id);
            }
        }
    }

    /// Watches those of `ids` that are healthy. The deploy is not to blame if another one fails.
    fn watch_healthy<'i>(&mut self, ids: impl Iterator<Item = &'i ChildId>, children: &Children) {
        for child in ids.filter_map(|id| children.get(id)) {
            let is_stable = is_healthy(child) && !child.failed_recently;
            if (is_stable || is_suspended(child)) && !self.watch.contains(&child.id) {
                let role = self.role(&child.id);
                self.watch.add_healthy(child, role);
            }
        }
    }

    /// Checks that every child in the files has its spec and is healthy, including those that were
    /// failing before. The changes have passed, so a failure rolls nothing back.
    async fn verify_all(&mut self) -> Result<(), ClientError> {
        if !self.plan.is_success() {
            return Ok(());
        }
        for (id, spec) in &self.specs {
            if !self.watch.contains(id) {
                self.watch.add_failing(id, Role::of(spec));
            }
        }
        self.verify().await?;
        if self.plan.is_success() {
            self.plan.superseded = self.conflicts.find_all(self.cluster).await?;
        } else if self.plan.failed.is_some() {
            note("all changes were applied and are kept, but not every child is healthy");
        }
        Ok(())
    }

    async fn verify(&mut self) -> Result<(), ClientError> {
        let outcome = self.watch.until_healthy(self.cluster, &mut self.conflicts).await?;
        self.plan.record_outcome(outcome);
        Ok(())
    }

    fn role(&self, id: &ChildId) -> Role {
        self.specs.get(id).copied().map(Role::of).unwrap_or_default()
    }

    /// Lists the children before a change, unless another command has taken over.
    async fn list_unless_superseded(&mut self) -> Result<Option<Children>, ClientError> {
        let children = self.cluster.children().await?;
        self.plan.superseded = self.conflicts.find_new(self.cluster, &children).await?;
        Ok(self.plan.superseded.is_empty().then_some(children))
    }

    /// Assigns each change to a stage, and records how to undo it.
    fn stages(&mut self, preview: &Report, children: &Children) -> Stages {
        let previous: BTreeMap<_, _> = preview.previous.iter().map(|it| (&it.id, it)).collect();
        let mut stages = Stages::default();
        for id in preview.created.iter().chain(&preview.changed) {
            let (previous, child) = previous.get(id).copied().zip(children.get(id)).unzip();
            if child.is_some_and(is_suspended) || previous.is_some_and(|it| self.keeps_running(it))
            {
                stages.last.push(id.clone());
                continue;
            }
            let stage = if child.is_some() { &mut stages.replace } else { &mut stages.start };
            stage.push(id.clone());
            let entry = Entry {
                previous: previous.cloned(),
                generation: child.map(|it| it.generation),
                was_healthy: child.is_some_and(is_healthy),
            };
            self.journal.entries.insert(id.clone(), entry);
        }
        if self.cluster.set.is_some() {
            // They may still have to join the set.
            stages.last.extend_from_slice(&preview.unchanged);
        }
        stages
    }

    /// Returns whether only labels change, and no member runs 0.1.0, which would restart the child.
    fn keeps_running(&self, previous: &ChildSpec) -> bool {
        let Some(spec) = self.specs.get(&previous.id) else { return false };
        let mut relabelled = previous.clone();
        relabelled.labels.clone_from(&spec.labels);
        relabelled == **spec && !self.cluster.members.iter().any(|it| it.features.is_empty())
    }

    async fn replace_in_batches(&mut self, mut remaining: Vec<ChildId>) -> Result<(), ClientError> {
        let total = remaining.len();
        while !remaining.is_empty() && self.plan.is_success() {
            least_healthy_first(&mut remaining, &self.cluster.children().await?);
            let batch: Vec<_> = remaining.drain(..self.batch_size.min(remaining.len())).collect();
            self.watch.until_between_runs(self.cluster, &batch).await?;
            note(format_args!(
                "replacing {} ({} of {total})",
                names(&batch),
                total - remaining.len()
            ));
            self.apply_and_verify(&batch).await?;
        }
        Ok(())
    }

    async fn apply_and_verify(&mut self, ids: &[ChildId]) -> Result<(), ClientError> {
        let Some(before) = self.apply(ids).await? else { return Ok(()) };
        for id in ids {
            let role = self.role(id);
            self.watch.add(id, role, &before);
        }
        self.verify().await
    }

    /// Applies the specs of `ids`. If that succeeds, returns the children as they were before.
    async fn apply(&mut self, ids: &[ChildId]) -> Result<Option<Children>, ClientError> {
        let Some(before) = self.list_unless_superseded().await? else { return Ok(None) };
        let specs: Vec<_> = ids.iter().filter_map(|id| self.specs.get(id).copied()).collect();
        let report = apply_with_retry(self.cluster, &specs).await?;
        let failed: BTreeSet<_> = report.failed.iter().map(|it| &it.id).collect();
        for id in ids.iter().filter(|id| !failed.contains(id)) {
            self.conflicts.mark_applied(id);
        }
        self.plan.created.extend(report.created);
        self.plan.changed.extend(report.changed);
        self.plan.record_failures(report.failed);
        Ok(self.plan.is_success().then_some(before))
    }

    async fn roll_back(&mut self) -> Result<(), ClientError> {
        let failed = self.plan.failed.as_ref().map(|it| it.id.clone());
        note(
            failed
                .as_ref()
                .map_or_else(|| "a change failed".to_owned(), |id| format!("{id} failed")),
        );
        self.watch.retain(|_| false);
        let Some(children) = self.list_unless_superseded().await? else { return Ok(()) };
        let (mut remaining, started) = self.reversible(&children).await?;
        for id in &started {
            self.conflicts.allow(id, None);
        }
        let stopped = self.cluster.stop(started, false).await?;
        self.record_rollback(&stopped.stopped, stopped.failed);
        while !remaining.is_empty() && self.plan.superseded.is_empty() {
            let Some(mut children) = self.list_unless_superseded().await? else { break };
            // The failed child counts as down, even if it is running between two crashes.
            children.retain(|id, child| Some(id) != failed.as_ref() || is_suspended(child));
            let down = least_healthy_first(&mut remaining, &children);
            let size = self.batch_size.max(down).min(remaining.len());
            let batch: Vec<_> = remaining.drain(..size).collect();
            if let Some((id, reason)) = self.restore(&batch, &children).await? {
                note(format_args!("the rollback failed at {id}: {reason}"));
                if !remaining.is_empty() {
                    note(format_args!("the new spec remains on {}", names(&remaining)));
                }
                return Ok(());
            }
        }
        self.journal.delete();
        Ok(())
    }

    /// Returns the replaced children, the latest first, and the started ones.
    ///
    /// Leaves out finished jobs and temporary children, because restoring a spec would run it again.
    async fn reversible(
        &self,
        children: &Children,
    ) -> Result<(Vec<ChildId>, Vec<ChildId>), ClientError> {
        let (mut replaced, mut started) = (Vec::new(), Vec::new());
        let stored: Vec<ChildSpec> = self.cluster.get("/v1/specs").await?;
        let stored: BTreeMap<_, _> = stored.iter().map(|spec| (&spec.id, spec)).collect();
        for (id, Entry { previous, .. }) in &self.journal.entries {
            let Some(spec) = self.specs.get(id).copied() else { continue };
            let is_service = Role::of(spec) == Role::Service;
            // The spec of a service that has exited is not listed.
            let is_applied = stored
                .get(id)
                .map_or(is_service && self.conflicts.is_applied(id), |it| *it == spec);
            let is_temporary = previous.as_ref().unwrap_or(spec).restart == Restart::Temporary;
            // A job that has completed is listed as stopping until its completion is stored.
            let is_finished = spec.restart == Restart::Transient
                && !is_service
                && children.get(id).is_none_or(|it| it.status == Status::Stopping && !it.outdated);
            if is_applied && !is_temporary && !is_finished {
                let list = if previous.is_some() { &mut replaced } else { &mut started };
                list.push(id.clone());
            }
        }
        let order: BTreeMap<_, _> = self.plan.changed.iter().zip(0_usize..).collect();
        replaced.sort_by_key(|id| Reverse(order.get(id).copied()));
        Ok((replaced, started))
    }

    /// Restores the previous specs of a batch. Returns the child for which that failed, and why.
    async fn restore(
        &mut self,
        batch: &[ChildId],
        before: &Children,
    ) -> Result<Option<(ChildId, String)>, ClientError> {
        note(format_args!("rolling back {}", names(batch)));
        let entries = &self.journal.entries;
        let specs: Vec<_> =
            batch.iter().filter_map(|id| entries.get(id)?.previous.as_ref()).collect();
        let failures = apply_with_retry(self.cluster, &specs).await?.failed;
        for spec in specs {
            self.conflicts.allow(&spec.id, Some(spec.clone()));
            if entries.get(&spec.id).is_some_and(|it| it.was_healthy) {
                self.watch.add(&spec.id, Role::of(spec), before);
            }
        }
        let refusal = failures.first().map(|it| (it.id.clone(), it.error.clone()));
        self.record_rollback(batch, failures);
        if refusal.is_some() {
            return Ok(refusal);
        }
        let outcome = self.watch.until_healthy(self.cluster, &mut self.conflicts).await?;
        if let Outcome::Failed(child) = outcome {
            return Ok(Some((child.id, child.reason)));
        }
        self.plan.record_outcome(outcome);
        Ok(None)
    }

    fn record_rollback(&mut self, ids: &[ChildId], failures: Vec<Failure>) {
        let mut undone: BTreeSet<_> = ids.iter().collect();
        for failure in &failures {
            undone.remove(&failure.id);
        }
        self.plan.created.retain(|id| !undone.contains(id));
        self.plan.changed.retain(|id| !undone.contains(id));
        self.plan.rolled_back.extend(undone.into_iter().cloned());
        self.plan.record_failures(failures);
    }
}

/// Applies `specs`, and repeats the request once if a member or the backend failed during it.
async fn apply_with_retry(
    cluster: &Cluster<'_>,
    specs: &[&ChildSpec],
) -> Result<Report, ClientError> {
    let mut report = cluster.apply(specs, false).await?;
    if report.failed.iter().any(|it| it.code == "unavailable" || is_unknown_outcome(&it.code)) {
        let retried = mem::replace(&mut report.failed, cluster.apply(specs, false).await?.failed);
        report.changed.extend(retried.into_iter().map(|it| it.id));
    }
    Ok(report)
}

/// Sorts first the children that are down, and then those that have crashed before. Replacing them
/// costs the least availability. Returns how many are down.
fn least_healthy_first(ids: &mut [ChildId], children: &Children) -> usize {
    let healthy = |id: &ChildId| children.get(id).filter(|child| is_healthy(child));
    ids.sort_by_cached_key(|id| healthy(id).map(|child| child.restarts == 0));
    ids.partition_point(|id| healthy(id).is_none())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn default_observation_time_covers_a_second_health_check() {
        for (health, seconds) in [
            (json!(null), 10),
            (json!({"tcp": "a:1", "interval": "1s"}), 10),
            (json!({"tcp": "a:1"}), 13),
        ] {
            let args = json!({"program": "/a", "health": health});
            let spec = crate::text::spec(json!({"id": "w", "kind": "command", "args": args}));
            assert_eq!(default_healthy_for([spec.unwrap()].iter()), Duration::from_secs(seconds));
        }
    }
}
