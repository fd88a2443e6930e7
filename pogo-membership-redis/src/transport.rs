//! Opens TCP and TLS streams. The `redis` crate's connector takes no custom certificate verifier.

use std::{
    io,
    sync::{Arc, Once},
};

use futures_util::future::select_ok;
use pogo_backend::TlsParameters;
use pogo_net::tls::client::{Verification, client_config};
#[cfg(feature = "aws-lc-rs")]
use rustls::crypto::aws_lc_rs::default_provider;
#[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
use rustls::crypto::ring::default_provider;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    task::spawn_blocking,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::{LOG, address::Address, config::RedisConfig, error::Failure};

/// A byte stream to a server.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

/// Connects to `address`, with the current content of the TLS files.
pub(crate) async fn open(
    config: &RedisConfig,
    address: &Address,
) -> Result<Box<dyn Transport>, Failure> {
    let within = config.request_timeout();
    let failure = |error: io::Error| Failure::of(&error.into(), None);
    let stream = timeout(within, tcp(address)).await;
    let stream = stream.map_err(|_late| Failure::TimedOut(within))?.map_err(failure)?;
    let Some(tls) = &config.tls else { return Ok(Box::new(stream)) };

    let tls = tls.reload().await;
    let verification = if !config.verifies_server {
        warn_unverified();
        Verification::None
    } else if tls.domain.is_some() {
        Verification::Full
    } else {
        Verification::FullOrPinned
    };

    let name = tls.domain.as_ref().unwrap_or(&address.host);
    let name = ServerName::try_from(name.clone()).map_err(|_invalid| {
        Failure::Misconfigured(format!("{name:?} is not a valid TLS server name: set `domain`"))
    })?;

    let build =
        move || client_config(&tls, TlsParameters::STANDARD, verification, default_provider);
    let client = spawn_blocking(build).await.map_err(|error| failure(error.into()))?;
    // The error is retryable, because files can be inconsistent during a rotation.
    let connector = TlsConnector::from(Arc::new(client.map_err(Failure::Broken)?));

    match timeout(within, Box::pin(connector.connect(name, stream))).await {
        Ok(stream) => Ok(Box::new(stream.map_err(failure)?)),
        // A plaintext server treats the handshake as an incomplete command and waits.
        Err(_late) => {
            Err(Failure::Broken(format!("no response to the handshake within {within:?}")))
        }
    }
}

fn warn_unverified() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            target: LOG,
            "TLS certificate verification is disabled, so the server can be impersonated: set `ca` instead"
        );
    });
}

/// Connects to all IP addresses of the host at once, and returns the first connection.
async fn tcp(address: &Address) -> io::Result<TcpStream> {
    let resolved = lookup_host((address.host.as_str(), address.port)).await?;
    let attempts: Vec<_> = resolved.map(|ip| Box::pin(TcpStream::connect(ip))).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the host has no IP address"));
    }
    let (stream, _) = select_ok(attempts).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
