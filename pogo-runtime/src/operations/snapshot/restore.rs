//! Checks a snapshot against the cluster, then writes its epoch, cordons, sets and children.

use std::{
    collections::BTreeMap,
    io::{Read, Seek},
};

use bytes::Bytes;
use pogo_backend::store::LARGEST_EPOCH;
use pogo_core::{
    id::{ChildId, MemberName},
    membership::{Expect, Guarantee, MembershipError, Put, TokenEpoch},
    mutant::is_mutated,
    node::features::{
        sets::plan::set_key,
        snapshot::{ClusterSnapshot, Coverage, epoch_write, is_zero},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    SnapshotError, check_exact,
    file::{IndexedChild, SnapshotFile},
    marker::{UnfinishedRestore, continued_restore},
    merge::{FirstPass, Merge},
    recreated::Recreated,
    repair::{finish_repair, incomplete_kinds},
    row_import::Import,
    row_targets::RowTargets,
    seal::{seal, store_generations},
    source::Source,
    spool::Slot,
    target::Target,
};
use crate::handle::{
    access::{Access, AccessError, unavailable},
    supervisor::Supervisor,
};

/// Options of [`Supervisor::restore_snapshot`]. All are off by default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct RestoreOptions {
    /// Also restores children that were stopped after the snapshot was saved.
    pub revive: bool,
    /// Accepts children whose kind, labels or allow-list no current member matches. They stay
    /// pending until such a member joins.
    pub allow_pending: bool,
    /// Runs the checks and returns the report, without changing anything.
    pub dry_run: bool,
    /// Sets every child that has a saved state back to it, one at a time, as [`Supervisor::set_state`] does. It gets its
    /// saved alarm too. This implies `revive`, and also revives deleted entities, so [select](ClusterSnapshot::select)
    /// the children first.
    pub overwrite: bool,
    /// Pauses the restored entities that have pending messages or effects, so that those wait for
    /// [`Supervisor::resume_child`]. Alarms of other entities still run.
    pub paused: bool,
    /// Accepts entities from another scope, although no member of this one runs their kinds.
    pub other_scope: bool,
    /// Accepts a snapshot that is not [exact](ClusterSnapshot::why_inexact). `POGO_ACCEPT_LOSS=yes` implies this option. A
    /// file that does not record whether it is exact does not need it.
    pub allow_inexact: bool,
}

/// The progress or result of a restore. Stopped and finished children count too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The number of children in the snapshot.
    pub total: usize,
    /// The number of children whose records were written.
    pub restored: usize,
    /// The number of children that the cluster already had, with the same or newer state.
    pub unchanged: usize,
    /// Children that differ from the snapshot but were left alone. The cluster runs them, or has
    /// changed, stopped or finished them since.
    pub skipped: Vec<ChildId>,
    /// In a dry run, the children that are counted in `restored`, except the sharded entities of a whole snapshot. Otherwise it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub would_restore: Vec<ChildId>,
    /// The skipped children that lack their saved state. These are entities that were
    /// created anew before their state was back, and with `revive`, all children whose id was used again after the stop.
    /// The option `overwrite` restores those that are not in [`forks`](Self::forks).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recreated: Vec<ChildId>,
    /// The number of effects in the outboxes of the restored entities. They run with their saved ids, even if they have run
    /// since the save.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub pending_effects: usize,
    /// The entities that the option `paused` has paused, and the paused ones in [`forks`](Self::forks). Resume the
    /// latter only after all choices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused: Vec<ChildId>,
    /// The scope of the snapshot, if it differs from the one that was restored into.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_scope: Option<String>,
    /// The entities that were created anew, each with the name of the fork that retains its saved checkpoint. Pass it to
    /// [`Supervisor::choose_state`]. Unlike `overwrite`, that also brings back the pending messages.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub forks: BTreeMap<ChildId, String>,
    /// The names that the snapshot forgets. A member with such a name does not vote until [`Supervisor::uncordon`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forgotten: Vec<MemberName>,
}

