//! Stops the children that the files no longer define, unless anything else has gone wrong.

use std::collections::BTreeSet;

use pogo::{ChildId, ChildInfo};

use super::{
    Children, names, note,
    plan::Plan,
    requests::{Cluster, Report},
};
use crate::{
    client::ClientError,
    text::{REPLICA_OF, SpecFiles},
};

/// Stops the surplus replicas and, if `all` is set, prunes the other children that are not in the files.
pub(super) async fn run(
    cluster: &Cluster<'_>,
    files: &SpecFiles,
    before: &Children,
    all: bool,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    // A child that was refused or cannot run may be the replacement of one that would be stopped.
    let is_safe = plan.is_success() && plan.warnings.is_empty();
    let dry_run = plan.dry_run || !is_safe;
    let keep: Vec<_> = files.sources.keys().collect();
    let others = || before.values().filter(|child| !files.sources.contains_key(&child.id));
    let surplus = others().filter(|child| {
        child.labels.get(REPLICA_OF).is_some_and(|group| files.replicated.contains(group))
    });
    let mut surplus: BTreeSet<_> = surplus.map(|child| child.id.clone()).collect();
    let mut report = if all { cluster.prune(&keep, dry_run).await? } else { Report::default() };
    // Pruning without a set spares the surplus replicas that are in one.
    for id in report.stopped.iter().chain(report.failed.iter().map(|it| &it.id)) {
        surplus.remove(id);
    }
    if cluster.set.is_some() && !surplus.is_empty() {
        let in_set = cluster.prune(&keep, true).await?.stopped;
        surplus = in_set.into_iter().filter(|id| surplus.contains(id)).collect();
    }
    let replicas = cluster.stop(surplus.into_iter().collect(), dry_run).await?;
    report.stopped.extend(replicas.stopped);
    report.failed.extend(replicas.failed);
    if is_safe && !all {
        warn_of_leftovers(others(), files);
    }
    if is_safe {
        plan.stopped = report.stopped;
        plan.record_failures(report.failed);
    } else {
        plan.not_pruned = report.stopped;
    }
    Ok(())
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
