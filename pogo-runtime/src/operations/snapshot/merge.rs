//! Writes the children of a snapshot, in an order in which none meets another whose state is not back yet.
//!
//! A first pass writes the states of all children that the cluster lacks. If a message or a client then creates such a child,
//! it inherits the saved state. A second pass plans each child again, and writes the specs by [`Phase`].

use std::collections::BTreeSet;

use pogo_core::{
    id::ChildId,
    membership::{Expect, Put},
    mutant::is_mutated,
    node::{
        alarm_key,
        features::{
            sets::plan::spec_key,
            snapshot::{
                ClusterSnapshot, RestorePlan, SavedChild, Stored, held_spec, is_runnable,
                released_spec,
            },
        },
    },
    record::Record,
};

use super::{
    SnapshotError, batches,
    file::IndexedChild,
    overwrite::overwrite,
    recreated::Recreated,
    restore::{RestoreOptions, RestoreReport},
    revival::without_outdated_schedule,
    source::Source,
    state::accept_rollbacks,
    stored_sizes,
    target::Target,
};
use crate::handle::access::unavailable;

/// How often a child is planned again if its records change between the read and the write.
const ATTEMPTS: usize = 4;

/// The order of the second pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Paused and ended children. A message would otherwise create them as running ones.
    Inactive,
    /// Entities that send nothing until they are called. The first pass cannot protect one that is revived or already exists.
    Passive,
    /// Revived and existing entities with an outbox or an alarm. They may send to each other, so each is held (R41) until all
    /// have their states. If the restore is interrupted, the holds expire.
    Held,
    Active,
}

/// The result of the first pass.
#[derive(Default)]
pub(super) struct FirstPass {
    /// The children whose state it has written.
    prepared: BTreeSet<ChildId>,
    /// The children that need a write, but which it has omitted because the cluster has a spec record for them.
    omitted: BTreeSet<ChildId>,
}

/// A child with its state.
pub(super) struct Loaded<'a> {
    pub(super) indexed: &'a IndexedChild,
    pub(super) saved: SavedChild,
}

/// The writes for one child, and the records that they replace.
pub(super) struct Planned<'a> {
    pub(super) child: Loaded<'a>,
    pub(super) stored: Stored,
    pub(super) plan: RestorePlan,
}

/// A restore whose checks have passed.
pub(super) struct Merge<'a> {
    pub(super) target: &'a Target,
    pub(super) outline: &'a ClusterSnapshot,
    pub(super) children: &'a [IndexedChild],
    pub(super) source: &'a Source,
    pub(super) options: RestoreOptions,
    pub(super) report: RestoreReport,
    pub(super) first_pass: FirstPass,
    pub(super) recreated: Recreated,
}

impl<'a> Merge<'a> {
    pub(super) async fn run(
        mut self,
        mut progress: impl FnMut(&RestoreReport),
    ) -> Result<RestoreReport, SnapshotError> {
        let sizes = self.sizes().await?;

        if !self.options.dry_run && !self.options.overwrite {
            for batch in self.batches_of(&sizes, |child| child.has_state) {
                self.prepare(&batch).await?;
                progress(&self.report);
            }
            self.recreated.pause_receivers(self.target).await?;
        }

        for phase in [Phase::Inactive, Phase::Passive, Phase::Held, Phase::Active] {
            let batches = self.batches_of(&sizes, |child| self.phase(child) == phase);
            for batch in &batches {
                if phase == Phase::Held {
                    self.change_specs(batch, held_spec).await?;
                }
                self.restore_batch(batch).await?;
                progress(&self.report);
            }
            if phase == Phase::Held {
                for batch in &batches {
                    self.change_specs(batch, released_spec).await?;
                }
            }
        }

        self.report.recreated.sort_unstable();
        self.recreated.add_to(&mut self.report, self.options.dry_run);
        let RestoreReport { skipped, would_restore, paused, .. } = &mut self.report;
        for ids in [skipped, would_restore, paused] {
            ids.sort_unstable();
        }
        Ok(self.report)
    }

    /// Returns the larger of each child's saved and stored state, because a batch holds both.
    async fn sizes(&self) -> Result<Vec<usize>, SnapshotError> {
        let ids = self.children.iter().map(|child| child.stateless.id.clone()).collect();
        let stored = stored_sizes(&self.target.member, ids).await?;

        Ok(self
            .children
            .iter()
            .zip(stored)
            .map(|(child, stored)| child.largest_value.max(stored))
            .collect())
    }

    /// Returns the positions of the selected children.
    fn batches_of(
        &self,
        sizes: &[usize],
        select: impl Fn(&IndexedChild) -> bool,
    ) -> Vec<Vec<usize>> {
        let all = self.children.iter().zip(sizes).enumerate();
        let selected: Vec<_> = all.filter(|(_, (child, _))| select(child)).collect();
        let batches = batches(&selected, |(_, (_, bytes))| **bytes).into_iter();
        batches.map(|batch| batch.iter().map(|(at, _)| *at).collect()).collect()
    }

