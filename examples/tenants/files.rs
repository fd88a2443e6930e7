//! Replaces the database if there is no server. The tenants are in `tenants.json`, and each offset is a checkpoint.

use std::{collections::BTreeMap, fs::File, path::PathBuf};

use pogo::{ChildContext, CustomerError};
use serde::{Deserialize, Serialize};
use tokio::fs;

use crate::database::{Database, Result};

#[derive(Clone)]
pub(crate) struct Files {
    pub(crate) directory: PathBuf,
}

#[derive(Deserialize)]
struct TenantList {
    tenants: Vec<String>,
    batch: Option<i64>,
    #[serde(default)]
    digests: BTreeMap<String, String>,
    /// Stands for the tenants whose own systems refuse the worker.
    #[serde(default)]
    revoked: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    offset: i64,
}

pub(crate) struct Subscription {
    cx: ChildContext<Progress>,
    _slot: File,
}

impl Files {
    async fn read(&self) -> Result<TenantList> {
        let json = fs::read(self.directory.join("tenants.json")).await;
        let json = json.map_err(|error| format!("cannot read tenants.json: {error}"))?;
        Ok(serde_json::from_slice(&json)?)
    }

    /// Locks a tenant until the result is dropped. Like a replication slot, this allows only one consumer.
    pub(crate) async fn lock(&self, tenant: &str) -> Result<File> {
        let slots = self.directory.join("slots");
        fs::create_dir_all(&slots).await?;

        let slot = File::create(slots.join(tenant.replace('/', "%2F")))?;
        slot.try_lock().map_err(|error| format!("{tenant} already has a consumer: {error}"))?;
        Ok(slot)
    }
}

impl Database for Files {
    type State = Progress;
    type Subscription = Subscription;

    async fn tenants(self) -> Result<Vec<(String, u16)>> {
        let names = self.read().await?.tenants;
        Ok(names.into_iter().map(|name| (name, 1)).collect())
    }

    async fn digests(self) -> Result<Vec<(String, String)>> {
        Ok(self.read().await?.digests.into_iter().collect())
    }

    async fn batch(&self, _tenant: &str) -> Result<i64> {
        Ok(self.read().await?.batch.unwrap_or(1))
    }

    async fn subscribe(
        &self,
        tenant: &str,
        cx: &ChildContext<Progress>,
    ) -> Result<(Subscription, i64)> {
        if self.read().await.is_ok_and(|list| list.revoked.iter().any(|name| name == tenant)) {
            return Err(CustomerError::new("401 Unauthorized").into());
        }

        // If a release cannot decode the state, this error returns the worker to an older member.
        let Progress { offset } = cx.inherited()?.unwrap_or_default();

        let subscription = Subscription { cx: cx.clone(), _slot: self.lock(tenant).await? };
        Ok((subscription, offset))
    }

    /// Pretends that there are always enough events.
    async fn process(&self, subscription: &Subscription, offset: i64, batch: i64) -> Result<i64> {
        let offset = offset.saturating_add(batch);
        subscription.cx.checkpoint(&Progress { offset }).await?;
        Ok(offset)
    }
}
