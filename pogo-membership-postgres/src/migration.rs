//! Runs the schema's migration from Rust.

use std::{fmt, sync::Arc};

use pogo_backend::{BackendError, store::log_store::StoreError};
use pogo_core::{id::ClusterName, membership::MembershipError};

use crate::{
    NAME,
    address::Address,
    config::PostgresConfig,
    connection::{Server, combined},
    lane::Lane,
    pool::Pool,
};

/// The SQLSTATE of the script's warning about a cluster without an epoch.
const NO_EPOCH: &str = "01P0E";

/// The reason why [`migrate`] has failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum MigrateError {
    /// The URL is invalid. Nothing was changed.
    #[error(transparent)]
    Url(#[from] BackendError),
    /// The database is unreachable or has refused the migration, or the cluster lacks an epoch. The migration is idempotent, so a
    /// retry is safe.
    #[error("cannot migrate Pogo's schema: {0}")]
    Database(#[from] MembershipError),
}

/// Shows the message, because this format is printed if `main` returns the error.
impl fmt::Debug for MigrateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Creates or upgrades Pogo's schema in the database of a [backend URL](crate::PostgresOnly).
///
/// This runs [`Schema::sql_for`](crate::Schema::sql_for) for the URL's `schema` and `cluster`, so members need no
/// `new=yes`. The migration is atomic and idempotent, and several members can run it at once. The role needs `CREATE` on
/// the database to create the schema, and must own the schema to upgrade it. If the schema is current, a member's
/// privileges are sufficient. The server's warnings are logged.
///
/// Name the cluster in the URL, because this function cannot see `Builder::cluster`.
///
/// The migration cannot tell a lost schema from a new one. It would create an empty schema, and take the fencing token
/// epoch from the clock. After a loss of data, restore the database before you start a service that makes this call.
///
/// # Errors
/// Returns [`MigrateError`] if the URL is invalid, or if no host completes the migration within 20 s. It is not retried.
///
/// It also fails if members have already used the cluster without an epoch, because no singleton can start there. The schema is
/// migrated in that case. Setting an epoch would end the sessions of running members, so that is left to `pogo epoch`.
///
/// # Cancel safety
/// If the future is dropped, the migration either completes or changes nothing.
///
/// # Examples
/// ```
/// # async fn example(url: &str) -> Result<(), pogo_membership_postgres::MigrateError> {
/// pogo_membership_postgres::migrate(url).await?;
/// // Pass the same URL to `Builder::backend`.
/// # Ok(())
/// # }
/// ```
pub async fn migrate(url: &str) -> Result<(), MigrateError> {
    let (config, cluster) = PostgresConfig::from_url(url)?;
    Ok(config.migrate(&cluster).await?)
}

impl PostgresConfig {
    /// Like [`migrate`], for settings that a URL cannot express, such as [`password_with`](Self::password_with).
    ///
    /// # Errors
    /// Returns [`MembershipError`] if no host completes the migration, or if `cluster` is in use without an epoch.
    ///
    /// # Cancel safety
    /// If the future is dropped, the migration either completes or changes nothing.
    pub async fn migrate(&self, cluster: &ClusterName) -> Result<(), MembershipError> {
        let mut errors = Vec::new();
        for address in &self.addresses {
            match self.migrate_at(address, cluster).await {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error.at(address)),
            }
        }
        Err(combined(errors))
    }

    async fn migrate_at(&self, address: &Address, cluster: &ClusterName) -> Result<(), StoreError> {
        let lane = Lane::new(Arc::new(Pool::new(Arc::new(self.clone()), address.clone())));
        Server::read(&lane, self).await?.check(self)?;

        let script = self.schema.migration(cluster);
        let warnings = lane.run_script(&script).await.map_err(|failure| {
            if !matches!(failure.error, MembershipError::Denied { .. }) {
                return failure;
            }
            let user = self.user();
            let remedy = self.schema.remedy(cluster);
            let reason = format!("user {user:?} may not create or upgrade Pogo's schema: {remedy}");
            StoreError::denied(NAME, reason)
        })?;

        if warnings.iter().any(|warning| warning.code().code() == NO_EPOCH) {
            let reason = format!(
                "the cluster {:?} is in use without a fencing token epoch, so no singleton can start: run \
                 `pogo epoch --backend URL --bump --to N`, with N above the epoch of every token issued so far, or \
                 with 1 if none was issued",
                cluster.as_str()
            );
            return Err(StoreError::misconfigured(NAME, reason));
        }
        Ok(())
    }
}
