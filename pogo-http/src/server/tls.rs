//! TLS configuration for the HTTP server and for requests to other members.

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use pogo_net::tls::TrustedCertificates;
use pogo_runtime::BackendUrl;
use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::watch,
};
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector, client};

/// Maximum size of a PEM file, in bytes.
const FILE_BYTES: u64 = 1024 * 1024;

/// The error for an unreadable or invalid certificate or key file.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct TlsError {
    file: String,
    reason: String,
}

/// This member's TLS identity, and the certificates used to verify other members.
///
/// Clones share their contents, so a clone can [`replace`](Self::replace) those of a running server.
#[derive(Debug, Clone)]
pub struct Certificates(watch::Sender<Configs>);

#[derive(Debug, Clone)]
struct Configs {
    chain: Vec<CertificateDer<'static>>,
    trusted: Vec<CertificateDer<'static>>,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Certificates {
    /// Loads a certificate chain, its private key and an optional CA from PEM files.
    ///
    /// Other members are verified against `authority`, or against `certificate` if it is `None`.
    ///
    /// # Errors
    /// Returns [`TlsError`] if a file is unreadable or invalid.
    pub fn read(
        certificate: &Path,
        key: &Path,
        authority: Option<&Path>,
    ) -> Result<Self, TlsError> {
        let chain = certificates(certificate)?;
        let secret = PrivateKeyDer::from_pem_slice(text(key)?.as_bytes())
            .map_err(|error| refused(key, &error))?;
        let server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .and_then(|it| it.with_no_client_auth().with_single_cert(chain.clone(), secret))
            .map_err(|error| refused(certificate, &error))?;
        let authority = authority.unwrap_or(certificate);
        let trusted = certificates(authority)?;
        let client = trusting(trusted.clone(), authority)?;
        Ok(Self(watch::Sender::new(Configs { chain, trusted, server: Arc::new(server), client })))
    }

    /// Uses the contents of `renewed` for new connections, and leaves open ones alone. Returns
    /// whether any certificate changed.
    pub fn replace(&self, renewed: &Self) -> bool {
        let new = renewed.0.borrow().clone();
        let old = self.0.send_replace(new.clone());
        old.chain != new.chain || old.trusted != new.trusted
    }

    /// Performs the server side of a handshake.
    pub(crate) fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Accept<S> {
        TlsAcceptor::from(Arc::clone(&self.0.borrow().server)).accept(stream)
    }

    pub(crate) async fn encrypt(
        &self,
        stream: TcpStream,
        address: SocketAddr,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let name = ServerName::IpAddress(address.ip().into());
        let client = Arc::clone(&self.0.borrow().client);
        TlsConnector::from(client).connect(name, stream).await
    }
}

/// Builds a TLS client configuration that trusts the certificates in a PEM file.
///
/// # Errors
/// Returns [`TlsError`] if the file is unreadable or invalid.
pub fn client_settings(authority: &Path) -> Result<Arc<ClientConfig>, TlsError> {
    trusting(certificates(authority)?, authority)
}

fn trusting(
    trusted: Vec<CertificateDer<'static>>,
    authority: &Path,
) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = TrustedCertificates::new(trusted, provider())
        .map_err(|error| refused(authority, &error))?;
    let client = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| refused(authority, &error))?;
    let client = client.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Ok(Arc::new(client.with_no_client_auth()))
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = text(file)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let read = read.map_err(|error| refused(file, &error))?;
    if read.is_empty() {
        return Err(refused(file, &"no certificate found: expected a PEM file"));
    }
    Ok(read)
}

fn text(file: &Path) -> Result<String, TlsError> {
    BackendUrl::read_text(file, FILE_BYTES).map_err(|error| refused(file, &error))
}

fn refused(file: &Path, reason: &dyn std::fmt::Display) -> TlsError {
    TlsError { file: file.display().to_string(), reason: reason.to_string() }
}
