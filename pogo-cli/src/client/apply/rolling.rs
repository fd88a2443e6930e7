//! `pogo apply --rolling`: replaces children in batches, and rolls back if one fails.
//!
//! A healthy child is replaced only while every child that was replaced before is healthy. This
//! holds across an interruption. The unchanged children in the files must stay healthy too, because
//! a change can break a child that depends on it.

use std::{collections::BTreeSet, mem, num::NonZeroUsize};

use pogo::ChildId;
use pogo_core::id::Generation;
use pogo_http::status::is_healthy;

use super::{
    interruption::until_signal,
    options::ApplyArgs,
    plan::Plan,
    preflight,
    record::{Record, Specs},
    rollback::Rollback,
};
use crate::{
    client::{
        outcome::ClientError,
        printing::{names, note},
        readiness::is_suspended,
        rollout::{
            budget::Groups,
            changes_only_labels,
            cluster::{Children, Cluster, Report},
            conflicts::Conflicts,
            pacer::{Pacer, Turn},
            watch::{FailedChild, Outcome, Role, Times, Watch, default_healthy_for},
        },
        scheduled_runs,
        stored_state::StateDeletion,
    },
    text::SpecFiles,
};

/// Applies the changes that the dry run `preview` found, and records the result in `plan`. If the plan is a dry run, it
/// ends after the checks that precede the first change.
pub(super) async fn deploy(
    cluster: &Cluster<'_>,
    args: &ApplyArgs,
    batch_size: NonZeroUsize,
    files: &SpecFiles,
    preview: Report,
    record: &mut Record,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let specs: Specs<'_> = files.specs.iter().map(|spec| (&spec.id, spec)).collect();

    plan.failed = preflight::unrunnable(plan);
    let changes =
        preview.previous.iter().filter_map(|old| Some((old, *specs.get(&old.id)?))).collect();
    let remedy = "to change the whole group, apply it without --rolling";
    plan.record_failures(preflight::refused_in_batches(cluster, changes, remedy).await?);

    let pending = [&plan.created[..], &plan.changed].concat();
    if !plan.dry_run {
        // Each batch adds its confirmed changes to the plan again.
        plan.created.clear();
        plan.changed.clear();
    }
    if !plan.is_success() {
        note("the deploy cannot start; nothing was changed");
        return Ok(());
    }

    let changing = pending.iter().filter_map(|id| specs.get(id).copied());
    let healthy_for = args.healthy_for.unwrap_or_else(|| default_healthy_for(changing));
    let times = Times { timeout: args.timeout(), healthy_for };
    let mut deploy = Deploy {
        cluster,
        specs,
        batch_size,
        times,
        deletion: args.deletion,
        record,
        watch: Watch::new(times),
        conflicts: Conflicts::default(),
        plan,
        rollback: None,
    };

    let heartbeat = deploy.record.heartbeat.clone();
    let work = until_signal(Box::pin(deploy.run(files, preview)));
    let result = heartbeat.during(cluster.client, work).await;

    let is_rolling_back = deploy.rollback.is_some();
    if let Some(rollback) = deploy.rollback.take() {
        deploy.plan.record_rollback(rollback);
    }
    if result.is_err() && !deploy.plan.dry_run {
        deploy.explain_interruption(&pending, is_rolling_back);
    }
    result
}

