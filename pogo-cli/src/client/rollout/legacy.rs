//! Applies specs through a 0.1.0 agent, which has no `/v1/apply`, `/v1/check` or `/v1/stop`.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use hyper::Method;
use pogo::{ChildId, ChildSpec, child::Kind};
use serde::de::IgnoredAny;

use crate::{
    client::{
        api::path_of,
        outcome::ClientError,
        rollout::cluster::{Cluster, Failure, Report, Unrunnable},
    },
    text,
};

/// Returns the specs whose kind no member offers.
pub(super) fn check(cluster: &Cluster<'_>, specs: &[ChildSpec]) -> Vec<Unrunnable> {
    let unoffered = |spec: &ChildSpec| {
        let offered = cluster.members.iter().flat_map(|member| &member.kinds).map(Kind::as_str);
        let reason = text::unoffered(spec.kind.as_str(), offered)?;
        Some(Unrunnable { id: spec.id.clone(), reason })
    };
    specs.iter().filter_map(unoffered).collect()
}

pub(super) async fn apply(
    cluster: &Cluster<'_>,
    specs: &[&ChildSpec],
    dry_run: bool,
) -> Result<Report, ClientError> {
    let mut report = compare(specs, cluster.specs().await?);
    let by_id: BTreeMap<_, _> = specs.iter().map(|spec| (&spec.id, *spec)).collect();
    let [mut batch, mut changed] = [&report.created, &report.changed]
        .map(|ids| ids.iter().filter_map(|id| by_id.get(id).copied()).collect::<Vec<_>>());
    if dry_run {
        batch.append(&mut changed);
    }

    let path = if dry_run { "/v1/children?dry_run=true" } else { "/v1/children" };
    report.failed = cluster.post_batch(path, &batch).await?;

    for spec in changed {
        let body = serde_json::to_vec(spec).map_err(io::Error::from)?.into();
        report
            .failed
            .extend(change(cluster, Method::PUT, &spec.id, "?replace=true", Some(body)).await?);
    }
    Ok(report)
}

fn compare(specs: &[&ChildSpec], present: Vec<ChildSpec>) -> Report {
    let mut present: BTreeMap<_, _> =
        present.into_iter().map(|spec| (spec.id.clone(), spec)).collect();
    let mut report = Report::default();
    for spec in specs {
        let list = match present.remove(&spec.id) {
            None => &mut report.created,
            Some(known) if known == **spec => &mut report.unchanged,
            Some(known) => {
                report.previous.push(known);
                &mut report.changed
            }
        };
        list.push(spec.id.clone());
    }
    report
}

/// Returns the children that are not in the sorted list `keep`.
pub(super) async fn others(
    cluster: &Cluster<'_>,
    keep: &[&ChildId],
) -> Result<Vec<ChildId>, ClientError> {
    let present = cluster.specs().await?;
    Ok(present
        .into_iter()
        .map(|spec| spec.id)
        .filter(|id| keep.binary_search(&id).is_err())
        .collect())
}

pub(super) async fn stop(
    cluster: &Cluster<'_>,
    ids: &[ChildId],
) -> Result<Vec<Failure>, ClientError> {
    let mut failures = Vec::new();
    for id in ids {
        failures.extend(change(cluster, Method::DELETE, id, "", None).await?);
    }
    Ok(failures)
}

/// Changes one child. An error response is returned as a failure of that child.
async fn change(
    cluster: &Cluster<'_>,
    method: Method,
    id: &ChildId,
    query: &str,
    body: Option<Bytes>,
) -> Result<Option<Failure>, ClientError> {
    let path = path_of(id.as_str())? + query;
    match cluster.client.agent.request::<IgnoredAny>(method, &path, body).await {
        Ok(_) => Ok(None),
        Err(ClientError::Refused { error, code }) => {
            Ok(Some(Failure { id: id.clone(), error, code }))
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(id: &str, args: u32) -> ChildSpec {
        text::spec(json!({"id": id, "kind": "idle", "args": args})).unwrap()
    }

    #[test]
    fn only_what_differs_is_created_or_changed() {
        let wanted = [&spec("a", 1), &spec("b", 2), &spec("c", 3)];
        let report = compare(&wanted, vec![spec("b", 2), spec("c", 4), spec("d", 5)]);
        let lists = [report.created, report.unchanged, report.changed, report.stopped];
        assert_eq!(json!(lists), json!([["a"], ["b"], ["c"], []]));
        assert_eq!(report.previous, [spec("c", 4)]);
    }
}
