//! `pogo epoch`: manages the epoch that keeps fencing tokens increasing after data loss (R18).

use std::io::{self, Write};

use clap::Args;
use pogo::{
    backend::{AllBackends, Backends},
    error::BackendError,
};
use pogo_backend::store::EpochError as Refused;
use serde_json::json;

/// Shows or raises the epoch of a cluster's fencing tokens.
///
/// The epoch is the upper 16 bits of a 64-bit fencing token. If the store loses its data and no
/// running member remembers the epoch, strict children stay pending, because tokens must never
/// decrease.
///
/// To recover, set a higher epoch than any used before, for example with
/// `pogo epoch --backend etcd://10.0.0.1/shop --bump --to 7`. All members then rejoin, and strict
/// children start after one lease period.
#[derive(Debug, Clone, Args)]
pub(crate) struct EpochArgs {
    /// etcd, Redis or PostgreSQL backend URL that the members use
    #[arg(long, value_name = "URL", env = "POGO_BACKEND", hide_env_values = true)]
    pub backend: String,
    /// Increment the epoch
    #[arg(long)]
    pub bump: bool,
    /// Raise the epoch to this value; required if the store has no epoch
    #[arg(long, value_name = "N", requires = "bump")]
    pub to: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// An error from `pogo epoch`. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EpochError {
    /// The backend URL is invalid.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The backend does not support epochs.
    #[error("{0} has no fencing epoch: use an etcd, Redis or PostgreSQL backend")]
    NoStore(&'static str),
    /// The request to the store failed.
    #[error(transparent)]
    Etcd(#[from] Refused),
    /// Starting the runtime or writing to stdout failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl EpochError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub(crate) const fn is_usage(&self) -> bool {
        match self {
            Self::Backend(_) | Self::NoStore(_) => true,
            Self::Etcd(error) => matches!(error, Refused::Unknown | Refused::NotHigher { .. }),
            Self::Io(_) => false,
        }
    }
}

/// Prints the epoch, after raising it if `--bump` is set.
///
/// # Errors
/// Returns [`EpochError`] if the backend has no epoch or the request fails.
pub(crate) async fn run(args: EpochArgs) -> Result<(), EpochError> {
    let epoch = read_or_raise(&args).await?;
    let text = match (args.json, epoch) {
        (true, epoch) => json!({ "epoch": epoch }).to_string(),
        (false, Some(epoch)) => epoch.to_string(),
        (false, None) => "unknown".to_owned(),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}

/// Returns the epoch, after raising it if `args` ask for that.
pub(crate) async fn read_or_raise(args: &EpochArgs) -> Result<Option<u64>, EpochError> {
    // Opening the backend may block on reading files named in the URL.
    let url = args.backend.clone();
    let opening = tokio::task::spawn_blocking(move || AllBackends::open(&url));
    let backend = opening.await.map_err(io::Error::other)??;
    #[cfg(any(feature = "etcd", feature = "postgres", feature = "redis"))]
    macro_rules! epoch_of {
        ($config:ty, $epoch:ty) => {{
            let (config, cluster) = <$config>::from_url(&args.backend)?;
            return Ok(if args.bump {
                Some(Box::pin(<$epoch>::bump(&config, &cluster, args.to)).await?)
            } else {
                Box::pin(<$epoch>::read(&config, &cluster)).await.map_err(Refused::from)?
            });
        }};
    }
    #[cfg(feature = "etcd")]
    if backend.membership.name() == "etcd" {
        epoch_of!(pogo::etcd::EtcdConfig, pogo::etcd::Epoch);
    }
    #[cfg(feature = "redis")]
    if backend.membership.name() == "redis" {
        epoch_of!(pogo::redis::RedisConfig, pogo::redis::Epoch);
    }
    #[cfg(feature = "postgres")]
    if backend.membership.name() == "postgres" {
        epoch_of!(pogo::postgres::PostgresConfig, pogo::postgres::Epoch);
    }
    Err(EpochError::NoStore(backend.membership.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backend_without_a_store_has_no_epoch_to_raise() {
        let args = |backend: &str| EpochArgs {
            backend: backend.to_owned(),
            bump: true,
            to: None,
            json: false,
        };
        let error = run(args("memory://pogo")).await.unwrap_err();
        assert!(
            error.is_usage() && error.to_string().contains("memory has no fencing epoch"),
            "{error}"
        );
        let error = run(args("carrier://pigeon")).await.unwrap_err();
        assert!(error.is_usage() && error.to_string().contains("unknown backend"), "{error}");
    }
}
