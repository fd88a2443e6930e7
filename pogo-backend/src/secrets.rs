//! Login and TLS parameters of a backend URL. Secrets are read from files or environment variables,
//! never from the URL.

use std::{env, fs, io, path::Path};

use super::{BackendError, BackendUrl, Reloading};

/// Maximum size of a password or certificate file. It is large enough for a full CA bundle.
const FILE_BYTES: u64 = 4 * 1024 * 1024;

/// The login parameters of a URL: `user=NAME` and `password_file=FILE`. The password itself is not
/// stored here, so `Debug` cannot reveal it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    user: Option<String>,
    file: Option<String>,
}

impl Login {
    /// Creates the login of a user whose password is in `file`.
    pub const fn with_file(user: String, file: String) -> Self {
        Self { user: Some(user), file: Some(file) }
    }

    /// Extracts the login parameters from `url`.
    pub fn take(url: &mut BackendUrl) -> Self {
        Self { user: url.take("user"), file: url.take_path("password_file") }
    }

    /// Uses `user` as the default user name if a password is given, either in a file or in the
    /// environment variable `variable`.
    #[must_use]
    pub fn or_as(mut self, user: &str, variable: &str) -> Self {
        let has_password = self.file.is_some() || env::var(variable).is_ok_and(|it| !it.is_empty());
        if self.user.is_none() && has_password {
            self.user = Some(user.to_owned());
        }
        self
    }

    /// Returns the user name and password, or `None` if no user is set. Without a password file,
    /// reads the environment variable `variable`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if the login is incomplete or the file is unreadable.
    pub fn read(
        self,
        scheme: &str,
        variable: &str,
    ) -> Result<Option<(String, String)>, BackendError> {
        let Some(user) = self.user else {
            return match self.file {
                None => Ok(None),
                Some(_) => Err(BackendError::setting(scheme, "`password_file` needs `user`")),
            };
        };
        let password = match self.file {
            Some(file) => String::from_utf8(read(scheme, "password_file", &file)?).ok(),
            None => env::var(variable).ok().filter(|password| !password.is_empty()),
        };
        let password = password.ok_or_else(|| {
            let why = "a password is missing: set `password_file` or the environment variable";
            BackendError::setting(scheme, &format!("{why} {variable}"))
        })?;
        Ok(Some((user, without_line_ending(&password))))
    }

    /// Like [`read`](Self::read), but the result can reload the password file.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn reloading(
        self,
        scheme: &str,
        variable: &str,
    ) -> Result<Option<Reloading<(String, String)>>, BackendError> {
        let file = self.file.clone();
        Ok(self.read(scheme, variable)?.map(|login| {
            Reloading::fixed(login).with_file(file.as_deref(), |(_, password), content| {
                *password = without_line_ending(&String::from_utf8_lossy(&content));
            })
        }))
    }
}

/// The TLS parameters of a URL: `ca=FILE`, `cert=FILE`, `key=FILE` and `domain=NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    ca: Option<String>,
    cert: Option<String>,
    key: Option<String>,
    domain: Option<String>,
    names: TlsParameters,
}

/// The names that a backend's URL has for the TLS files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsParameters {
    /// The parameter for the trusted certificates.
    pub ca: &'static str,
    /// The parameter for the client's certificate.
    pub cert: &'static str,
    /// The parameter for the client's key.
    pub key: &'static str,
}

impl TlsParameters {
    /// The names that [`TlsFiles::take`] uses.
    pub const STANDARD: Self = Self { ca: "ca", cert: "cert", key: "key" };
}

/// TLS client settings. `Debug` redacts the private key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// The CA certificates used to verify servers, in PEM format.
    pub ca: Option<Vec<u8>>,
    /// The member's certificate and key, in PEM.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The expected name in server certificates, if it differs from the host name.
    pub domain: Option<String>,
}