    fn phase(&self, child: &IndexedChild) -> Phase {
        let entity = child.entity.as_ref();

        if child.is_paused_or_ended || self.pauses(child) {
            Phase::Inactive
        } else if entity.is_some_and(|entity| !entity.has_outbox && !entity.has_alarm) {
            Phase::Passive
        } else if entity.is_some() && self.first_pass.omitted.contains(&child.stateless.id) {
            Phase::Held
        } else {
            Phase::Active
        }
    }

    fn pauses(&self, child: &IndexedChild) -> bool {
        self.options.paused
            && !child.is_paused_or_ended
            && child.entity.as_ref().is_some_and(|entity| entity.has_outbox)
    }

    async fn load(&self, batch: &[usize]) -> Result<Vec<Loaded<'a>>, SnapshotError> {
        let indexed: Vec<_> = batch.iter().filter_map(|at| self.children.get(*at)).collect();
        let saved = self.source.children(indexed.iter().copied().cloned().collect()).await?;
        let both = indexed.into_iter().zip(saved);
        Ok(both.map(|(indexed, saved)| Loaded { indexed, saved }).collect())
    }

    /// Reads the records of the children, and decides what to write.
    async fn plan(&mut self, children: Vec<Loaded<'a>>) -> Result<Vec<Planned<'a>>, SnapshotError> {
        let member = &self.target.member;
        let ids: Vec<_> = children.iter().map(|child| child.saved.id.clone()).collect();
        let stored = self.target.get_children(&ids).await?;
        let held: Vec<_> =
            member.read(move |node| ids.iter().map(|id| node.is_held(id)).collect()).await?;

        let now = member.clock().now().wall;
        let mut planned = Vec::with_capacity(children.len());
        for ((mut child, stored), is_held) in children.into_iter().zip(stored).zip(held) {
            if let Some(stateless) = without_outdated_schedule(&child.saved, &stored) {
                child.saved = stateless;
            }
            let plan = child.saved.plan(&stored, is_held, self.options.revive, now);
            planned.push(Planned { child, stored, plan });
        }

        self.write_back(&planned).await?;
        self.recreated.note(self.target, &planned).await?;
        Ok(planned)
    }

    /// Writes the records that stay to the quorum. An earlier attempt may have left them on this member alone.
    async fn write_back(&self, batch: &[Planned<'_>]) -> Result<(), SnapshotError> {
        if self.target.quorum.is_none() || self.options.dry_run {
            return Ok(());
        }

        let mut puts = Vec::new();
        for Planned { child, stored, plan } in batch {
            let id = &child.saved.id;
            let writes_state = plan.state.is_some() || self.first_pass.prepared.contains(id);
            let state = stored.state.clone().filter(|_| !writes_state);
            let spec = stored.spec.clone().filter(|_| plan.spec.is_none());

            for (key, record) in SavedChild::keys(id).into_iter().zip([state, spec]) {
                puts.extend(record.map(|record| Put { key, record, expect: Expect::Newer }));
            }
        }
        self.target.put(&puts).await?;
        Ok(())
    }

    /// Writes the states of the children that the cluster lacks. Nothing runs as a result. It omits stopped children, because
    /// a start after a stop inherits no earlier state.
    async fn prepare(&mut self, batch: &[usize]) -> Result<(), SnapshotError> {
        let children = self.load(batch).await?;
        let planned = self.plan(children).await?;
        let (absent, known): (Vec<_>, Vec<_>) =
            planned.into_iter().partition(|planned| planned.stored.spec.is_none());

        let omitted = known.into_iter().filter(Planned::has_writes);
        if !is_mutated("restore holds no entity") {
            self.first_pass.omitted.extend(omitted.map(|planned| planned.child.saved.id));
        }

        let (ids, states): (Vec<_>, Vec<_>) = absent
            .into_iter()
            .filter_map(|planned| Some((planned.child.saved.id, planned.plan.state?)))
            .unzip();
        let stale = self.target.put(&states).await?;

        let written = ids.into_iter().zip(&states).filter(|(_, put)| !stale.contains(&put.key));
        self.first_pass.prepared.extend(written.map(|(id, _)| id));
        Ok(())
    }

    /// Applies `change` to the spec records that the cluster has. It returns `None` for a record that needs no write.
    async fn change_specs(
        &self,
        batch: &[usize],
        change: fn(&Record) -> Option<Record>,
    ) -> Result<(), SnapshotError> {
        let member = &self.target.member;
        let children = batch.iter().filter_map(|at| self.children.get(*at));
        let mut keys: Vec<_> = children.map(|child| spec_key(&child.stateless.id)).collect();

        for _ in 0..ATTEMPTS {
            let stored = member.retrying(|| member.get_records(keys.clone())).await?;
            let mut puts = Vec::new();
            for (key, current) in keys.into_iter().zip(stored) {
                let Some(current) = current else { continue };
                let Some(record) = change(&current) else { continue };
                puts.push(Put { key, record, expect: Expect::Exactly(current.stamp) });
            }

            keys = self.target.put(&puts).await?;
            if keys.is_empty() {
                return Ok(());
            }
        }

        Err(unavailable("the entities keep changing during the restore").into())
    }

    async fn restore_batch(&mut self, batch: &[usize]) -> Result<(), SnapshotError> {
        let dry_run = self.options.dry_run;
        let mut open = Vec::new();
        for child in self.load(batch).await? {
            if self.options.overwrite
                && overwrite(&self.target.member, &child.saved, dry_run).await?
            {
                self.report.restored += 1;
                self.report.would_restore.extend(dry_run.then_some(child.saved.id));
            } else {
                open.push(child);
            }
        }

        for _ in 0..ATTEMPTS {
            if !open.is_empty() {
                open = self.restore_children(open).await?;
            }
        }
        self.report.skipped.extend(open.into_iter().map(|child| child.saved.id));
        Ok(())
    }

    /// Restores one batch. Returns the children whose records changed between read and write.
    async fn restore_children(
        &mut self,
        children: Vec<Loaded<'a>>,
    ) -> Result<Vec<Loaded<'a>>, SnapshotError> {
        let mut others = Vec::new();
        let mut changed = Vec::new();
        let mut again = Vec::new();

        for mut planned in self.plan(children).await? {
            let id = &planned.child.saved.id;
            let alarm = self.outline.alarms.get(id).filter(|_| !planned.plan.is_skipped).cloned();
            others.extend(planned.plan.fork.take());
            others.extend(alarm.map(|record| Put {
                key: alarm_key(id),
                record,
                expect: Expect::Newer,
            }));

            if planned.has_writes() {
                changed.push(planned);
            } else if planned.plan.is_skipped && planned.stored.spec.is_none() {
                // An instance has appeared since the read. Only its records show whether it has the saved state.
                again.push(planned.child);
            } else {
                self.count_unwritten(&planned);
            }
        }

        if !self.options.dry_run {
            self.target.put(&others).await?;
            again.extend(self.write(&mut changed).await?);
        }

        for Planned { child, .. } in &changed {
            self.count_restored(child.indexed);
            let paused = self.pauses(child.indexed).then(|| child.saved.id.clone());
            self.report.paused.extend(paused);
        }
        Ok(again)
    }

    /// Performs the plans. Removes and returns the children whose records have changed meanwhile.
    async fn write(
        &self,
        planned: &mut Vec<Planned<'a>>,
    ) -> Result<Vec<Loaded<'a>>, SnapshotError> {
        let member = &self.target.member;
        let needs_pause =
            |planned: &&Planned<'_>| planned.exists() && self.pauses(planned.child.indexed);
        for existing in planned.iter().filter(needs_pause) {
            self.target.pause(&existing.child.saved.id).await?;
        }

        // A child starts as soon as its spec is written, so its state must be stored first.
        let states: Vec<_> =
            planned.iter_mut().filter_map(|planned| planned.plan.state.take()).collect();
        let mut stale = self.target.put(&states).await?;

        let mut specs = Vec::new();
        for Planned { child, stored, plan } in planned.iter_mut() {
            let put = plan.spec.take().filter(|_| !child.saved.has_key_in(&stale));
            let Some(mut put) = put else { continue };

            if let Some(spec) = child.saved.runnable_spec() {
                self.target.adapt(&mut put.record, &spec, stored, self.pauses(child.indexed));
            }
            if self.phase(child.indexed) == Phase::Held {
                put.record = held_spec(&put.record).unwrap_or(put.record);
            }
            specs.push(put);
        }
        stale.extend(self.target.put(&specs).await?);

        let again = planned.extract_if(.., |planned| planned.child.saved.has_key_in(&stale));
        let again = again.map(|planned| planned.child).collect();

        let restored = planned.iter().map(|planned| planned.child.saved.id.clone()).collect();
        accept_rollbacks(member, restored, self.target.quorum).await?;
        Ok(again)
    }

    fn count_restored(&mut self, child: &IndexedChild) {
        let report = &mut self.report;
        report.restored += 1;
        report.would_restore.extend(self.options.dry_run.then(|| child.stateless.id.clone()));
        report.pending_effects += child.entity.as_ref().map_or(0, |entity| entity.effects);
    }

    /// Counts a child that needs no write.
    fn count_unwritten(&mut self, planned: &Planned<'_>) {
        let Planned { child: Loaded { indexed, saved }, stored, plan } = planned;
        if self.first_pass.prepared.contains(&saved.id) && saved.is_continued(stored) {
            // A message or a client has created it from the state of the first pass.
            self.count_restored(indexed);
        } else if plan.is_skipped {
            let is_recreated = (self.options.revive && saved.is_recreated(stored))
                || (indexed.entity.is_some() && saved.is_created_anew(stored));
            self.report.skipped.push(saved.id.clone());
            self.report.recreated.extend(is_recreated.then(|| saved.id.clone()));
        } else {
            self.report.unchanged += 1;
        }
    }
}

impl Planned<'_> {
    pub(super) const fn has_writes(&self) -> bool {
        self.plan.state.is_some() || self.plan.spec.is_some()
    }

    fn exists(&self) -> bool {
        self.stored.spec.as_ref().is_some_and(is_runnable)
    }
}
