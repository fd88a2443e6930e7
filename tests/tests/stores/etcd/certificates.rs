//! Generates certificates and signing keys for tests.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_RSA_SHA256,
};

use super::{ServerTls, Settings};

/// A certificate authority (CA).
#[derive(Debug)]
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate in PEM format.
    pub(crate) pem: String,
}

/// A certificate and its key, in PEM.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) cert: String,
    pub(crate) key: String,
}

impl Identity {
    /// Creates a certificate as `openssl req -x509` does: marked as a CA, and without host names.
    pub(crate) fn self_signed(name: &str) -> Self {
        let authority = Authority::new(name);
        Self { key: authority.issuer.key().serialize_pem(), cert: authority.pem }
    }
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate().expect("failed to generate key");
        let pem = params.self_signed(&key).expect("failed to sign certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Issues a localhost certificate that is valid for both servers and clients.
    pub(crate) fn issue(&self, name: &str) -> Identity {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        let mut params = CertificateParams::new(hosts).expect("invalid host names");
        params.distinguished_name.push(DnType::CommonName, name);
        // etcd also connects to itself as a client.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("failed to generate key");
        let cert = params.signed_by(&key, &self.issuer).expect("failed to sign certificate").pem();
        Identity { cert, key: key.serialize_pem() }
    }

    /// Returns server TLS settings. If `mutual` is true, clients need a certificate from this CA.
    pub(crate) fn server(&self, mutual: bool) -> ServerTls {
        ServerTls {
            identity: self.issue("etcd"),
            client_authority: mutual.then(|| self.pem.clone()),
            operator: self.issue("operator"),
            authority: self.pem.clone(),
        }
    }
}

/// The key pair with which an etcd cluster signs and verifies JWT auth tokens.
#[derive(Debug, Clone, Default)]
pub(super) struct JwtKeys(Option<(String, String)>);

impl JwtKeys {
    /// Generates a key pair if `settings` enables JWT tokens.
    pub(super) fn new(settings: &Settings) -> Self {
        Self(settings.token_ttl.map(|_| {
            // RSA is the only key type that etcd can read in rcgen's output format.
            let key = KeyPair::generate_for(&PKCS_RSA_SHA256).expect("failed to generate key");
            (key.public_key_pem(), key.serialize_pem())
        }))
    }

    pub(super) fn files(&self) -> Vec<(String, Vec<u8>)> {
        let files = self
            .0
            .iter()
            .flat_map(|(public, private)| [("login.pub", public), ("login.key", private)]);
        files.map(|(name, pem)| (name.to_owned(), pem.clone().into_bytes())).collect()
    }

    /// Returns the value for etcd's `--auth-token` option.
    pub(super) fn setting(duration: Duration, path: impl Fn(&str) -> String) -> String {
        let public = path("login.pub");
        let private = path("login.key");
        let ttl = duration.as_secs();
        format!("jwt,pub-key={public},priv-key={private},sign-method=RS256,ttl={ttl}s")
    }
}
