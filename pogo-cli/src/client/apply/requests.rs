//! The HTTP requests of `pogo apply`. Long lists are split into as few requests as possible.

use std::{collections::BTreeMap, io, mem};

use hyper::Method;
use pogo::{ChildId, ChildInfo, ChildSpec, MemberView};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{Children, legacy};
use crate::{
    client::{Client, ClientError, is_unknown_outcome},
    text::{self, segment},
};

/// The response of `POST /v1/apply`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) created: Vec<ChildId>,
    pub(super) changed: Vec<ChildId>,
    pub(super) stopped: Vec<ChildId>,
    pub(super) unchanged: Vec<ChildId>,
    /// The earlier specs of the changed children.
    pub(super) previous: Vec<ChildSpec>,
    /// The one-off jobs that had finished before the request.
    pub(super) finished: Vec<ChildId>,
    /// The set of each listed child that is in one, if the request named none.
    pub(super) sets: BTreeMap<ChildId, String>,
    pub(super) failed: Vec<Failure>,
}

/// A change that was refused or not confirmed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) id: ChildId,
    pub(super) error: String,
    pub(super) code: String,
}

/// A spec that no live member can run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Unrunnable {
    pub(super) id: ChildId,
    pub(super) reason: String,
}

/// The result for one child in a batch request.
#[derive(Debug, Deserialize)]
struct Outcome {
    id: ChildId,
    error: Option<String>,
    #[serde(default)]
    code: String,
}

/// The cluster, as reached through one agent.
pub(super) struct Cluster<'a> {
    pub(super) client: &'a Client,
    pub(super) set: Option<&'a str>,
    /// The members when the command began.
    pub(super) members: Vec<MemberView>,
    /// Whether the connected agent runs a release before 0.2.0.
    pub(super) is_legacy: bool,
}

impl<'a> Cluster<'a> {
    pub(super) async fn connect(
        client: &'a Client,
        set: Option<&'a str>,
    ) -> Result<Self, ClientError> {
        let members: Vec<MemberView> =
            client.agent.request(Method::GET, "/v1/members", None).await?;
        // A newer agent also lists no features while it joins, so confirm that it lacks the route.
        let is_legacy = !members.iter().any(|member| member.is_me && !member.features.is_empty())
            && matches!(
                client.agent.text("/v1/check").await,
                Err(ClientError::Refused { code, .. }) if code == "not_found"
            );
        Ok(Self { client, set, members, is_legacy })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.client.agent.request(Method::GET, path, None).await
    }

    pub(super) async fn children(&self) -> Result<Children, ClientError> {
        let children: Vec<ChildInfo> = self.get("/v1/children").await?;
        Ok(children.into_iter().map(|child| (child.id.clone(), child)).collect())
    }

    pub(super) async fn specs(&self) -> Result<Vec<ChildSpec>, ClientError> {
        self.get("/v1/specs").await
    }

    /// Returns whether only labels change, and no member runs 0.1.0, which would restart the child.
    pub(super) fn keeps_running(&self, old: &ChildSpec, new: &ChildSpec) -> bool {
        let mut relabelled = old.clone();
        relabelled.labels.clone_from(&new.labels);
        relabelled == *new && !self.members.iter().any(|it| it.features.is_empty())
    }

    /// Returns the specs that no live member can run. Invalid specs are left to [`Self::apply`].
    pub(super) async fn check(&self, specs: &[ChildSpec]) -> Result<Vec<Unrunnable>, ClientError> {
        if self.is_legacy {
            return Ok(legacy::check(self, specs));
        }
        self.post_list(
            "/v1/check",
            &specs.iter().map(ChildSpec::without_defaults).collect::<Vec<_>>(),
        )
        .await
    }

    /// Creates or replaces the children that differ from `specs`.
    pub(super) async fn apply(
        &self,
        specs: &[&ChildSpec],
        dry_run: bool,
    ) -> Result<Report, ClientError> {
        const OPEN: &[u8] = b"{\"specs\":";
        if self.is_legacy {
            return legacy::apply(self, specs, dry_run).await;
        }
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
    pub(super) async fn apply_with_retry(
        &self,
        specs: &[&ChildSpec],
    ) -> Result<Report, ClientError> {
        let mut report = self.apply(specs, false).await?;
        if report.failed.iter().any(|it| it.code == "unavailable" || is_unknown_outcome(&it.code)) {
            let retried = mem::replace(&mut report.failed, self.apply(specs, false).await?.failed);
            report.changed.extend(retried.into_iter().map(|it| it.id));
        }
        Ok(report)
    }

    /// Returns the unfinished children of the set, or of no set, that are not in the sorted list `keep`.
    pub(super) async fn prunable(&self, keep: &[&ChildId]) -> Result<Vec<ChildId>, ClientError> {
        if self.is_legacy {
            return legacy::others(self, keep).await;
        }
        let body = json!({"keep": keep}).to_string();
        Ok(self.post_apply("prune=true&dry_run=true", body.into()).await?.stopped)
    }

    pub(super) async fn stop(
        &self,
        stopped: Vec<ChildId>,
        dry_run: bool,
    ) -> Result<Report, ClientError> {
        let mut failed = if dry_run {
            Vec::new()
        } else if self.is_legacy {
            legacy::stop(self, &stopped).await?
        } else {
            self.post_batch("/v1/stop", &stopped).await?
        };
        failed.retain(|failure| failure.code != "not_found");
        Ok(Report { stopped, failed, ..Report::default() })
    }

    async fn post_apply(&self, query: &str, body: Vec<u8>) -> Result<Report, ClientError> {
        let set = self.set.map(|name| format!("&set={}", segment(name))).unwrap_or_default();
        let path = format!("/v1/apply?{query}{set}");
        self.client.agent.request(Method::POST, &path, Some(body.into())).await
    }

    /// Posts specs or ids to a batch route, and returns the failures.
    pub(super) async fn post_batch(
        &self,
        path: &str,
        items: &[impl Serialize],
    ) -> Result<Vec<Failure>, ClientError> {
        let failure = |Outcome { id, error, code }| Some(Failure { id, error: error?, code });
        Ok(self.post_list(path, items).await?.into_iter().filter_map(failure).collect())
    }

    async fn post_list<T: DeserializeOwned>(
        &self,
        path: &str,
        items: &[impl Serialize],
    ) -> Result<Vec<T>, ClientError> {
        let mut results = Vec::new();
        if !items.is_empty() {
            for body in text::in_bodies(items, false).map_err(io::Error::other)? {
                results.extend(self.client.agent.request_batch::<T>(path, body).await?);
            }
        }
        Ok(results)
    }
}