impl RestoreReport {
    /// Returns the number of children processed so far.
    pub const fn done(&self) -> usize {
        self.restored + self.unchanged + self.skipped.len()
    }
}

/// # Restore a snapshot
impl<B> Supervisor<B> {
    /// Merges a [saved](Self::save_snapshot) snapshot into this scope.
    ///
    /// The restore is idempotent, and leaves newer specs and state alone. If a child has lost its checkpoint, or its
    /// history has forked and is shorter than the saved one, it continues from the saved state. With
    /// [`overwrite`](RestoreOptions::overwrite), every child does. The restore calls
    /// `progress` once the checks have passed, and again after each batch of children.
    ///
    /// The states of absent children are written before the first spec, so a message that creates its receiver finds the saved
    /// state. An entity that a client has created earlier is listed in [`recreated`](RestoreReport::recreated), and is paused if a
    /// saved outbox addresses it. Entities and singletons get the mode that this cluster gives new ones.
    ///
    /// From its first write until it succeeds, the restore is recorded as [unfinished](Self::unfinished_restore), unless the
    /// snapshot is a [selection](ClusterSnapshot::select). Only the same snapshot can continue it.
    ///
    /// Such a restore also keeps the members of a lost cluster from rejoining, because their records would undo it. That
    /// excludes the cluster to which this member has belonged.
    ///
    /// With `quorum=N`, the restore reads from and writes to a quorum of voters. There are two exceptions: a selection
    /// without quorum children, and a restore through a non-voter before the first voters have started.
    ///
    /// A revived schedule begins at its next due time, without its run history, so that it repeats no run.
    ///
    /// If the snapshot comes from another store, the fencing epoch is raised above the snapshot's.
    /// On a store, all members then rejoin, which restarts strict and quorum children.
    ///
    /// # What is restored
    ///
    /// | Content | After a restore |
    /// |---|---|
    /// | Specs | The children start, unless they were paused or idle |
    /// | Declared sets | Children stay in their sets. Each set has the saved revision, unless the cluster has a higher one |
    /// | Checkpoints and handed-over state | Each child inherits its state. A missing checkpoint is still missing |
    /// | Alarms | Each restored child has its alarm. One that has become due is delivered immediately |
    /// | Outboxes | Pending messages are delivered, even if their handlers were running during the save. Pending effects run |
    /// | Stopped and finished children | They do not run again. Neither does a temporary child that had started |
    /// | Cordons | Members with those names are cordoned, unless they were uncordoned in that cluster after the save |
    /// | Forgotten members | They stay forgotten, unless a live member or a listed voter has the name. A save counts them as cordoned |
    /// | Fencing epoch | New tokens exceed all tokens of that epoch, even if gossip or libp2p was used in between |
    ///
    /// A restored entity gets the mode that the target gives new entities of its kind. For example, it loses the
    /// quorum of gossip on Redis. An entity that exists in the target keeps its mode. If no member runs the kind yet,
    /// this member's URL decides, except that strict and available mode stay as saved. The members then apply a mode
    /// that `configure` names for the whole kind.
    ///
    /// # Sharded entities
    ///
    /// A saved entity becomes a row if its kind is sharded in the target, and a child otherwise. A whole snapshot needs sharded
    /// kinds without entities, unless it continues an interrupted restore or has the option `overwrite`. Their entities do not
    /// run until the restore has finished. A selection inserts the rows that are missing, and skips those that differ.
    ///
    /// A whole snapshot also opens the kinds that a [loss of data](Self::data_losses) has closed. It leaves their remaining rows
    /// alone. If lost entities are restored beside others from another time, the loss is reported until it is accepted.
    ///
    /// # Order and conflicts
    ///
    /// A restore checks the whole file first. It changes nothing if the file is damaged or a child cannot run: its
    /// arguments are invalid, the backend lacks its exclusivity mode, or no member matches its kind, labels and
    /// program. It then writes, in this order:
    ///
    /// 1. The epoch, the cordons and the sets.
    /// 2. The states of all children that the cluster lacks. A message that creates its receiver early therefore finds the saved state.
    /// 3. The specs of paused, stopped and finished children, so that no message starts them.
    /// 4. The entities that have neither an outbox nor an alarm.
    /// 5. The other entities that are revived or already exist. Each is paused until this step ends, for at most 45 s.
    /// 6. All other children.
    ///
    /// Children that are not in the snapshot are left alone.
    ///
    /// | The cluster has | Result |
    /// |---|---|
    /// | No record of the child, or an older one without an instance | `restored` |
    /// | The same version, with the same or newer state | `unchanged` |
    /// | The child, but its checkpoint is missing, older, or on a shorter history | `restored`. A running child restarts with the saved state, and what it loses is retained as a fork |
    /// | The child, with a longer history that has forked from the saved one, or an operator's choice | `skipped`. The saved state is retained as a fork |
    /// | Another version that is running, finished or newer | `skipped`. After a later start, the saved state replaces only its own ancestor or a missing checkpoint |
    /// | A later stop | `skipped`, or `restored` with `revive` |
    ///
    /// # Errors
    /// Returns [`SnapshotError::CannotRun`] without changing anything if the backend or the members
    /// cannot run a child, or if the entities need [`other_scope`](RestoreOptions::other_scope).
    /// [`SnapshotError::Inexact`], [`SnapshotError::NoQuorum`] and [`SnapshotError::OtherSnapshot`] change nothing either.
    /// After other errors, repeat the call to finish the restore.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the restore incomplete. No child starts without its state.
    pub async fn restore_snapshot(
        &self,
        snapshot: &ClusterSnapshot,
        options: RestoreOptions,
        progress: impl FnMut(&RestoreReport),
    ) -> Result<RestoreReport, SnapshotError> {
        let member = &self.access();
        let index: Vec<_> =
            snapshot.children.iter().map(|child| IndexedChild::new(child, None)).collect();
        let rows = snapshot.rows.iter().cloned().map(Slot::InMemory).collect();
        restore(member, snapshot, (index, rows), Source::MEMORY, options, progress).await
    }

