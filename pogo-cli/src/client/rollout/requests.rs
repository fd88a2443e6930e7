//! The requests that check, apply and prune specs.

use std::{io, mem};

use hyper::Method;
use pogo::{ChildId, ChildSpec};
use serde_json::json;

use crate::{
    client::{
        outcome::{ClientError, is_unknown_outcome},
        rollout::cluster::{Cluster, Report, Unrunnable},
    },
    text::{self, segment},
};

impl Cluster<'_> {
    /// Returns the specs that no live member can run. Invalid specs are left to [`Self::apply`].
    pub(crate) async fn check(&self, specs: &[ChildSpec]) -> Result<Vec<Unrunnable>, ClientError> {
        self.post_list(
            "/v1/check",
            &specs.iter().map(ChildSpec::without_defaults).collect::<Vec<_>>(),
        )
        .await
    }

    /// Creates or replaces the children that differ from `specs`.
    pub(crate) async fn apply(
        &self,
        specs: &[&ChildSpec],
        dry_run: bool,
    ) -> Result<Report, ClientError> {
        const OPEN: &[u8] = b"{\"specs\":";
        // With a set, the agent can refuse even an empty list.
        if specs.is_empty() && self.set.is_none() {
            return Ok(Report::default());
        }

        let specs: Vec<_> = specs.iter().map(|spec| spec.without_defaults()).collect();
        let lists = text::in_bodies_of(text::BODY_BYTES - OPEN.len() - 1, &specs, false);

        let mut all = Report::default();
        for list in lists.map_err(io::Error::other)? {
            let part = self
                .post_apply(&format!("dry_run={dry_run}"), [OPEN, &list, b"}"].concat())
                .await?;
            all.created.extend(part.created);
            all.changed.extend(part.changed);
            all.unchanged.extend(part.unchanged);
            all.previous.extend(part.previous);
            all.finished.extend(part.finished);
            all.sets.extend(part.sets);
            all.failed.extend(part.failed);
        }
        Ok(all)
    }

    /// Applies `specs`, and repeats the request once if a member or the backend failed during it.
    pub(crate) async fn apply_with_retry(
        &self,
        specs: &[&ChildSpec],
    ) -> Result<Report, ClientError> {
        let mut report = self.apply(specs, false).await?;
        if report
            .failed
            .iter()
            .any(|failure| failure.code == "unavailable" || is_unknown_outcome(&failure.code))
        {
            let retried = mem::replace(&mut report.failed, self.apply(specs, false).await?.failed);
            report.changed.extend(retried.into_iter().map(|failure| failure.id));
        }
        Ok(report)
    }

    /// Returns the unfinished children of the set, or of no set, that are not in the sorted list `keep`.
    pub(crate) async fn prunable(&self, keep: &[&ChildId]) -> Result<Vec<ChildId>, ClientError> {
        let body = json!({"keep": keep}).to_string();
        Ok(self.post_apply("prune=true&dry_run=true", body.into()).await?.stopped)
    }

    pub(crate) async fn stop(
        &self,
        stopped: Vec<ChildId>,
        dry_run: bool,
    ) -> Result<Report, ClientError> {
        let mut failed =
            if dry_run { Vec::new() } else { self.post_batch("/v1/stop", &stopped).await? };

        failed.retain(|failure| failure.code != "not_found");
        Ok(Report { stopped, failed, ..Report::default() })
    }

    async fn post_apply(&self, query: &str, body: Vec<u8>) -> Result<Report, ClientError> {
        let set = self.set.map_or_default(|name| format!("&set={}", segment(name)));
        let path = format!("/v1/apply?{query}{set}");
        self.client.agent.request(Method::POST, &path, Some(body.into())).await
    }
}
