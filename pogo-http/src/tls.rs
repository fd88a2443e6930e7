//! TLS configuration for the HTTP server and for requests to other members.

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use pogo_core::runtime::BackendUrl;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client};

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
#[derive(Debug, Clone)]
pub struct Certificates {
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
            .and_then(|it| it.with_no_client_auth().with_single_cert(chain, secret))
            .map_err(|error| refused(certificate, &error))?;
        let client = client_settings(authority.unwrap_or(certificate))?;
        Ok(Self { server: Arc::new(server), client })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.server))
    }

    pub(super) async fn encrypt(
        &self,
        stream: TcpStream,
        address: SocketAddr,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let name = ServerName::IpAddress(address.ip().into());
        TlsConnector::from(Arc::clone(&self.client)).connect(name, stream).await
    }
}

/// Builds a TLS client configuration that trusts the certificates in a PEM file.
///
/// # Errors
/// Returns [`TlsError`] if the file is unreadable or invalid.
pub fn client_settings(authority: &Path) -> Result<Arc<ClientConfig>, TlsError> {
    let (known, mut roots) = (certificates(authority)?, RootCertStore::empty());
    for certificate in &known {
        roots.add(certificate.clone()).map_err(|error| refused(authority, &error))?;
    }
    let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|error| refused(authority, &error))?;
    let client = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| refused(authority, &error))?;
    let client =
        client.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { standard, known }));
    Ok(Arc::new(client.with_no_client_auth()))
}

/// A verifier that accepts the trusted certificates themselves, as well as those they signed.
///
/// `openssl req -x509` marks self-signed certificates as CAs, which the standard verifier rejects
/// as server certificates.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    known: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.standard.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        ) {
            // The validity period is checked before the CA flag, so it has already passed here.
            Err(Error::InvalidCertificate(CertificateError::Other(_)))
                if self.known.contains(end_entity) =>
            {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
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