    /// Like [`restore_snapshot`](Self::restore_snapshot), but holds only one batch of states in memory. It reads the
    /// file on tokio's blocking threads.
    ///
    /// # Errors
    /// As for `restore_snapshot`. Returns [`SnapshotError::File`] if a read fails or a state has changed in the file.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the restore incomplete. No child starts without its state.
    pub async fn restore_snapshot_file<R: Read + Seek + Send + 'static>(
        &self,
        file: SnapshotFile<R>,
        options: RestoreOptions,
        progress: impl FnMut(&RestoreReport),
    ) -> Result<RestoreReport, SnapshotError> {
        let member = &self.access();
        let SnapshotFile { source, checksum, outline, children, rows, failure, .. } = file;
        if let Some(error) = failure {
            return Err(SnapshotError::File { reason: error.to_string() });
        }
        restore(
            member,
            &outline,
            (children, rows),
            Source::file(source, checksum),
            options,
            progress,
        )
        .await
    }
}

/// Checks the children and rows in `content`, writes the rest of `outline`, and then writes them.
async fn restore(
    member: &Access,
    outline: &ClusterSnapshot,
    content: (Vec<IndexedChild>, Vec<Slot<Bytes>>),
    source: Source,
    options: RestoreOptions,
    mut progress: impl FnMut(&RestoreReport),
) -> Result<RestoreReport, SnapshotError> {
    let is_whole = outline.coverage != Coverage::Selection;
    let total = content.0.len() + outline.homes.iter().map(|home| home.rows).sum::<usize>();

    let mut unfinished = UnfinishedRestore::new(total, source.checksum(outline), options);
    let earlier = if is_whole {
        continued_restore(member, &unfinished, outline.coverage).await?
    } else {
        None
    };
    check_exact(member, outline.known_inexactness(), options.allow_inexact)?;

    let is_continued = earlier.is_some();
    let has_all_rows = earlier.is_some_and(|earlier| earlier.has_all_rows);

    let plan = RowTargets::plan(member, outline, content, &source, options, has_all_rows);
    let (rows, children) = &Box::pin(plan).await?;

    let mut target = Target::read(member.clone(), children).await?;
    target.check(outline, children, rows, options).await?;

    let from_scope = target.other_scope(outline).map(str::to_owned);
    let mut report = RestoreReport { total, from_scope, ..Default::default() };
    progress(&report);

    let may_repair = !options.dry_run && outline.coverage == Coverage::Whole;
    if may_repair {
        Box::pin(target.begin_repair(rows, children, &source, is_continued)).await?;
    }
    if !options.dry_run {
        rows.prepare(&target.member).await?;
    }
    unfinished.has_all_rows = rows.are_restored;
    let marker = if is_whole && !options.dry_run && !is_mutated("restore is not recorded") {
        seal(member).await?;
        Some(target.mark(&unfinished, outline.coverage).await?)
    } else {
        None
    };

    report.forgotten = restore_outline(member, outline, &target, options).await?;
    let generations = member.retrying(|| store_generations(member)).await?;

    let import = Import { member: &target.member, targets: rows, options, report: &mut report };
    Box::pin(import.run(&source, &mut progress)).await?;

    let merge = Merge {
        target: &target,
        outline,
        children,
        source: &source,
        options: RestoreOptions { revive: options.revive || options.overwrite, ..options },
        report,
        first_pass: FirstPass::default(),
        recreated: Recreated::default(),
    };
    let report = merge.run(progress).await?;

    if may_repair {
        let incomplete = incomplete_kinds(member, rows, children, &report, is_continued).await?;
        finish_repair(member, &incomplete).await?;
    }
    if let Some(version) = marker {
        unfinished.has_all_rows = rows.is_bulk && !rows.homes.is_empty();
        target.finish(&unfinished, version, &generations).await?;
    }
    Ok(report)
}

