//! What the service needs from its database.

use std::fmt;

use pogo::{ChildContext, ChildError};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) type Result<T> = std::result::Result<T, ChildError>;

/// A row of the list of tenants. Only the name becomes the worker's argument, so a new cost restarts nothing.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Tenant {
    pub(crate) name: String,
    /// The tenant's size, relative to the others.
    #[serde(skip)]
    pub(crate) cost: u16,
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// This trait only lets the example run without a server too. Your service can use its pool directly.
pub(crate) trait Database: Clone + Send + Sync + 'static {
    /// The state that Pogo stores for a worker.
    type State: Serialize + DeserializeOwned + Send + 'static;
    /// The right to process one tenant's events.
    type Subscription: Send + Sync;

    fn tenants(self) -> impl Future<Output = Result<Vec<Tenant>>> + Send;

    /// Returns a tenant's setting: the most events to process at once.
    fn batch(&self, tenant: &str) -> impl Future<Output = Result<i64>> + Send;

    /// Makes this worker the tenant's only consumer. Also returns the stored offset.
    fn subscribe(
        &self,
        tenant: &str,
        cx: &ChildContext<Self::State>,
    ) -> impl Future<Output = Result<(Self::Subscription, i64)>> + Send;

    /// Processes up to `batch` events after `offset`. Stores and returns the new offset.
    fn process(
        &self,
        subscription: &Self::Subscription,
        offset: i64,
        batch: i64,
    ) -> impl Future<Output = Result<i64>> + Send;
}
