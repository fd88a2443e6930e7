//! `pogo apply`: creates, updates and prunes children to match spec files.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hyper::Method;
use pogo::{ChildId, ChildSpec};
use serde::Serialize;

use super::{
    Answered, ApplyArgs, Client, ClientError, children::path_of, is_unknown_outcome,
    table::printable,
};
use crate::text;

/// The planned or completed changes, as lists of child ids.
#[derive(Debug, Default, Serialize)]
struct Plan {
    dry_run: bool,
    created: Vec<ChildId>,
    changed: Vec<ChildId>,
    stopped: Vec<ChildId>,
    unchanged: Vec<ChildId>,
    refused: Vec<Failure>,
    /// Changes that may have been applied.
    unknown: Vec<Failure>,
}

#[derive(Debug, Serialize)]
struct Failure {
    id: ChildId,
    error: String,
    code: String,
}

/// The result for one spec in a batch request.
#[derive(Debug, serde::Deserialize)]
struct Outcome {
    error: Option<String>,
    #[serde(default)]
    code: String,
}

impl Plan {
    /// Computes the changes needed to turn the `present` specs into the `wanted` specs.
    fn of(wanted: &BTreeMap<ChildId, ChildSpec>, present: &[ChildSpec], prune: bool) -> Self {
        let present: BTreeMap<_, _> = present.iter().map(|spec| (&spec.id, spec)).collect();
        let mut plan = Self::default();
        for (id, spec) in wanted {
            let list = match present.get(id) {
                None => &mut plan.created,
                Some(known) if *known == spec => &mut plan.unchanged,
                Some(_) => &mut plan.changed,
            };
            list.push(id.clone());
        }
        if prune {
            let others = present.keys().filter(|id| !wanted.contains_key(**id));
            plan.stopped.extend(others.map(|id| (*id).clone()));
        }
        plan
    }

    /// Records the failed changes and removes them from the lists of successful changes.
    fn record_failures(&mut self, failures: Vec<Failure>) {
        let not_done: BTreeSet<&ChildId> = failures.iter().map(|it| &it.id).collect();
        for list in [&mut self.created, &mut self.changed, &mut self.stopped] {
            list.retain(|id| !not_done.contains(id));
        }
        (self.unknown, self.refused) =
            failures.into_iter().partition(|it| is_unknown_outcome(&it.code));
    }

    fn to_text(&self) -> String {
        let mut text = String::new();
        let would = if self.dry_run { "would be " } else { "" };
        for (what, ids) in
            [("created", &self.created), ("changed", &self.changed), ("stopped", &self.stopped)]
        {
            for id in ids {
                text.extend([printable(id.as_str()).as_str(), " ", would, what, "\n"]);
            }
        }
        let refused = if self.dry_run { " would be refused: " } else { " was refused: " };
        for (what, failures) in [(refused, &self.refused), (" was not confirmed: ", &self.unknown)]
        {
            for Failure { id, error, .. } in failures {
                text.extend([printable(id.as_str()).as_str(), what, &printable(error), "\n"]);
            }
        }
        text + &format!(
            "{} created, {} changed, {} stopped, {} unchanged{}\n",
            self.created.len(),
            self.changed.len(),
            self.stopped.len(),
            self.unchanged.len(),
            if self.dry_run { " (dry run: nothing was changed)" } else { "" }
        )
    }
}

pub(super) async fn run(client: &Client, args: &ApplyArgs) -> Result<Answered, ClientError> {
    let mut wanted = BTreeMap::new();
    for path in &args.paths {
        let fault = |(path, reason)| ClientError::File { path, reason };
        for spec in text::read_folder(path).map_err(fault)? {
            let id = spec.id.clone();
            if wanted.insert(id.clone(), spec).is_some() {
                return Err(fault((
                    path.clone(),
                    format!("duplicate child id {id}: another path defines it"),
                )));
            }
        }
    }
    if wanted.is_empty() && args.prune {
        let reason =
            "no specs found, so --prune would stop every child; use `pogo stop` instead".to_owned();
        let path = args.paths.first().cloned().unwrap_or_default();
        return Err(ClientError::File { path, reason });
    }
    let present: Vec<ChildSpec> = client.agent.request(Method::GET, "/v1/specs", None).await?;
    let mut plan = Plan::of(&wanted, &present, args.prune);
    plan.dry_run = args.dry_run;
    let failures = if args.dry_run {
        let (created, changed) = (plan.created.clone(), plan.changed.clone());
        let pending = created.into_iter().chain(changed).collect::<Vec<_>>();
        send(client, &pending, &wanted, "dry_run=true").await?
    } else {
        execute(client, &plan, &wanted).await?
    };
    let result = if failures.is_empty() { Answered::Done } else { Answered::Refused };
    plan.record_failures(failures);
    client.show(&plan, Plan::to_text)?;
    Ok(result)
}