/// Writes the epoch, the cordons and the sets. Returns the names that the snapshot forgets.
async fn restore_outline(
    member: &Access,
    outline: &ClusterSnapshot,
    target: &Target,
    options: RestoreOptions,
) -> Result<Vec<MemberName>, SnapshotError> {
    if let Some(epoch) = outline.epoch.filter(|_| !options.dry_run) {
        member.retrying(|| restore_epoch(member, epoch, target)).await?;
    }

    let forgotten = target.restore_cordons(&outline.cordons, options.dry_run).await?;
    if !options.dry_run {
        for (set, record) in &outline.sets {
            let put = Put { key: set_key(set), record: record.clone(), expect: Expect::Newer };
            target.put(&[put]).await?;
        }
    }
    Ok(forgotten)
}

/// Ensures that future tokens exceed those of the snapshot's store (R18). Fails with a
/// transient error until this member's session has the new epoch.
async fn restore_epoch(
    member: &Access,
    saved: TokenEpoch,
    target: &Target,
) -> Result<(), AccessError> {
    if target.capabilities.claims == Guarantee::None {
        return target.put(&[epoch_write(saved.number)]).await.map(drop);
    }
    if saved.counter.is_some() && member.token_epoch(0).await? == Some(saved) {
        return Ok(());
    }

    if saved.number >= LARGEST_EPOCH {
        let what = "a fencing epoch above that of the snapshot";
        return Err(MembershipError::Unsupported { backend: "the backend", what }.into());
    }

    let current = member.token_epoch(saved.number + 1).await?;
    if current.is_none_or(|epoch| epoch.number <= saved.number) {
        return Err(unavailable("this member has not rejoined with the new fencing epoch").into());
    }
    Ok(())
}