impl Tls {
    /// Creates settings that verify the server, with no custom CA or client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the CA certificates used to verify servers, in PEM format.
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(pem.into());
        self
    }

    /// Sets the client certificate and private key for mutual TLS, in PEM format.
    #[must_use]
    pub fn identity_pem(mut self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.identity = Some((cert.into(), key.into()));
        self
    }

    /// Sets the expected name in server certificates. Defaults to the endpoint's host name.
    #[must_use]
    pub fn domain(mut self, name: impl Into<String>) -> Self {
        self.domain = Some(name.into());
        self
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("ca", &self.ca.is_some())
            .field("identity", &self.identity.is_some())
            .field("domain", &self.domain)
            .finish()
    }
}

impl TlsFiles {
    /// Extracts the TLS parameters from `url`.
    pub fn take(url: &mut BackendUrl) -> Self {
        Self {
            ca: url.take_path("ca"),
            cert: url.take_path("cert"),
            key: url.take_path("key"),
            domain: url.take("domain"),
            names: TlsParameters::STANDARD,
        }
    }

    /// Extracts the client's certificate and key under other names. `ca` is the file of the trusted certificates.
    pub fn take_as(url: &mut BackendUrl, names: TlsParameters, ca: Option<String>) -> Self {
        Self {
            ca,
            cert: url.take_path(names.cert),
            key: url.take_path(names.key),
            domain: None,
            names,
        }
    }

    /// Loads the certificate and key files. `ca` is required.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if a parameter is missing or a file is unreadable.
    pub fn read(self, scheme: &str) -> Result<Tls, BackendError> {
        if self.ca.is_none() {
            let missing = "`ca` is missing: set it to the path of the CA certificate";
            return Err(BackendError::setting(scheme, missing));
        }
        self.read_or_trust(scheme)
    }

    /// Loads the certificate and key files. Without `ca`, the system's trust store applies.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if a parameter is missing or a file is unreadable.
    pub fn read_or_trust(self, scheme: &str) -> Result<Tls, BackendError> {
        let names = self.names;
        let ca = self.ca.map(|ca| read(scheme, names.ca, &ca)).transpose()?;
        let identity = match (self.cert, self.key) {
            (Some(cert), Some(key)) => {
                Some((read(scheme, names.cert, &cert)?, read(scheme, names.key, &key)?))
            }
            (None, None) => None,
            _ => {
                let TlsParameters { cert, key, .. } = names;
                let why =
                    format!("`{cert}` and `{key}` must be used together: set both or neither");
                return Err(BackendError::setting(scheme, &why));
            }
        };
        Ok(Tls { ca, identity, domain: self.domain })
    }

    /// Makes `tls`, which was loaded from these files, reloadable.
    pub fn reloading(&self, tls: Tls) -> Reloading<Tls> {
        Reloading::fixed(tls)
            .with_file(self.ca.as_deref(), |tls, pem| tls.ca = Some(pem))
            .with_file(self.cert.as_deref(), |tls, pem| {
                tls.identity.get_or_insert_default().0 = pem;
            })
            .with_file(self.key.as_deref(), |tls, pem| tls.identity.get_or_insert_default().1 = pem)
    }

    /// Rejects TLS parameters on a plaintext URL.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if any is set. The message suggests the scheme
    /// `encrypted`.
    pub fn refuse(self, scheme: &str, encrypted: &str) -> Result<(), BackendError> {
        if self.ca.or(self.cert).or(self.key).or(self.domain).is_none() {
            return Ok(());
        }
        let why = format!("certificates need `{encrypted}://` instead of `{scheme}://`");
        Err(BackendError::setting(scheme, &why))
    }
}

fn without_line_ending(password: &str) -> String {
    password.trim_end_matches(['\r', '\n']).to_owned()
}

fn read(scheme: &str, parameter: &str, file: &str) -> Result<Vec<u8>, BackendError> {
    let otherwise = |error| format!("cannot read `{parameter}` ({file}): {error}");
    read_file(Path::new(file)).map_err(|error| BackendError::setting(scheme, &otherwise(error)))
}

pub(super) fn read_file(file: &Path) -> io::Result<Vec<u8>> {
    match BackendUrl::read_text(file, FILE_BYTES) {
        // A PEM file may have arbitrary bytes between certificates.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => fs::read(file),
        text => text.map(String::into_bytes),
    }
}
