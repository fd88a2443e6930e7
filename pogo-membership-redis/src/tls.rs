//! The TLS client configuration.

use std::{fmt::Display, sync::Arc};

use pogo_core::backend::Tls;
use pogo_net::tls::TrustedCertificates;
#[cfg(feature = "aws-lc-rs")]
use rustls::crypto::aws_lc_rs::default_provider;
#[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
use rustls::crypto::ring::default_provider;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};

use crate::error::Failure;

/// Builds the configuration for one connection. Blocks if it reads the system's trust store.
pub(crate) fn client_config(tls: &Tls, verifies_server: bool) -> Result<ClientConfig, Failure> {
    // Respect a crypto provider that the application has installed.
    let provider =
        CryptoProvider::get_default().map_or_else(|| Arc::new(default_provider()), Arc::clone);
    let verifier = if verifies_server {
        verifier(tls, Arc::clone(&provider))?
    } else {
        Arc::new(AcceptAny(provider.signature_verification_algorithms.supported_schemes()))
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable("the crypto provider", &error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let Some((cert, key)) = &tls.identity else { return Ok(builder.with_no_client_auth()) };
    // The parser's error can quote a line of the key.
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_secret| unusable("`key`", &"expected a private key in PEM format"))?;
    builder
        .with_client_auth_cert(certificates("`cert`", cert)?, key)
        .map_err(|error| unusable("`cert` with `key`", &error))
}

fn verifier(
    tls: &Tls,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, Failure> {
    if let Some(ca) = &tls.ca {
        let trusted = TrustedCertificates::new(certificates("`ca`", ca)?, provider)
            .map_err(|error| unusable("`ca`", &error))?;
        return Ok(Arc::new(if tls.domain.is_some() { trusted } else { trusted.pinned() }));
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    match WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build() {
        Ok(standard) => Ok(standard),
        Err(error) => Err(unusable("the system's trust store", &format!("{error}; set `ca`"))),
    }
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let parsed = parsed.ok().filter(|certificates| !certificates.is_empty());
    parsed.ok_or_else(|| unusable(what, &"expected certificates in PEM format"))
}

/// Creates a retryable error, because files can be inconsistent during a rotation.
fn unusable(what: &str, error: &dyn Display) -> Failure {
    Failure::Broken(format!("cannot use {what}: {error}"))
}

/// The verifier for `verify=no`. It does not parse the certificate, so X.509 version 1 works too.
#[derive(Debug)]
struct AcceptAny(Vec<SignatureScheme>);

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
