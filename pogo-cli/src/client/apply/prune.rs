//! Stops the children that the files no longer define, unless anything else has gone wrong.
//!
//! The children are stopped by id. Pruning through the agent would also delete the records of finished
//! jobs, and the next `pogo apply` that lists such a job would repeat it.

use std::collections::{BTreeMap, BTreeSet};

use pogo::{ChildId, ChildInfo, ChildSpec};

use super::{
    options::ApplyArgs,
    plan::Plan,
    record::{Change, Changes, Record},
};
use crate::{
    client::{
        outcome::ClientError,
        printing::{names, note},
        readiness::is_suspended,
        rollout::cluster::{Children, Cluster},
        scheduled_runs,
        stored_state::{self, Operation},
    },
    text::{REPLICA_OF, SpecFiles},
};

pub(super) const SCALING_DOWN: Operation = Operation {
    outcome: "nothing was changed",
    name: "the lower `replicas`",
    remedy: "keep the number and use `pogo pause`",
};

/// Stops the surplus replicas and, with `--prune`, the other children that are not in the files.
pub(super) async fn run(
    cluster: &Cluster<'_>,
    files: &SpecFiles,
    before: &Children,
    args: &ApplyArgs,
    record: &mut Record,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    // A child that was refused or cannot run may be the replacement of one that would be stopped.
    let is_safe = plan.is_success() && plan.warnings.is_empty();
    let dry_run = plan.dry_run || !is_safe;

    let mut ids = surplus_replicas(cluster, files, before).await?;
    if !dry_run && !args.may_prune_states() {
        // A replica may have stored its first state during the deploy.
        let operation = Operation { outcome: "no replica was stopped", ..SCALING_DOWN };
        stored_state::check_none(cluster.client, &ids, operation).await?;
    }

    // Pruning covers only the deploy's own set, so only a surplus replica can be in another.
    let surplus = if cluster.set.is_none() { ids.clone() } else { BTreeSet::new() };
    if args.prune {
        ids.extend(prunable(cluster, files).await?);
    }

    let is_recorded = !dry_run && !ids.is_empty();
    let changes =
        if is_recorded { changes_of_stop(cluster, &ids, &surplus).await? } else { Changes::new() };

    if is_safe && !ids.is_empty() {
        let children = cluster.children().await?;
        scheduled_runs::warn(ids.iter().filter_map(|id| children.get(id)), dry_run);
    }
    let report = cluster.stop(ids.into_iter().collect(), dry_run).await?;

    if is_safe && !args.prune {
        warn_of_leftovers(unlisted(files, before), files);
    }
    if is_safe {
        plan.stopped = report.stopped;
        plan.record_failures(report.failed);
    } else {
        plan.not_pruned = report.stopped;
    }

    if is_recorded {
        // A rollback would start a child that was paused.
        let is_stopped = |id: &ChildId| {
            plan.stopped.binary_search(id).is_ok() && !before.get(id).is_some_and(is_suspended)
        };
        record.changes.extend(changes.into_iter().filter(|(id, _)| is_stopped(id)));
        record.save(cluster).await;
    }
    Ok(())
}

/// Returns the replicas that a lower `replicas` stops.
pub(super) async fn surplus_replicas(
    cluster: &Cluster<'_>,
    files: &SpecFiles,
    before: &Children,
) -> Result<BTreeSet<ChildId>, ClientError> {
    let surplus = unlisted(files, before).filter(|child| {
        child.labels.get(REPLICA_OF).is_some_and(|group| files.replicated.contains(group))
    });
    let mut ids: BTreeSet<_> = surplus.map(|child| child.id.clone()).collect();

    // Without a set, the surplus replicas are stopped even if they are in one.
    if cluster.set.is_some() && !ids.is_empty() {
        let prunable = prunable(cluster, files).await?;
        ids.retain(|id| prunable.contains(id));
    }
    Ok(ids)
}

fn unlisted<'a>(files: &SpecFiles, children: &'a Children) -> impl Iterator<Item = &'a ChildInfo> {
    children.values().filter(|child| !files.sources.contains_key(&child.id))
}

async fn prunable(
    cluster: &Cluster<'_>,
    files: &SpecFiles,
) -> Result<BTreeSet<ChildId>, ClientError> {
    let keep: Vec<_> = files.sources.keys().collect();
    Ok(cluster.prunable(&keep).await?.into_iter().collect())
}

/// Reads what a rollback needs to create the children `ids` again: their specs, and the sets of those in `surplus`.
async fn changes_of_stop(
    cluster: &Cluster<'_>,
    ids: &BTreeSet<ChildId>,
    surplus: &BTreeSet<ChildId>,
) -> Result<Changes, ClientError> {
    let mut specs = cluster.specs().await?;
    specs.retain(|spec| ids.contains(&spec.id));

    let surplus: Vec<_> = specs.iter().filter(|spec| surplus.contains(&spec.id)).collect();
    let mut sets = if surplus.is_empty() {
        BTreeMap::new()
    } else {
        cluster.apply(&surplus, true).await?.sets
    };

    let change = |spec: ChildSpec| {
        let set = sets.remove(&spec.id);
        (spec.id.clone(), Change { previous: Some(spec), applied: None, member: None, set })
    };
    Ok(specs.into_iter().map(change).collect())
}

/// Warns about the children that a spec had before `replicas` was added to it or removed from it.
fn warn_of_leftovers<'a>(others: impl Iterator<Item = &'a ChildInfo>, files: &SpecFiles) {
    let is_single =
        |group: &String| group.parse::<ChildId>().is_ok_and(|id| files.sources.contains_key(&id));
    let leftovers = others.filter(|child| {
        files.replicated.contains(child.id.as_str())
            || child.labels.get(REPLICA_OF).is_some_and(is_single)
    });

    let ids: Vec<_> = leftovers.map(|child| child.id.clone()).collect();
    if !ids.is_empty() {
        note(format_args!(
            "warning: adding or removing `replicas` leaves {} running: use --prune or `pogo stop`",
            names(&ids)
        ));
    }
}
