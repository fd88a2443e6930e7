//! `pogo init`: founds a cluster in an empty store.

use std::{
    io::{self, Write},
    time::{SystemTime, UNIX_EPOCH},
};

use clap::Args;
use pogo::error::PrepareError;
use pogo_backend::store::{EpochError as Refused, first_epoch};
use pogo_core::time::WallTime;
use serde_json::json;

use crate::epoch::{EpochArgs, EpochError, read_or_raise};

/// Initializes a store for a new cluster.
///
/// A member that stores state refuses to start on an empty store, because that may have been wiped. Run this command
/// once, before the first start, with the members' URL. It sets the epoch of the fencing tokens, and on PostgreSQL it also
/// creates Pogo's schema. It keeps an epoch that is already set. Gossip and libp2p need no initialization.
///
/// Do not run it at every start. After a loss of data, members would serve empty entities.
#[derive(Debug, Clone, Args)]
pub(crate) struct InitArgs {
    /// Backend URL that the members use
    #[arg(long, value_name = "URL", env = "POGO_BACKEND", hide_env_values = true)]
    pub backend: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// An error from `pogo init`. The command can be repeated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    /// The schema could not be created.
    #[error(transparent)]
    Prepare(#[from] PrepareError),
    /// The epoch could not be read or set.
    #[error(transparent)]
    Epoch(#[from] EpochError),
    /// Starting the runtime or writing to stdout failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl InitError {
    /// Returns whether this is a usage error, such as an invalid URL.
    pub(crate) const fn is_usage(&self) -> bool {
        match self {
            Self::Prepare(error) => matches!(error, PrepareError::Url(_)),
            Self::Epoch(error) => error.is_usage(),
            Self::Io(_) => false,
        }
    }
}

/// Initializes the store, and prints the result.
///
/// # Errors
/// Returns [`InitError`] if the URL is invalid or a request fails.
pub(crate) async fn run(args: InitArgs) -> Result<(), InitError> {
    let was_initialized = is_initialized(&args.backend).await?;
    let epoch = initialize(&args.backend).await?;

    let text = match epoch {
        _ if args.json => {
            json!({ "epoch": epoch, "created": epoch.is_some() && !was_initialized }).to_string()
        }
        Some(epoch) if was_initialized => {
            format!("the cluster was already initialized, and keeps its epoch {epoch}")
        }
        Some(epoch) => format!("initialized a new cluster with the epoch {epoch}"),
        None => "this backend needs no initialization".to_owned(),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}

/// Returns whether the store has an epoch for the cluster.
async fn is_initialized(url: &str) -> Result<bool, EpochError> {
    let read = EpochArgs { backend: url.to_owned(), bump: false, to: None, json: false };
    match read_or_raise(&read).await {
        Err(EpochError::Etcd(Refused::Store(error))) if error.is_retryable() => {
            Err(Refused::Store(error).into())
        }
        // PostgreSQL may lack the schema. The initialization reports any other permanent error.
        epoch => Ok(matches!(epoch, Ok(Some(_)))),
    }
}

/// Returns the epoch, or `None` if the backend has no store.
async fn initialize(url: &str) -> Result<Option<u64>, InitError> {
    let prepared = Box::pin(pogo::prepare(url)).await;

    match (prepared, ensure_epoch(url.to_owned()).await) {
        (Ok(()), Ok(epoch)) => Ok(Some(epoch)),
        (Ok(()), Err(EpochError::NoStore(_))) => Ok(None),
        (Ok(()), Err(error)) => Err(error.into()),
        (Err(error), Err(_)) => Err(error.into()),
        // The migration refuses a cluster that a member has joined without an epoch. It has one now.
        (Err(_), Ok(epoch)) => {
            Box::pin(pogo::prepare(url)).await?;
            Ok(Some(epoch))
        }
    }
}

/// Returns the stored epoch. If there is none, takes one from the clock, so that it exceeds that of a wiped store.
async fn ensure_epoch(backend: String) -> Result<u64, EpochError> {
    let read = EpochArgs { backend, bump: false, to: None, json: false };
    if let Some(epoch) = read_or_raise(&read).await? {
        return Ok(epoch);
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let epoch = first_epoch(WallTime::from_millis(now.as_secs().saturating_mul(1_000)));
    read_or_raise(&EpochArgs { bump: true, to: Some(epoch), ..read }).await?;
    Ok(epoch)
}
