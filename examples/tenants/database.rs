//! A stand-in for your database and its connection pool. It keeps its data in a directory.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
};

use serde::Deserialize;
use tokio::sync::Semaphore;

const CONNECTIONS: usize = 4;

/// The tenants, and a number that increases with each change to them. Read both in one transaction.
#[derive(Deserialize)]
pub(crate) struct TenantList {
    pub(crate) revision: u64,
    pub(crate) tenants: Vec<String>,
}

pub(crate) struct Pool {
    directory: PathBuf,
    connections: Semaphore,
}

impl Pool {
    pub(crate) fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), connections: Semaphore::new(CONNECTIONS) }
    }

    pub(crate) async fn tenants(&self) -> io::Result<TenantList> {
        let _connection = self.connections.acquire().await;
        Ok(serde_json::from_slice(&fs::read(self.directory.join("tenants.json"))?)?)
    }

    /// Subscribes to a tenant's events until the result is dropped. Like a replication slot, this allows only one consumer.
    pub(crate) fn subscribe(&self, tenant: &str) -> io::Result<File> {
        let slots = self.directory.join("slots");
        fs::create_dir_all(&slots)?;
        let slot = File::create(slots.join(tenant.replace('/', "%2F")))?;
        slot.try_lock().map_err(|error| {
            io::Error::other(format!("{tenant} already has a consumer: {error}"))
        })?;
        Ok(slot)
    }

    /// Processes `count` events, and returns the next offset.
    pub(crate) async fn process(&self, offset: u64, count: u64) -> u64 {
        let _connection = self.connections.acquire().await;
        offset.saturating_add(count)
    }
}
