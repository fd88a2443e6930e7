//! The example's files, with a state that has `cursor` instead of `offset`.

use std::fs::File;

use pogo::ChildContext;
use serde::{Deserialize, Serialize};

use crate::{
    database::{Database, Result},
    files::Files,
};

#[derive(Clone)]
pub(crate) struct Renamed(pub(crate) Files);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    cursor: i64,
}

impl Database for Renamed {
    type State = Progress;
    type Subscription = (ChildContext<Progress>, File);

    async fn tenants(self) -> Result<Vec<(String, u16)>> {
        self.0.tenants().await
    }

    async fn digests(self) -> Result<Vec<(String, String)>> {
        self.0.digests().await
    }

    async fn batch(&self, tenant: &str) -> Result<i64> {
        self.0.batch(tenant).await
    }

    async fn subscribe(
        &self,
        tenant: &str,
        cx: &ChildContext<Progress>,
    ) -> Result<(Self::Subscription, i64)> {
        let Progress { cursor } = cx.inherited()?.unwrap_or_default();
        Ok(((cx.clone(), self.0.lock(tenant).await?), cursor))
    }

    async fn process(&self, (cx, _): &Self::Subscription, offset: i64, batch: i64) -> Result<i64> {
        let cursor = offset + batch;
        cx.checkpoint(&Progress { cursor }).await?;
        Ok(cursor)
    }
}
