//! Parses the call settings in a backend URL.

use std::{net::SocketAddr, time::Duration};

use pogo_backend::{BackendError, BackendUrl, HostPort, key::KeyRing};

use super::{CallsConfig, FAILOVER, FAILOVER_NEEDS_EXPULSION, PORT};
use crate::parameter::{Parameter, skip_handshake_choice};

/// The raw URL parameters `calls`, `psk` (or `calls_key`), `advertise` (or `calls_advertise`),
/// `calls_trust`, `expel` and `failover`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallsUrl {
    calls: Option<String>,
    key: Result<Option<Parameter>, BackendError>,
    advertise: Result<Option<Parameter>, BackendError>,
    handshake: Result<(), BackendError>,
    trusts_store: Result<Option<bool>, BackendError>,
    expels: Result<Option<bool>, BackendError>,
    failover: Result<Option<Duration>, BackendError>,
}

impl CallsUrl {
    /// Removes the call parameters from `url` and returns them.
    pub fn take(url: &mut BackendUrl) -> Self {
        Self {
            calls: url.take("calls"),
            key: Parameter::take_path(url, ["psk", "calls_key"]),
            advertise: Parameter::take(url, ["advertise", "calls_advertise"]),
            handshake: skip_handshake_choice(url, "calls_legacy_handshake"),
            trusts_store: url.choice("calls_trust", &[("store", true)]),
            expels: url.choice("expel", &[("yes", true), ("no", false)]),
            failover: url.failover(*FAILOVER.start()),
        }
    }

    /// Validates the parameters and reads the key file. Returns `None` for `calls=no`. A URL without `calls` has `calls=auto`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if a parameter is invalid or the key cannot be read.
    pub fn read(self, scheme: &str) -> Result<Option<CallsConfig>, BackendError> {
        let setting = |reason: &dyn ToString| BackendError::setting(scheme, &reason.to_string());
        let key = self.key?;
        let advertise = self.advertise?;
        let trusts_store = self.trusts_store?.is_some();
        let expels = self.expels?;
        let failover = self.failover?;
        self.handshake?;

        let needs_port = (key.as_ref().or(advertise.as_ref()).map(|parameter| parameter.name))
            .or_else(|| (expels == Some(true)).then_some("expel"))
            .or_else(|| failover.map(|_| "failover"))
            .or_else(|| trusts_store.then_some("calls_trust"));
        let is_optional = self.calls.is_none() && needs_port.is_none();

        let calls = self.calls.as_deref().unwrap_or("auto");
        if calls.eq_ignore_ascii_case("no") {
            let conflict =
                |name| format!("`{name}` needs a port for calls: remove it, or remove `calls=no`");
            return needs_port.map_or(Ok(None), |name| Err(setting(&conflict(name))));
        }

        if failover.is_some() && expels == Some(false) {
            return Err(setting(&FAILOVER_NEEDS_EXPULSION));
        }
        if let Some(fault) = BackendUrl::port_fault(calls) {
            return Err(setting(&format!("`calls`: {fault}")));
        }
        let advertise = advertise.map(advertised).transpose().map_err(|reason| setting(&reason))?;

        let is_auto = calls.eq_ignore_ascii_case("auto");
        let bind = if is_auto { Some(CallsConfig::auto().bind) } else { bind(calls) };
        let bind = bind.ok_or_else(|| {
            setting(&format!(
                "`calls` is {calls:?}, and must be an address of this machine to listen on, as in \
                 `calls=10.0.0.5:{PORT}`, or `calls=0.0.0.0:{PORT}` for all of them; `calls=auto` selects one, \
                 and `calls=no` opens no port"
            ))
        })?;

        let keys = key.map(|Parameter { name, value }| {
            KeyRing::watch(value).map_err(|error| setting(&format!("`{name}`: {error}")))
        });
        let config = match keys.transpose()? {
            Some(keys) => CallsConfig { trusts_store, ..CallsConfig::with_keys(bind, keys) },
            None if trusts_store || is_auto => CallsConfig::with_store_keys(bind),
            None => CallsConfig::new(bind, None).map_err(|error| setting(&error))?,
        };

        let config = config.expel(expels.unwrap_or(true));
        Ok(Some(CallsConfig { is_auto, is_optional, failover, advertise, ..config }))
    }
}

