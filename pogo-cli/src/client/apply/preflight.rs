//! The checks before a deploy or rollback changes anything. A dry run makes the same checks.

use std::collections::BTreeSet;

use pogo::{ChildId, ChildSpec, monitor::Ending};

use super::{options::ApplyArgs, plan::Plan, prune};
use crate::{
    client::{
        outcome::ClientError,
        queries::ending,
        rollout::{
            cluster::{Children, Cluster, Failure},
            watch::FailedChild,
        },
        stored_state::{self, CHANGE_OF_KIND},
    },
    text::SpecFiles,
};

/// Fails if the files would delete a stored state, although no option allows that.
pub(super) async fn check_states(
    cluster: &Cluster<'_>,
    args: &ApplyArgs,
    files: &SpecFiles,
    before: &Children,
) -> Result<(), ClientError> {
    if !args.deletion.is_allowed() {
        let changes_kind =
            |spec: &&ChildSpec| before.get(&spec.id).is_some_and(|child| child.kind != spec.kind);
        let ids = files.specs.iter().filter(changes_kind).map(|spec| &spec.id);
        stored_state::check_none(cluster.client, ids, CHANGE_OF_KIND).await?;
    }

    if !args.may_prune_states() {
        let ids = prune::surplus_replicas(cluster, files, before).await?;
        stored_state::check_none(cluster.client, &ids, prune::SCALING_DOWN).await?;
    }
    Ok(())
}

/// Returns a child that the plan creates or changes, although no member can run it.
pub(super) fn unrunnable(plan: &Plan) -> Option<FailedChild> {
    let is_changed =
        |id| [&plan.created, &plan.changed].iter().any(|ids| ids.binary_search(id).is_ok());
    let warning = plan.warnings.iter().find(|warning| is_changed(&warning.id))?;
    Some(FailedChild::new(&warning.id, "no live member can run the new spec"))
}

/// Returns one of the finished jobs `ids` that has failed. Every wait reports it.
pub(super) async fn failed_job(
    cluster: &Cluster<'_>,
    ids: &[ChildId],
) -> Result<Option<FailedChild>, ClientError> {
    for id in ids {
        if let Some(Ending::Failed { reason }) = ending(cluster.client, id.as_str()).await? {
            return Ok(Some(FailedChild::new(id, reason)));
        }
    }
    Ok(None)
}

/// Finds the changes of placement rules that the cluster accepts only for a whole group at once. `changes` has the
/// current and the new spec of each child, and `remedy` ends the error.
pub(super) async fn refused_in_batches(
    cluster: &Cluster<'_>,
    changes: Vec<(&ChildSpec, &ChildSpec)>,
    remedy: &str,
) -> Result<Vec<Failure>, ClientError> {
    let mut groups = BTreeSet::new();
    let mut failures = Vec::new();
    for (_, spec) in changes.into_iter().filter(|(old, new)| old.placement != new.placement) {
        let group = (spec.placement.spread(), spec.placement.colocate());
        if group != (None, None) && groups.insert(group) {
            failures.extend(cluster.apply(&[spec], true).await?.failed);
        }
    }

    for failure in &mut failures {
        failure.error = format!("{}; {remedy}", failure.error);
    }
    Ok(failures)
}
