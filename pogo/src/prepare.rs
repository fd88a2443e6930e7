//! The one call with which a service prepares its backend at every start.

use std::fmt;

use pogo_core::membership::MembershipError;
use pogo_runtime::{BackendError, BackendUrl};

/// The reason why [`prepare`] has failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PrepareError {
    /// The URL is invalid. Nothing was changed.
    #[error(transparent)]
    Url(#[from] BackendError),
    /// The store is unreachable, or has refused the change. A retry is safe.
    #[error("cannot prepare the backend: {0}")]
    Store(#[from] MembershipError),
}

/// Shows the message, because this format is printed if `main` returns the error.
impl fmt::Debug for PrepareError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Prepares the backend of `url` for this release. Every member can call this before every start, on any backend.
///
/// On PostgreSQL, it creates or upgrades Pogo's schema, as `pogo::postgres::migrate` does. It cannot tell a lost schema from a
/// first start. After a loss of data, restore the database before you start the service. If the server is unavailable, the
/// call retries for 15 s, as a member's start does by default.
///
/// The other backends have no schema, so the call does nothing there. In particular, it does not initialize an empty etcd or
/// Redis, because that store may have been wiped. Run `pogo init` once for a new cluster.
///
/// # Errors
/// Returns [`PrepareError`] if the URL is malformed, or if the migration fails.
///
/// # Cancel safety
/// If the future is dropped, the migration either completes or changes nothing.
///
/// # Examples
/// ```
/// # #[tokio::main]
/// # async fn main() -> pogo::Exit {
/// let url = "memory://shop";
/// pogo::prepare(url).await?;
/// let member = pogo::Supervisor::builder("shop").backend(url).start().await?;
/// # member.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub async fn prepare(url: &str) -> Result<(), PrepareError> {
    match BackendUrl::parse(url)?.scheme() {
        "postgres" | "postgresql" => migrate(url).await,
        _ => Ok(()),
    }
}

#[cfg(any(feature = "postgres", feature = "postgres-ring"))]
async fn migrate(url: &str) -> Result<(), PrepareError> {
    use tokio::time::{Duration, Instant, sleep};

    const TIMEOUT: Duration = Duration::from_secs(15);
    const RETRY_DELAY: Duration = Duration::from_millis(250);

    let (config, cluster) = pogo_membership_postgres::PostgresConfig::from_url(url)?;
    let deadline = Instant::now() + TIMEOUT;
    let mut is_logged = false;

    loop {
        let error = match config.migrate(&cluster).await {
            Err(error) if error.is_retryable() && Instant::now() < deadline => error,
            result => return Ok(result?),
        };

        if !is_logged {
            tracing::info!(target: "pogo::supervisor::join", %error, timeout = ?TIMEOUT, "cannot prepare the backend yet; retrying");
            is_logged = true;
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(not(any(feature = "postgres", feature = "postgres-ring")))]
fn migrate(url: &str) -> std::future::Ready<Result<(), PrepareError>> {
    std::future::ready(crate::backends::postgres(url).map(drop).map_err(PrepareError::from))
}