/// Sends the specs in batches and returns the failed ones with their errors.
async fn send(
    client: &Client,
    ids: &[ChildId],
    wanted: &BTreeMap<ChildId, ChildSpec>,
    query: &str,
) -> Result<Vec<Failure>, ClientError> {
    let specs = ids.iter().filter_map(|id| wanted.get(id)).map(ChildSpec::without_defaults);
    let specs: Vec<_> = specs.collect();
    post(client, &format!("/v1/children?{query}"), ids, &specs).await
}

/// Posts one item per id in batches, and returns the failures.
async fn post(
    client: &Client,
    path: &str,
    ids: &[ChildId],
    items: &[impl Serialize],
) -> Result<Vec<Failure>, ClientError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let mut outcomes = Vec::new();
    for body in text::in_bodies(items, false).map_err(std::io::Error::other)? {
        outcomes.extend(client.agent.request_batch::<Outcome>(path, body).await?);
    }
    let failure = |(id, it): (&ChildId, Outcome)| {
        Some(Failure { id: id.clone(), error: it.error?, code: it.code })
    };
    Ok(ids.iter().zip(outcomes).filter_map(failure).collect())
}

/// Applies the plan and returns the failed changes.
async fn execute(
    client: &Client,
    plan: &Plan,
    wanted: &BTreeMap<ChildId, ChildSpec>,
) -> Result<Vec<Failure>, ClientError> {
    let mut failures = send(client, &plan.created, wanted, "all_or_nothing=false").await?;
    failures.extend(replace(client, &plan.changed, wanted).await?);
    failures.extend(stop(client, &plan.stopped).await?);
    Ok(failures)
}

/// Replaces children in batches, or one by one through a 0.1.0 agent.
async fn replace(
    client: &Client,
    ids: &[ChildId],
    wanted: &BTreeMap<ChildId, ChildSpec>,
) -> Result<Vec<Failure>, ClientError> {
    match send(client, ids, wanted, "replace=true").await {
        Err(ClientError::Refused { code, .. }) if code == "bad_query" => {}
        result => return result,
    }
    let mut failures = Vec::new();
    for id in ids {
        let Some(spec) = wanted.get(id) else { continue };
        let path = format!("{}?replace=true", path_of(id.as_str())?);
        let body = serde_json::to_vec(spec).map_err(std::io::Error::from)?;
        let pending =
            client.agent.request::<serde_json::Value>(Method::PUT, &path, Some(Bytes::from(body)));
        failures.extend(failure(id, pending.await)?);
    }
    Ok(failures)
}

/// Stops children in batches, or one by one through a 0.1.0 agent.
async fn stop(client: &Client, ids: &[ChildId]) -> Result<Vec<Failure>, ClientError> {
    match post(client, "/v1/stop", ids, ids).await {
        Err(ClientError::Refused { code, .. }) if code == "not_found" => {}
        result => return result,
    }
    let mut failures = Vec::new();
    for id in ids {
        let path = path_of(id.as_str())?;
        let pending = client.agent.request::<serde_json::Value>(Method::DELETE, &path, None);
        failures.extend(failure(id, pending.await)?);
    }
    Ok(failures)
}

/// Converts an error response into a failure of one child. Propagates all other errors.
fn failure<T>(
    id: &ChildId,
    pending: Result<T, ClientError>,
) -> Result<Option<Failure>, ClientError> {
    match pending {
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
    fn unknown_outcome_is_listed_apart_from_refusals() {
        let failures = [("a", "unavailable"), ("b", "unknown_outcome")].map(|(id, code)| {
            let error = ClientError::Refused { error: "cause".to_owned(), code: code.to_owned() };
            failure::<()>(&id.parse().unwrap(), Err(error)).unwrap().unwrap()
        });
        let mut plan = Plan::default();
        plan.record_failures(failures.into());
        assert!(plan.to_text().starts_with("a was refused: cause\nb was not confirmed: cause\n"));
    }

    #[test]
    fn only_what_differs_is_created_changed_or_stopped() {
        let wanted = [spec("a", 1), spec("b", 2), spec("c", 3)];
        let wanted: BTreeMap<_, _> = wanted.into_iter().map(|it| (it.id.clone(), it)).collect();
        let present = [spec("b", 2), spec("c", 4), spec("d", 5)];
        let texts = |ids: &[ChildId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>();
        let plan = Plan::of(&wanted, &present, true);
        assert_eq!(
            (texts(&plan.created), texts(&plan.changed)),
            (vec!["a".into()], vec!["c".into()])
        );
        assert_eq!(
            (texts(&plan.unchanged), texts(&plan.stopped)),
            (vec!["b".into()], vec!["d".into()])
        );
        assert!(Plan::of(&wanted, &present, false).stopped.is_empty());
    }
}
