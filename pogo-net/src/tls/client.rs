//! The TLS client configuration of the store backends.

use std::{fmt::Display, sync::Arc};

use pogo_backend::{Tls, TlsParameters};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};

use super::TrustedCertificates;

/// What a client checks about the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// Nothing. The certificate is not parsed, so X.509 version 1 works too.
    None,
    /// Only that the server has the certificate's key, on which channel binding depends.
    Key,
    /// Also the issuer, but not the name.
    Issuer,
    /// The issuer and the name. A server that presents a trusted certificate itself may have any name.
    FullOrPinned,
    /// The issuer and the name.
    Full,
}

/// Builds the configuration for one connection. Blocks if it reads the system's trust store.
///
/// # Errors
/// Returns a message that names the parameter of an unusable certificate or key.
pub fn client_config(
    tls: &Tls,
    names: TlsParameters,
    verification: Verification,
    default_provider: fn() -> CryptoProvider,
) -> Result<ClientConfig, String> {
    // Respect a crypto provider that the application has installed.
    let provider =
        CryptoProvider::get_default().map_or_else(|| Arc::new(default_provider()), Arc::clone);
    let is_pinned = verification == Verification::FullOrPinned;
    let standard = || standard_verifier(tls, names.ca, is_pinned, Arc::clone(&provider));
    let algorithms = provider.signature_verification_algorithms;
    let checks_key = verification != Verification::None;
    let verifier: Arc<dyn ServerCertVerifier> = match verification {
        Verification::None | Verification::Key => {
            Arc::new(AnyName { issuers: None, checks_key, algorithms })
        }
        Verification::Issuer => {
            Arc::new(AnyName { issuers: Some(standard()?), checks_key, algorithms })
        }
        Verification::FullOrPinned | Verification::Full => standard()?,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("cannot use the crypto provider: {error}"))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let Some((cert, key)) = &tls.identity else { return Ok(builder.with_no_client_auth()) };
    // The parser's error can quote a line of the key.
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_secret| unusable(names.key, &"expected a private key in PEM format"))?;
    builder
        .with_client_auth_cert(certificates(names.cert, cert)?, key)
        .map_err(|error| format!("cannot use `{}` with `{}`: {error}", names.cert, names.key))
}

fn standard_verifier(
    tls: &Tls,
    parameter: &str,
    is_pinned: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, String> {
    if let Some(ca) = &tls.ca {
        let trusted = TrustedCertificates::new(certificates(parameter, ca)?, provider)
            .map_err(|error| unusable(parameter, &error))?;
        return Ok(Arc::new(if is_pinned { trusted.pinned() } else { trusted }));
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    match WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build() {
        Ok(standard) => Ok(standard),
        Err(error) => {
            Err(format!("cannot use the system's trust store: {error}; set `{parameter}`"))
        }
    }
}

fn certificates(parameter: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let parsed = parsed.ok().filter(|certificates| !certificates.is_empty());
    parsed.ok_or_else(|| unusable(parameter, &"expected certificates in PEM format"))
}

fn unusable(parameter: &str, error: &dyn Display) -> String {
    format!("cannot use `{parameter}`: {error}")
}

/// A verifier that ignores the server's name.
#[derive(Debug)]
struct AnyName {
    issuers: Option<Arc<dyn ServerCertVerifier>>,
    checks_key: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(issuers) = &self.issuers else { return Ok(ServerCertVerified::assertion()) };
        match issuers.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        {
            // The name is checked last, so the issuer has already passed here.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.checks_key {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.checks_key {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