struct Deploy<'a> {
    cluster: &'a Cluster<'a>,
    specs: Specs<'a>,
    batch_size: NonZeroUsize,
    times: Times,
    deletion: StateDeletion,
    record: &'a mut Record,
    watch: Watch,
    conflicts: Conflicts<'a>,
    plan: &'a mut Plan,
    /// The result of the rollback, once it has begun.
    rollback: Option<Plan>,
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
        if self.verify_unchanged(&preview).await? {
            // An earlier deploy may have continued meanwhile. It yields at this one's first change.
            preview = self.cluster.apply(&files.specs.iter().collect::<Vec<_>>(), true).await?;
            self.plan.unchanged.clone_from(&preview.unchanged);
            self.plan.unchanged.sort();
            self.plan.record_failures(mem::take(&mut preview.failed));
        }

        self.conflicts = Conflicts::new(self.specs.values().copied()).before(&preview);
        match &self.plan.failed {
            Some(FailedChild { id, .. }) if !self.record.changes.contains_key(id) => {
                note(format_args!(
                    "nothing was changed, because {id} already has the spec in the files and is failing: \
                     apply a spec that works, restart or pause it, or use `pogo rollback`"
                ));
                return Ok(());
            }
            _ if self.plan.dry_run => return Ok(()),
            Some(_) => return self.roll_back().await,
            None if !self.plan.is_success() => return Ok(()),
            None => {}
        }

        let children = self.cluster.children().await?;
        let stages = self.stages(&preview, &children);
        self.watch_healthy(preview.unchanged.iter().chain(&stages.last), &children);
        self.record.add(&self.specs, &preview, &children);
        self.record.save(self.cluster).await;

        if !stages.start.is_empty() {
            note(format_args!("starting {}", names(&stages.start)));
            self.apply_and_verify(&stages.start).await?;
        }

        let is_blocked = self.replace_in_batches(stages.replace).await?;
        if is_blocked || !self.plan.superseded.is_empty() {
            return Ok(());
        }
        if !self.plan.is_success() {
            return self.roll_back().await;
        }

        if self.apply(&stages.last).await?.is_some() {
            self.finish().await;
        }
        self.verify_all().await
    }

    /// Returns the up-to-date children whose health decides whether the deploy may continue: those that an interrupted
    /// run has changed, and those whose group is only partly updated. Any other failing child does not block it.
    async fn canaries(
        &mut self,
        preview: &Report,
        children: &Children,
    ) -> Result<Vec<ChildId>, ClientError> {
        // Saving the record reports why there are none.
        let stored = Record::all(self.cluster).await.unwrap_or_default();
        self.record.resume(&stored, &self.specs, preview);

        let groups = Groups::new(&self.cluster.specs().await?);
        let siblings = groups.siblings(&preview.changed);
        let is_new = |id: &ChildId| {
            let mut previous =
                stored.iter().filter_map(|record| record.changes.get(id)?.previous.as_ref());
            children.get(id).is_some_and(|child| child.generation != Generation::default().next())
                && !previous.any(|spec| self.specs.get(id) == Some(&spec))
        };
        let is_canary = |id: &&ChildId| {
            self.record.changes.contains_key(*id) || (siblings.contains(id) && is_new(id))
        };
        Ok(preview.unchanged.iter().filter(is_canary).cloned().collect())
    }

    /// Verifies the [canaries](Self::canaries). Returns whether there are any.
    async fn verify_unchanged(&mut self, preview: &Report) -> Result<bool, ClientError> {
        let children = self.cluster.children().await?;
        let ids = self.canaries(preview, &children).await?;
        if ids.is_empty() {
            return Ok(false);
        }

        for id in &ids {
            self.watch.add(id, self.role(id), &children);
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
                self.record.changes.remove(id);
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
        self.specs.get(id).copied().map_or_default(Role::of)
    }

    /// Lists the children before a change, unless another command has taken over.
    async fn list_unless_superseded(&mut self) -> Result<Option<Children>, ClientError> {
        let children = self.cluster.children().await?;
        self.plan.superseded = self.conflicts.find_new(self.cluster, &children).await?;
        Ok(self.plan.superseded.is_empty().then_some(children))
    }

    fn stages(&self, preview: &Report, children: &Children) -> Stages {
        let previous: Specs<'_> = preview.previous.iter().map(|spec| (&spec.id, spec)).collect();
        let mut stages = Stages::default();
        for id in preview.created.iter().chain(&preview.changed) {
            let specs = previous.get(id).zip(self.specs.get(id));
            let stage = match specs.zip(children.get(id)) {
                None => &mut stages.start,
                Some(((old, new), child))
                    if is_suspended(child) || changes_only_labels(old, new) =>
                {
                    &mut stages.last
                }
                Some(_) => &mut stages.replace,
            };
            stage.push(id.clone());
        }

        if self.cluster.set.is_some() {
            // They may still have to join the set.
            stages.last.extend_from_slice(&preview.unchanged);
        }
        stages
    }

    /// Returns whether the deploy is blocked by a child that may not stop. Its spec is then not to blame.
    async fn replace_in_batches(
        &mut self,
        mut remaining: Vec<ChildId>,
    ) -> Result<bool, ClientError> {
        let total = remaining.len();
        let mut pacer = Pacer::new(self.batch_size, self.times);
        let homes = self
            .record
            .changes
            .iter()
            .filter_map(|(id, change)| Some((id.clone(), change.member.clone()?)));
        pacer.homes = homes.collect();

        while !remaining.is_empty() && self.plan.is_success() {
            match pacer.next(self.cluster, &mut self.conflicts, &mut remaining).await? {
                Turn::Batch(batch, before) => {
                    let done = total - remaining.len();
                    note(format_args!("replacing {} ({done} of {total})", names(&batch)));
                    scheduled_runs::warn(batch.iter().filter_map(|id| before.get(id)), false);
                    self.apply_and_verify(&batch).await?;
                }
                Turn::Superseded(ids) => self.plan.superseded = ids,
                Turn::Blocked(waiting) => {
                    self.plan.failed = FailedChild::blocked(&waiting);
                    note(format_args!(
                        "the deploy is blocked, and has not changed {}: repair their groups and run it again, or \
                         apply without --rolling",
                        names(&remaining)
                    ));
                    return Ok(true);
                }
            }
        }
        Ok(false)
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
        let report = self.cluster.apply_with_retry(&specs).await?;

        let failed: BTreeSet<_> = report.failed.iter().map(|failure| &failure.id).collect();
        for id in ids.iter().filter(|id| !failed.contains(id)) {
            self.conflicts.mark_applied(id);
        }
        self.plan.record_changes(report);
        Ok(self.plan.is_success().then_some(before))
    }

    async fn roll_back(&mut self) -> Result<(), ClientError> {
        let failed = self.plan.failed.as_ref().map(|child| child.id.clone());
        note(
            failed
                .as_ref()
                .map_or_else(|| "a change failed".to_owned(), |id| format!("{id} failed")),
        );

        if self.list_unless_superseded().await?.is_none() {
            return Ok(());
        }
        if self.record.id == 0 {
            self.record.save(self.cluster).await;
        }

        let result = self.rollback.insert(Plan::default());
        let changes = &self.record.changes;
        Rollback::new(self.cluster, changes, self.batch_size, self.times, self.deletion, result)
            .run(failed.as_ref())
            .await?;
        if result.is_success() {
            self.finish().await;
        }
        Ok(())
    }

    async fn finish(&mut self) {
        self.record.finished = true;
        self.record.save(self.cluster).await;
    }

    /// Says which of the children `pending` have their new spec, and how to continue.
    fn explain_interruption(&self, pending: &[ChildId], is_rolling_back: bool) {
        let changed: BTreeSet<_> = self.plan.created.iter().chain(&self.plan.changed).collect();
        let (done, open): (Vec<_>, Vec<_>) =
            pending.iter().cloned().partition(|id| changed.contains(id));

        note(if is_rolling_back {
            "the rollback was interrupted"
        } else {
            "the deploy was interrupted"
        });
        for (what, ids) in
            [("with the new spec", done), ("without the new spec, or not confirmed", open)]
        {
            if !ids.is_empty() {
                note(format_args!("{what}: {}", names(&ids)));
            }
        }

        let undo =
            if self.record.is_stored() { "run `pogo rollback`" } else { "apply the earlier files" };
        if is_rolling_back {
            note(format_args!("to finish the rollback, {undo}"));
        } else if self.record.changes.is_empty() {
            note("to continue, run the same command again, through any agent");
        } else {
            note(format_args!(
                "to continue, run the same command again, through any agent; to go back, {undo}"
            ));
        }
    }
}
