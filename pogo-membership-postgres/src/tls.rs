//! TLS with the parameters of libpq.
//!
//! Unlike libpq, Pogo verifies a server at a public address unless `sslmode` says otherwise.

use std::{env, net::IpAddr, sync::Once};

use pogo_backend::{
    BackendError, BackendUrl, Reloading, Tls, TlsFiles, TlsParameters, store::log_store::StoreError,
};
use pogo_net::{
    private_address::is_private,
    tls::client::{Verification, client_config},
};
#[cfg(feature = "aws-lc-rs")]
use rustls::crypto::aws_lc_rs::default_provider;
#[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
use rustls::crypto::ring::default_provider;
use tokio::task::spawn_blocking;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{
    LOG, NAME,
    address::Address,
    error::{setting, unusable},
};

const NAMES: TlsParameters = TlsParameters { ca: "sslrootcert", cert: "sslcert", key: "sslkey" };
const MODES: &[(&str, Mode)] = &[
    ("disable", Mode::Disable),
    ("allow", Mode::Prefer),
    ("prefer", Mode::Prefer),
    ("require", Mode::Require),
    ("verify-ca", Mode::VerifyCa),
    ("verify-full", Mode::VerifyFull),
];
const BINDINGS: &[(&str, ChannelBinding)] = &[
    ("disable", ChannelBinding::Disable),
    ("prefer", ChannelBinding::Prefer),
    ("require", ChannelBinding::Require),
];
const NEGOTIATIONS: &[(&str, SslNegotiation)] =
    &[("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];

/// The value of `sslmode`, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The TLS parameters of a URL, whose files have not been read yet.
#[derive(Debug)]
pub(crate) struct TlsUrl {
    /// `None` if no connection uses TLS.
    files: Option<TlsFiles>,
    verification: Verification,
    has_mode: bool,
}

impl TlsUrl {
    /// Extracts the TLS parameters, and sets those that the client library implements.
    pub(crate) fn take(
        url: &mut BackendUrl,
        client: &mut tokio_postgres::Config,
        uses_tcp: bool,
    ) -> Result<Self, BackendError> {
        for name in [NAMES.ca, NAMES.cert, NAMES.key] {
            // sqlx accepts this, and the error about a missing file would quote the key.
            if url.clone().take(name).is_some_and(|value| value.contains("-----BEGIN")) {
                return Err(setting(&format!(
                    "`{name}` must be the path of a file, not its content"
                )));
            }
        }

        let root = url.take_path(NAMES.ca).filter(|path| !path.is_empty());
        let has_mode = url.clone().take("sslmode").is_some();
        let mode = take_mode(url, root.is_some())?;
        let (mode, ca) = if uses_tcp { trust(mode, root)? } else { (Mode::Disable, None) };

        let binding = url.choice("channel_binding", BINDINGS)?.unwrap_or(ChannelBinding::Prefer);
        if let Some(negotiation) = url.choice("sslnegotiation", NEGOTIATIONS)? {
            client.ssl_negotiation(negotiation);
        }
        client.channel_binding(binding).ssl_mode(match mode {
            Mode::Disable => SslMode::Disable,
            Mode::Prefer => SslMode::Prefer,
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => SslMode::Require,
        });

        let verification = if mode == Mode::VerifyFull {
            Verification::Full
        } else if ca.is_some() {
            Verification::Issuer
        } else if binding == ChannelBinding::Require {
            Verification::Key
        } else {
            Verification::None
        };
        let files = TlsFiles::take_as(url, NAMES, ca);
        Ok(Self { files: (mode != Mode::Disable).then_some(files), verification, has_mode })
    }

    pub(crate) fn read(self) -> Result<TlsSettings, BackendError> {
        let files = match self.files {
            Some(files) => files.reloading(files.clone().read_or_trust(NAME)?),
            None => Reloading::fixed(Tls::new()),
        };
        Ok(TlsSettings { files, verification: self.verification, has_mode: self.has_mode })
    }
}

/// Returns whether `value` is an `sslmode` that allows a connection without TLS.
pub(crate) fn allows_plain_text(value: &str) -> bool {
    MODES.iter().any(|(name, mode)| *mode < Mode::Require && name.eq_ignore_ascii_case(value))
}

/// Extracts `sslmode`. Without it, the mode is the weakest one in which the given certificates protect the connection.
fn take_mode(url: &mut BackendUrl, has_ca: bool) -> Result<Mode, BackendError> {
    let requires_tls = url.choice("ssl", &[("true", ())])?.is_some();
    let has_identity = url.clone().take(NAMES.cert).is_some();

    match url.choice("sslmode", MODES)? {
        Some(mode) if requires_tls && mode < Mode::Require => {
            Err(setting("`ssl=true` contradicts `sslmode`: remove one of them"))
        }
        Some(mode) => Ok(mode),
        None if has_ca => Ok(Mode::VerifyFull),
        None if requires_tls || has_identity => Ok(Mode::Require),
        None => Ok(Mode::Prefer),
    }
}

/// Returns the effective mode, and the file of the trusted certificates.
fn trust(mode: Mode, root: Option<String>) -> Result<(Mode, Option<String>), BackendError> {
    if root.as_deref() == Some("system") {
        // Anyone can get a certificate from a public authority, so the name must be checked too.
        if mode != Mode::VerifyFull {
            return Err(BackendError::setting(
                NAME,
                "`sslrootcert=system` needs `sslmode=verify-full`",
            ));
        }
        return Ok((Mode::VerifyFull, None));
    }

    let default_root = || {
        let file = env::home_dir()?.join(".postgresql/root.crt");
        (mode >= Mode::Require && file.is_file()).then(|| file.display().to_string())
    };
    let root = root.or_else(default_root).filter(|_| mode != Mode::Disable);

    if mode == Mode::VerifyCa && root.is_none() {
        return Err(BackendError::setting(NAME, "`sslmode=verify-ca` needs `sslrootcert=FILE`"));
    }
    Ok((mode, root))
}

/// The certificates, and what to check about the server's.
#[derive(Debug, Clone)]
pub(crate) struct TlsSettings {
    files: Reloading<Tls>,
    pub(crate) verification: Verification,
    /// Whether the URL or the environment sets `sslmode`.
    has_mode: bool,
}

/// The addresses that one login tries, and what it checks about the server.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) verification: Verification,
    /// Whether the server must be verified only because its addresses are public.
    pub(crate) is_verified_by_default: bool,
}

impl TlsSettings {
    /// Chooses how to reach a server that has the addresses `ips`.
    ///
    /// Unless the user has set a mode or a way to authenticate the server, only a private address goes without
    /// verification. A server that has both kinds of address is reached through its private ones. The outcome then does
    /// not depend on which address responds.
    pub(crate) fn route(&self, ips: Vec<IpAddr>) -> Route {
        let configured =
            |ips| Route { ips, verification: self.verification, is_verified_by_default: false };
        if self.has_mode || self.verification != Verification::None {
            return configured(ips);
        }

        let (private, public): (Vec<_>, Vec<_>) = ips.into_iter().partition(|ip| is_private(*ip));
        if private.is_empty() && !public.is_empty() {
            return Route {
                ips: public,
                verification: Verification::Full,
                is_verified_by_default: true,
            };
        }
        configured(private)
    }

    /// Returns a connector with the current content of the files.
    pub(crate) async fn connector(
        &self,
        verification: Verification,
    ) -> Result<MakeRustlsConnect, StoreError> {
        let tls = self.files.reload().await;
        let build = move || client_config(&tls, NAMES, verification, default_provider);
        let result = spawn_blocking(build).await.map_err(|error| unusable(error.to_string()))?;

        // The error is retryable, because files can be inconsistent during a rotation.
        let mut config = result.map_err(unusable)?;
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }

    /// Logs one warning per process if a server on another machine can be impersonated.
    pub(crate) fn warn_if_unverified(&self, mode: SslMode, address: &Address) {
        static WARNED: Once = Once::new();
        let host = address.host.as_str();
        let is_local =
            address.is_unix_socket() || ["localhost", "127.0.0.1", "::1"].contains(&host);

        if !is_local && (mode != SslMode::Require || self.verification == Verification::None) {
            WARNED.call_once(|| {
                tracing::warn!(
                    target: LOG,
                    "the server's certificate is not verified, so it can be impersonated: set `sslmode=verify-full`"
                );
            });
        }
    }
}
