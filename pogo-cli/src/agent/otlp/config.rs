//! Reads the exporter's settings from the standard `OTEL_*` environment variables.
//!
//! Errors never quote a value, because URLs and headers can contain credentials.

use std::time::Duration;

use hyper::{
    HeaderMap, Uri,
    header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, USER_AGENT},
};
use pogo_runtime::percent_decode;

/// The collector's base URL.
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
/// The complete URL for metrics. It takes precedence over [`ENDPOINT`].
const METRICS_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT";
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";
const METRICS_HEADERS: &str = "OTEL_EXPORTER_OTLP_METRICS_HEADERS";
/// Takes precedence over the standard variables for headers, which programs inherit.
const PRIVATE_HEADERS: &str = "POGO_OTLP_HEADERS";
const SERVICE_NAME: &str = "OTEL_SERVICE_NAME";
/// The export interval, in milliseconds.
const INTERVAL: &str = "OTEL_METRIC_EXPORT_INTERVAL";
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// The exporter's settings.
pub(super) struct Config {
    /// The collector's `HOST:PORT`.
    pub(super) address: String,
    /// The path and query of export requests.
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    pub(super) service: String,
    pub(super) interval: Duration,
}

impl Config {
    /// Reads the settings through `variable`. Returns `None` if no collector is set.
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let first_of =
            |names: &[&'static str]| names.iter().find_map(|&name| Some((name, variable(name)?)));
        let Some((name, url)) = first_of(&[METRICS_ENDPOINT, ENDPOINT]) else { return Ok(None) };
        let (address, path) = endpoint(&url, name == ENDPOINT)
            .map_err(|reason| format!("invalid {name}: {reason}"))?;
        let mut headers = HeaderMap::new();
        headers.extend(HeaderValue::from_str(&address).map(|host| (HOST, host)));
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static(concat!("pogo/", env!("CARGO_PKG_VERSION"))),
        );
        if let Some((name, list)) = first_of(&[PRIVATE_HEADERS, METRICS_HEADERS, HEADERS]) {
            for (entry, position) in list.split(',').filter(|it| !it.trim().is_empty()).zip(1..) {
                let (key, value) = header(entry).ok_or_else(|| {
                    format!("invalid {name}: entry {position} must be NAME=VALUE with a percent-encoded value")
                })?;
                headers.insert(key, value);
            }
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let millis = variable(INTERVAL).and_then(|it| it.parse().ok()).filter(|it| *it > 0);
        Ok(Some(Self {
            address,
            path,
            headers,
            service: variable(SERVICE_NAME).unwrap_or_else(|| "pogo".to_owned()),
            interval: millis.map_or(DEFAULT_INTERVAL, Duration::from_millis),
        }))
    }
}

/// Splits a URL into an address and a request path. A base URL gets the suffix `/v1/metrics`.
fn endpoint(url: &str, is_base: bool) -> Result<(String, String), &'static str> {
    const MALFORMED: &str = "use a URL such as http://127.0.0.1:4318";
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    if !scheme.eq_ignore_ascii_case("http") {
        return Err("only http:// is supported; for TLS, export through a local collector");
    }
    let url: Uri = format!("http://{rest}").parse().map_err(|_invalid| MALFORMED)?;
    let authority = url.authority().filter(|it| !it.host().is_empty()).ok_or(MALFORMED)?;
    if authority.as_str().contains('@') {
        return Err("move the credentials from the URL to POGO_OTLP_HEADERS");
    }
    let host = authority.host();
    let port = if authority.as_str() == host { 80 } else { url.port_u16().ok_or(MALFORMED)? };
    let query = url.query().map_or_default(|query| format!("?{query}"));
    let (path, suffix) =
        if is_base { (url.path().trim_end_matches('/'), "/v1/metrics") } else { (url.path(), "") };
    Ok((format!("{host}:{port}"), format!("{path}{suffix}{query}")))
}

fn header(entry: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = entry.split_once('=')?;
    let mut value = HeaderValue::try_from(percent_decode(value.trim()).ok()?.into_bytes()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Config>, String> {
        Config::read(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    #[test]
    fn endpoint_keeps_its_path() {
        assert!(read(&[]).unwrap().is_none());
        for (name, url, expected) in [
            (ENDPOINT, "localhost:4318", "localhost:4318/v1/metrics"),
            (ENDPOINT, "HTTP://localhost/", "localhost:80/v1/metrics"),
            (ENDPOINT, "http://[::1]:1/otlp/?a=b", "[::1]:1/otlp/v1/metrics?a=b"),
            (METRICS_ENDPOINT, "http://localhost:1/push/", "localhost:1/push/"),
            (METRICS_ENDPOINT, "http://localhost:1", "localhost:1/"),
        ] {
            let config = read(&[(name, url), (ENDPOINT, "localhost:2")]).unwrap().unwrap();
            assert_eq!(config.service, "pogo");
            assert_eq!(config.address + &config.path, expected);
        }
    }

    #[test]
    fn headers_are_trimmed_and_percent_decoded() {
        let list = "Authorization=Basic%20YQ==, x-tenant = a%2Cb c,";
        let config = read(&[(ENDPOINT, "localhost:1"), (HEADERS, list)]).unwrap().unwrap();
        assert_eq!(config.headers["authorization"], "Basic YQ==");
        assert_eq!(config.headers["x-tenant"], "a,b c");
    }

    #[test]
    fn private_headers_replace_those_that_programs_inherit() {
        let variables =
            [(ENDPOINT, "localhost:1"), (METRICS_HEADERS, "a=1"), (PRIVATE_HEADERS, "b=2")];
        let headers = read(&variables).unwrap().unwrap().headers;
        assert!(headers.contains_key("b") && !headers.contains_key("a"));
    }

    #[test]
    fn error_names_the_variable_but_not_its_value() {
        for (name, value) in [
            (ENDPOINT, "http://user:secret@localhost:1"),
            (ENDPOINT, "https://localhost/secret"),
            (ENDPOINT, "http://localhost:99999/secret"),
            (HEADERS, "Authorization: secret"),
            (METRICS_HEADERS, "a=secret%0Ab"),
        ] {
            let error = read(&[(name, value), (ENDPOINT, "localhost:1")]).err().unwrap();
            assert!(error.contains(name) && !error.contains("secret"), "{error}");
        }
    }
}
