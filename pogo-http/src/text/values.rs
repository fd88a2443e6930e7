//! Parses the values of command-line options and environment variables.

use std::{env, ffi::OsStr, str::FromStr, time::Duration};

use pogo_runtime::BackendUrl;

use crate::split_link;

/// The longest accepted duration. The limit prevents overflow when a duration is added to a time.
const LONGEST: Duration = Duration::from_hours(365 * 24);

/// Returns whether the environment variable is set but blank. This counts as unset, because Compose
/// files often produce blank variables.
pub fn is_unset(name: &OsStr) -> bool {
    let value = env::var_os(name).and_then(|value| value.into_string().ok());
    value.is_some_and(|value| BackendUrl::plain(&value).is_empty())
}

/// Returns an environment variable without surrounding whitespace and quotes, unless it is unset or
/// blank.
pub fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name)?.to_string_lossy().into_owned();
    Some(BackendUrl::plain(&value).to_owned()).filter(|value| !value.is_empty())
}

/// Parses a value with [`FromStr`] after removing surrounding whitespace and quotes.
///
/// # Errors
/// Returns the parse error of `T`.
pub fn parsed<T: FromStr>(text: &str) -> Result<T, T::Err> {
    BackendUrl::plain(text).parse()
}

/// Parses a duration such as `500ms` or `2m`.
///
/// # Errors
/// Fails if the duration is malformed, has no unit or exceeds one year.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = BackendUrl::plain(text);
    let too_long = || format!("{text:?} is too long: the maximum is a year (365d)");
    match humantime::parse_duration(text) {
        Ok(duration) if duration > LONGEST => Err(too_long()),
        Ok(duration) => Ok(duration),
        // A bare number could mean seconds or milliseconds, so do not guess.
        Err(_) if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(format!("{text:?} has no unit: write {text}s for seconds, or {text}ms"))
        }
        Err(humantime::DurationError::NumberOverflow) => Err(too_long()),
        Err(_) => Err(format!(
            r#"{text:?} is not a valid duration: use a value like "500ms", "5s" or "2m""#
        )),
    }
}

/// Normalizes an agent's address or URL. The scheme, a path prefix and the token of a dashboard link are preserved.
/// A URL with a prefix belongs to an application's server, and may omit port 80 or 443.
///
/// # Errors
/// Fails if the scheme, host, port or path is invalid.
pub fn target(text: &str) -> Result<String, String> {
    let (url, token) = split_link(BackendUrl::plain(text));
    let url = target_url(url)?;
    Ok(token.map(|token| token.dashboard_link(&url)).unwrap_or(url))
}

fn target_url(text: &str) -> Result<String, String> {
    let plain = BackendUrl::plain(text);
    let (scheme, rest) = plain.split_once("://").unwrap_or(("", plain));
    let rest = rest.trim_end_matches('/');
    let (host, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
        "https" => ("https://", ":443"),
        "http" => ("http://", ":80"),
        "" if !prefix.is_empty() && !host.is_empty() => ("", ""),
        _ => return address(text),
    };
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:@".contains(c);
    if let Some(invalid) = prefix.chars().find(|c| !is_valid(*c)) {
        return Err(format!(
            "the path contains {invalid:?}: use a URL such as http://HOST:PORT/pogo"
        ));
    }
    let has_port = host.contains(':') && !host.ends_with(']');
    let port = if has_port || prefix.is_empty() { "" } else { default_port };
    Ok(format!("{scheme}{}{prefix}", address(&format!("{host}{port}"))?))
}

/// Parses an address or `http://` URL into `HOST:PORT`.
///
/// # Errors
/// Fails if the scheme, host or port is invalid.
pub fn address(text: &str) -> Result<String, String> {
    let plain = BackendUrl::plain(text);
    let (scheme, rest) = plain.split_once("://").unwrap_or(("http", plain));
    if !scheme.eq_ignore_ascii_case("http") {
        return Err(format!("unsupported scheme {scheme} in {text:?}: use HOST:PORT or http://"));
    }
    let address = rest.trim_end_matches('/');
    if let Some(fault) = BackendUrl::port_fault(address) {
        return Err(fault);
    }
    let is_host = |host: &str| match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && !host.contains([':', '/', '@', '[', ']', '?', '#', ' ', '*']),
    };
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => {
            Ok(address.to_owned())
        }
        _ => Err(format!("{text:?} is not a valid address: use HOST:PORT, such as 127.0.0.1:7900")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_with_a_unit_and_within_bounds() {
        for (text, milliseconds) in [
            ("500ms", 500),
            (" 5s ", 5000),
            ("'2m'", 120_000),
            ("1m 30s", 90_000),
            ("5 s", 5000),
            ("0", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(duration("365d"), Ok(LONGEST));
        for (text, expected) in [
            ("10", "write 10s for seconds, or 10ms"),
            ("18446744073709551616s", "the maximum is a year"),
            ("18446744073709551615s", "the maximum is a year"),
            ("366d", "the maximum is a year"),
            ("", "\"500ms\", \"5s\" or \"2m\""),
            ("-1s", "not a valid duration"),
            ("soon", "not a valid duration"),
            ("5 parsecs", "not a valid duration"),
        ] {
            let error = duration(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn address_may_be_a_url() {
        for (text, read) in [
            ("127.0.0.1:7900", "127.0.0.1:7900"),
            (" HTTP://Host.example:7900/ ", "Host.example:7900"),
            ("\"localhost:0\"", "localhost:0"),
            ("http://[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(read));
        }
        assert_eq!(target("HTTPS://host:1/").as_deref(), Ok("https://host:1"));
        assert_eq!(target("http://host:1").as_deref(), Ok("http://host:1"));
        assert_eq!(target("host:1").as_deref(), Ok("host:1"));
        assert_eq!(target("host:1/admin/pogo/").as_deref(), Ok("host:1/admin/pogo"));
        assert_eq!(target("https://host/pogo").as_deref(), Ok("https://host:443/pogo"));
        assert_eq!(target("http://[::1]/pogo").as_deref(), Ok("http://[::1]:80/pogo"));
        for invalid in ["host/a", "/a", "ftp://host:1/a", "host:1/a?b", "host:1/#/", "host:1/a b"] {
            assert!(target(invalid).is_err(), "{invalid}");
        }
        for (text, expected) in [
            ("127.0.0.1:99999", "port 99999"),
            ("nowhere", "such as 127.0.0.1:7900"),
            ("", "such as 127.0.0.1:7900"),
            (":7900", "such as 127.0.0.1:7900"),
            ("::1:7900", "such as 127.0.0.1:7900"),
            ("me@host:1", "such as 127.0.0.1:7900"),
            ("https://a:1", "unsupported scheme https"),
        ] {
            let error = address(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
