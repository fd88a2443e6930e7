//! Parses the call settings in a backend URL.

use std::net::SocketAddr;

use pogo_core::backend::{BackendError, BackendUrl, HostPort, key::KeyRing};

use super::{CallsConfig, PORT};

/// The raw URL parameters `calls`, `calls_key`, `calls_advertise` and `calls_legacy_handshake`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallsUrl {
    calls: Option<String>,
    key: Option<String>,
    advertise: Option<String>,
    legacy_handshake: Result<Option<bool>, BackendError>,
}

impl CallsUrl {
    /// Removes the call parameters from `url` and returns them.
    pub fn take(url: &mut BackendUrl) -> Self {
        Self {
            calls: url.take("calls"),
            key: url.take("calls_key"),
            advertise: url.take("calls_advertise"),
            legacy_handshake: url.choice("calls_legacy_handshake", &[("yes", true), ("no", false)]),
        }
    }

    /// Validates the parameters and reads the key file. Returns `None` if calls are not configured.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if a parameter is invalid or the key cannot be read.
    pub fn read(self, scheme: &str) -> Result<Option<CallsConfig>, BackendError> {
        let setting = |reason: &dyn ToString| BackendError::setting(scheme, &reason.to_string());
        let legacy_handshake = self.legacy_handshake?;
        if legacy_handshake.is_some() && self.key.is_none() {
            return Err(setting(&"`calls_legacy_handshake` needs `calls_key`"));
        }
        let Some(calls) = self.calls else {
            let alone =
                self.key.map(|_| "calls_key").or_else(|| self.advertise.map(|_| "calls_advertise"));
            return match alone {
                None => Ok(None),
                Some(it) => Err(setting(&format!(
                    "`{it}` needs `calls`: the address to listen on, as in `calls=0.0.0.0:{PORT}`"
                ))),
            };
        };
        let ports = [("calls", Some(&calls)), ("calls_advertise", self.advertise.as_ref())];
        for (name, address) in ports {
            if let Some(fault) = address.and_then(|it| BackendUrl::port_fault(it)) {
                return Err(setting(&format!("`{name}`: {fault}")));
            }
        }
        let bind = bind(&calls).ok_or_else(|| {
            setting(&format!(
                "`calls` is {calls:?}, and must be an address of this machine to listen on, as in \
                 `calls=10.0.0.5:{PORT}`, or `calls=0.0.0.0:{PORT}` for all of them"
            ))
        })?;
        let key = self.key.map(KeyRing::watch).transpose();
        let key = key.map_err(|error| setting(&format!("`calls_key`: {error}")))?;
        let config = match key {
            Some(keys) => CallsConfig::with_keys(bind, keys),
            None => CallsConfig::new(bind, None).map_err(|error| setting(&error))?,
        };
        let config = config.legacy_handshake(legacy_handshake.unwrap_or(true));
        match self.advertise {
            Some(address) => config.advertise(&address).map(Some).map_err(|error| setting(&error)),
            None => Ok(Some(config)),
        }
    }
}

/// Parses a listen address: an IP or `localhost`, the only name that means the same on every
/// machine.
fn bind(text: &str) -> Option<SocketAddr> {
    let parsed: HostPort<PORT> = text.parse().ok()?;
    let is_local = parsed.host.eq_ignore_ascii_case("localhost");
    let host = if is_local { "127.0.0.1" } else { &parsed.host };
    Some(SocketAddr::new(host.parse().ok()?, parsed.port()))
}

#[cfg(test)]
mod tests {
    use pogo_core::backend::key::Key;

    use super::*;

    fn read(query: &str) -> Result<Option<CallsConfig>, String> {
        let mut url = BackendUrl::parse(&format!("redis://a?{query}")).unwrap();
        let calls = CallsUrl::take(&mut url);
        url.finish().unwrap();
        calls.read("redis").map_err(|error| error.to_string())
    }

    #[test]
    fn call_parameters_are_parsed() {
        assert_eq!(read(""), Ok(None));
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = Key::generate().unwrap();
        std::fs::write(&file, key.to_text()).unwrap();
        let path = file.path().display();
        let given = read(&format!("calls=0.0.0.0&calls_key={path}&calls_advertise=shop-1:80"));
        let wanted = CallsConfig::new("0.0.0.0:7947".parse().unwrap(), Some(key)).unwrap();
        let noise_only = read(&format!("calls=0.0.0.0&calls_key={path}&calls_legacy_handshake=no"));
        assert_eq!(noise_only, Ok(Some(wanted.clone().legacy_handshake(false))));
        assert_eq!(given, Ok(Some(wanted.advertise("shop-1:80").unwrap())));
        let local = CallsConfig::new("127.0.0.1:0".parse().unwrap(), None).unwrap();
        assert_eq!(read("calls=localhost:0"), Ok(Some(local)));
    }

    #[test]
    fn invalid_parameter_error_names_the_remedy() {
        for (query, said) in [
            ("calls=0.0.0.0", "set `calls_key` to a file"),
            ("calls_key=x", "`calls_key` needs `calls`"),
            ("calls_advertise=x", "`calls_advertise` needs `calls`"),
            ("calls=127.0.0.1&calls_legacy_handshake=no", "needs `calls_key`"),
            ("calls_legacy_handshake=maybe", "expected one of: yes, no"),
            ("calls=", "`calls=10.0.0.5:7947`"),
            ("calls=shop-1", "must be an address of this machine"),
            ("calls=10.0.0.5:99999", "the maximum is 65535"),
            ("calls=127.0.0.1&calls_advertise=a:99999", "the maximum is 65535"),
            ("calls=127.0.0.1&calls_advertise=a b", "`calls_advertise` is \"a b\""),
            ("calls=0.0.0.0&calls_key=nowhere", "cannot read the key file nowhere"),
        ] {
            let error = read(query).expect_err(query);
            assert!(error.contains(said), "{query}: {error}");
        }
    }
}
