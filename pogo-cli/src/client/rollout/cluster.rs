//! Reads the cluster through one agent, and posts lists in as few requests as possible.

use std::{collections::BTreeMap, io};

use hyper::Method;
use pogo::{ChildId, ChildInfo, ChildSpec, cluster::MemberView};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    client::{api::Client, outcome::ClientError},
    text,
};

/// The listed children, by id.
pub(crate) type Children = BTreeMap<ChildId, ChildInfo>;

/// The response of `POST /v1/apply`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) created: Vec<ChildId>,
    pub(crate) changed: Vec<ChildId>,
    pub(crate) stopped: Vec<ChildId>,
    pub(crate) unchanged: Vec<ChildId>,
    /// The earlier specs of the changed children.
    pub(crate) previous: Vec<ChildSpec>,
    /// The one-off jobs that had finished before the request.
    pub(crate) finished: Vec<ChildId>,
    /// The set of each listed child that is in one, if the request named none.
    pub(crate) sets: BTreeMap<ChildId, String>,
    pub(crate) failed: Vec<Failure>,
}

/// A change that was refused or not confirmed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) id: ChildId,
    pub(crate) error: String,
    pub(crate) code: String,
}

/// A spec that no live member can run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Unrunnable {
    pub(crate) id: ChildId,
    pub(crate) reason: String,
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
pub(crate) struct Cluster<'a> {
    pub(crate) client: &'a Client,
    pub(crate) set: Option<&'a str>,
    /// The members when the command began.
    pub(crate) members: Vec<MemberView>,
}

impl<'a> Cluster<'a> {
    pub(crate) async fn connect(
        client: &'a Client,
        set: Option<&'a str>,
    ) -> Result<Self, ClientError> {
        let members: Vec<MemberView> =
            client.agent.request(Method::GET, "/v1/members", None).await?;
        Ok(Self { client, set, members })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.client.agent.request(Method::GET, path, None).await
    }

    pub(crate) async fn children(&self) -> Result<Children, ClientError> {
        let children: Vec<ChildInfo> = self.get("/v1/children").await?;
        Ok(children.into_iter().map(|child| (child.id.clone(), child)).collect())
    }

    pub(crate) async fn specs(&self) -> Result<Vec<ChildSpec>, ClientError> {
        self.get("/v1/specs").await
    }

    /// Posts specs or ids to a batch route, and returns the failures.
    pub(crate) async fn post_batch(
        &self,
        path: &str,
        items: &[impl Serialize],
    ) -> Result<Vec<Failure>, ClientError> {
        let failure = |Outcome { id, error, code }| Some(Failure { id, error: error?, code });
        Ok(self.post_list(path, items).await?.into_iter().filter_map(failure).collect())
    }

    pub(crate) async fn post_list<T: DeserializeOwned>(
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
