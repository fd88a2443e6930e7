//! What Pogo's membership backends share.
//!
//! The root of this crate opens backends by URL. A crate adds URL schemes by implementing [`Backends`], which is a type
//! parameter of the supervisor. Applications then switch backends by changing only the URL.
//!
//! [`store`] has the building blocks for backends that use an external store, and [`guardian`] has their protocol for fast failover.

mod clock;
pub mod fuzz;
pub mod guardian;
mod host;
pub mod key;
mod key_ring;
mod reloading;
mod secrets;
mod spelling;
mod state_directory;
pub mod store;
mod url;
mod user_input;
mod waiver;

use std::{io, sync::Arc};

use pogo_core::{
    id::{ClusterName, IdError, MemberName},
    membership::Membership,
};

pub use self::{
    clock::SystemClock,
    host::{HostPort, NoHostPort},
    reloading::Reloading,
    secrets::{Login, Tls, TlsFiles, TlsParameters},
    state_directory::user_state_directory,
    url::{BackendUrl, percent_decode},
    waiver::{Waiver, is_loss_accepted},
};

/// The `tracing` target of this crate's log messages, which it shares with `pogo-runtime`.
const LOG: &str = "pogo::supervisor";
/// The `tracing` target for the progress of a slow join, which the agent shows by default.
const JOIN_LOG: &str = "pogo::supervisor::join";

/// A set of backends that can be opened by URL.
pub trait Backends: 'static {
    /// Creates the backend described by `url`.
    ///
    /// # Errors
    /// Returns [`BackendError`] if the URL is invalid or its scheme is not supported.
    fn open(url: &str) -> Result<Backend, BackendError>;
}

/// A backend and the member settings from its URL.
#[derive(Debug, Clone)]
pub struct Backend {
    /// The backend.
    pub membership: Arc<dyn Membership>,
    /// The cluster name, if the URL has one.
    pub cluster: Option<ClusterName>,
    /// The member name, if the URL has one.
    pub name: Option<MemberName>,
    /// How to handle a member name that is already in use.
    pub naming: Naming,
}

/// The settings in a backend URL. `C` is the backend's own configuration.
#[derive(Debug)]
pub struct UrlSettings<C> {
    /// The backend's configuration.
    pub config: C,
    /// The cluster name.
    pub cluster: ClusterName,
    /// The member name, if the URL has one.
    pub name: Option<MemberName>,
    /// How to handle a member name that is already in use.
    pub naming: Naming,
}

impl<C> UrlSettings<C> {
    /// Creates the backend from its configuration with `new`.
    ///
    /// # Errors
    /// Returns the error of `new`.
    pub fn open<M: Membership + 'static>(
        self,
        new: impl FnOnce(C) -> Result<M, BackendError>,
    ) -> Result<Backend, BackendError> {
        let Self { config, cluster, name, naming } = self;
        Ok(Backend { membership: Arc::new(new(config)?), cluster: Some(cluster), name, naming })
    }
}

/// How a join handles a name that a live member already uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Naming {
    /// The join is refused.
    Exact,
    /// The name gets the lowest free suffix.
    Suffixed,
}

/// A backend URL is invalid or unsupported. Nothing was opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackendError {
    /// The scheme is unknown.
    #[error("unknown backend {scheme:?}; expected one of: {known}")]
    UnknownScheme {
        /// The URL scheme.
        scheme: String,
        /// The supported schemes.
        known: String,
    },
    /// The backend for this scheme was not enabled at build time.
    #[error("{scheme} is not part of this build: build with the feature `{feature}`")]
    NotBuiltIn {
        /// The URL scheme.
        scheme: String,
        /// The cargo feature of `pogo` that enables the backend.
        feature: &'static str,
    },
    /// A setting in the URL is invalid. The message contains no secrets.
    #[error("{scheme}: {reason}")]
    Setting {
        /// The URL scheme.
        scheme: String,
        /// The invalid setting and how to correct it.
        reason: String,
    },
    /// A parameter is unknown.
    #[error(
        "{scheme} has no parameter {parameter:?}; {}",
        spelling::advice(scheme, parameter, known)
    )]
    UnknownParameter {
        /// The URL scheme.
        scheme: String,
        /// The name of the unknown parameter.
        parameter: String,
        /// The supported parameters.
        known: String,
    },
    /// The URL cannot be parsed. The message omits the URL because it may contain secrets.
    #[error("not a backend URL: {reason}")]
    Malformed {
        /// A description of the syntax error.
        reason: String,
    },
    /// A cluster or member name in the URL is invalid.
    #[error(transparent)]
    Id(#[from] IdError),
}

impl BackendError {
    /// Creates a [`BackendError::Setting`]. `reason` must not contain secrets.
    pub fn setting(scheme: &str, reason: &(impl ToString + ?Sized)) -> Self {
        Self::Setting { scheme: scheme.to_owned(), reason: reason.to_string() }
    }
}

/// Returns random bytes from the operating system.
///
/// # Errors
/// Fails if the system's random number generator is unavailable.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}
