//! The fencing token epoch (R18).

use pogo_backend::store::{
    EpochError,
    log_store::{bump_epoch, read_epoch},
};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::MembershipError,
};

use crate::{config::RedisConfig, store::Store};

/// Reads and increases a cluster's fencing token epoch, as `pogo epoch` does.
#[derive(Debug)]
pub struct Epoch;

impl Epoch {
    /// Returns the stored epoch, or `None` if it is not set.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the store cannot be read.
    pub async fn read(
        config: &RedisConfig,
        cluster: &ClusterName,
    ) -> Result<Option<u64>, MembershipError> {
        read_epoch(&Self::store(config, cluster)?).await
    }

    /// Sets the epoch to `to`, or increments it, and returns the new epoch. All members rejoin, and
    /// strict children wait for one lease period.
    ///
    /// # Errors
    /// Returns [`EpochError`] if the epoch is invalid, changes concurrently or cannot be written.
    pub async fn bump(
        config: &RedisConfig,
        cluster: &ClusterName,
        to: Option<u64>,
    ) -> Result<u64, EpochError> {
        bump_epoch(&Self::store(config, cluster)?, to).await
    }

    fn store(config: &RedisConfig, cluster: &ClusterName) -> Result<Store, MembershipError> {
        Store::new(config, cluster, &Scope::new("any")?)
    }
}
