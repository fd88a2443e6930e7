//! What the service needs from its database.

use pogo::{ChildContext, ChildError};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) type Result<T> = std::result::Result<T, ChildError>;

/// This trait only lets the example run without a server too. Your service can use its pool directly.
pub(crate) trait Database: Clone + Send + Sync + 'static {
    /// The state that Pogo stores for a worker.
    type State: Serialize + DeserializeOwned + Send + 'static;
    /// The right to process one tenant's events.
    type Subscription: Send + Sync;

    /// Returns each tenant's name with its size, relative to the others.
    fn tenants(self) -> impl Future<Output = Result<Vec<(String, u16)>>> + Send;

    /// Returns the tenants that get a digest, each with its cron expression.
    fn digests(self) -> impl Future<Output = Result<Vec<(String, String)>>> + Send;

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