fn advertised(Parameter { name, value }: Parameter) -> Result<HostPort<PORT>, String> {
    if let Some(fault) = BackendUrl::port_fault(&value) {
        return Err(format!("`{name}`: {fault}"));
    }

    value.parse().map_err(|_invalid| {
        format!("`{name}` is {value:?}, which is not `HOST`, `HOST:PORT` or `[IPV6]:PORT`")
    })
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
    use pogo_backend::key::Key;

    use super::*;

    fn read(query: &str) -> Result<Option<CallsConfig>, String> {
        let mut url = BackendUrl::parse(&format!("redis://a?{query}")).unwrap();
        let calls = CallsUrl::take(&mut url);
        url.finish().unwrap();
        calls.read("redis").map_err(|error| error.to_string())
    }

    #[test]
    fn default_is_auto_and_admits_only_keys_from_the_store() {
        let default = read("").unwrap().unwrap();
        assert_eq!(default, CallsConfig::default());
        assert!(default.is_auto && default.trusts_store && default.keys.is_none());

        assert_eq!(read("expel=no"), Ok(Some(default.expel(false))));
        assert_eq!(read("calls=no"), Ok(None));
        assert_eq!(read("calls=NO&expel=no"), Ok(None));
    }

    #[test]
    fn parameter_that_needs_a_port_makes_it_mandatory() {
        for query in ["failover=2s", "expel=yes", "advertise=shop-1", "calls_trust=store"] {
            let config = read(query).unwrap().unwrap();
            assert!(!config.is_optional, "{query}");
            assert_eq!(read(&format!("calls=auto&{query}")), Ok(Some(config)));
        }
    }

    #[test]
    fn call_parameters_are_parsed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = Key::generate().unwrap();
        std::fs::write(&file, key.to_text()).unwrap();
        let path = file.path().display();
        let given = read(&format!("calls=0.0.0.0&calls_key={path}&calls_advertise=shop-1:80"));
        assert_eq!(read(&format!("calls=0.0.0.0&psk={path}&advertise=shop-1:80")), given);
        let wanted = CallsConfig::new("0.0.0.0:7947".parse().unwrap(), Some(key)).unwrap();
        let noise_only = read(&format!("calls=0.0.0.0&calls_key={path}&calls_legacy_handshake=no"));
        assert_eq!(noise_only, Ok(Some(wanted.clone())));
        assert_eq!(given, Ok(Some(wanted.advertise("shop-1:80").unwrap())));
        let local = CallsConfig::new("127.0.0.1:0".parse().unwrap(), None).unwrap();
        assert_eq!(read("calls=localhost:0"), Ok(Some(local)));
    }

    #[test]
    fn auto_implies_trust_in_the_store_only_without_a_key_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, Key::generate().unwrap().to_text()).unwrap();
        let key = format!("calls_key={}", file.path().display());

        assert_eq!(read("calls=auto"), Ok(Some(CallsConfig::auto())));
        assert_eq!(read("calls=auto&expel=no"), Ok(Some(CallsConfig::auto().expel(false))));

        for (query, is_auto, trusts_store) in [
            (format!("calls=auto&{key}"), true, false),
            (format!("calls=AUTO&{key}&calls_trust=store"), true, true),
            (format!("calls=0.0.0.0&{key}"), false, false),
            ("calls=0.0.0.0&calls_trust=store".to_owned(), false, true),
            ("calls=127.0.0.1".to_owned(), false, false),
        ] {
            let config = read(&query).unwrap().unwrap();
            assert_eq!((config.is_auto, config.trusts_store), (is_auto, trusts_store), "{query}");
            assert_eq!(config.keys.is_some(), query.contains(&key), "{query}");
        }
    }

    #[test]
    fn failover_only_shortens_the_lease() {
        let seconds = Duration::from_secs;
        let config = read("calls=auto&failover=5s").unwrap().unwrap();

        assert_eq!(CallsConfig::auto().failover(seconds(5)).as_ref(), Ok(&config));
        assert_eq!(config.effective_failover(seconds(6)), Some(seconds(5)));
        assert_eq!(config.effective_failover(seconds(5)), None);
        assert!(config.failover(seconds(1)).is_err());
    }

    #[test]
    fn invalid_parameter_error_names_the_remedy() {
        for (query, said) in [
            ("calls=0.0.0.0", "set `calls_key` to a file"),
            ("calls=0.0.0.0", "or set `calls_trust=store`"),
            ("calls=no&calls_trust=store", "`calls_trust` needs a port"),
            ("calls=auto&calls_trust=yes", "expected one of: store"),
            ("calls=automatic", "`calls=auto` selects one"),
            ("calls=no&expel=yes", "`expel` needs a port"),
            ("calls=no&failover=2s", "remove `calls=no`"),
            ("calls=auto&failover=2s&expel=no", "set `expel=yes`, or remove `failover`"),
            ("calls=auto&failover=1s", "must be between 2s and 60s"),
            ("calls=no&psk=x", "`psk` needs a port"),
            ("calls=auto&psk=x&calls_key=y", "`psk` and `calls_key` are the same setting"),
            ("calls=auto&advertise=a b", "`advertise` is \"a b\""),
            ("calls=no&calls_key=x", "`calls_key` needs a port"),
            ("calls=no&calls_advertise=x", "`calls_advertise` needs a port"),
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
