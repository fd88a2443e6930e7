//! The parameters of libpq that tune a connection.

use std::time::Duration;

use pogo_backend::{BackendError, BackendUrl, percent_decode};
use tokio_postgres::Config;

use crate::error::setting;

const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Keeps a firewall from forgetting an idle connection.
const DEFAULT_KEEPALIVES_IDLE: Duration = Duration::from_secs(30);
/// Parameters that tune other clients.
const IGNORED: [&str; 7] = [
    "connection_limit",
    "load_balance_hosts",
    "pgbouncer",
    "pool_timeout",
    "sslcompression",
    "statement-cache-capacity",
    "supa",
];
/// Parameters that cannot be changed, with the values that match the member's behaviour.
const FIXED: [(&str, &[&str]); 6] = [
    ("client_encoding", &["UTF8", "UTF-8", "unicode", "auto"]),
    ("gssencmode", &["disable", "prefer"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", &["allow"]),
    ("sslsni", &["1"]),
    ("target_session_attrs", &["any", "read-write", "primary"]),
];
/// Parameters that must be empty, each with an alternative.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("passfile", "set `password_file` to a file with only the password"),
    ("require_auth", "use `channel_binding=require`"),
    ("requirepeer", "restrict access to the socket's directory"),
    ("service", "put the service's settings into the URL"),
    ("sslcrl", "do without revocation lists"),
    ("sslcrldir", "do without revocation lists"),
    ("sslpassword", "decrypt the key"),
];

/// Extracts the database and the connection options. `path` is the URL's path, without slashes around it.
pub(super) fn take_options(url: &mut BackendUrl, path: &str) -> Result<Config, BackendError> {
    check_other_parameters(url)?;
    let mut client = Config::new();

    let database = url.take("dbname").map_or_else(|| percent_decode(path), Ok)?;
    if !database.is_empty() {
        client.dbname(database);
    }
    if let Some(options) = url.take("options").filter(|options| !options.is_empty()) {
        client.options(options);
    }

    let fallback_name = url.take("fallback_application_name");
    client.application_name(
        url.take("application_name").or(fallback_name).as_deref().unwrap_or("pogo"),
    );

    client.keepalives(url.choice("keepalives", &[("0", false), ("1", true)])?.unwrap_or(true));
    client.keepalives_idle(seconds(url, "keepalives_idle")?.unwrap_or(DEFAULT_KEEPALIVES_IDLE));
    if let Some(interval) = seconds(url, "keepalives_interval")? {
        client.keepalives_interval(interval);
    }
    if let Some(count) = number(url, "keepalives_count", "")? {
        client.keepalives_retries(count);
    }
    if let Some(millis) = number(url, "tcp_user_timeout", "ms")? {
        client.tcp_user_timeout(Duration::from_millis(millis.into()));
    }

    Ok(client)
}

pub(super) fn take_connect_timeout(url: &mut BackendUrl) -> Result<Duration, BackendError> {
    Ok(seconds(url, "connect_timeout")?.unwrap_or(DEFAULT_CONNECT_TIMEOUT))
}

fn check_other_parameters(url: &mut BackendUrl) -> Result<(), BackendError> {
    for parameter in IGNORED {
        url.take(parameter);
    }

    for (parameter, values) in FIXED {
        let choices: Vec<_> = values.iter().map(|value| (*value, ())).collect();
        url.choice(parameter, &choices)?;
    }

    for (parameter, alternative) in UNSUPPORTED {
        // Taking an absent parameter would list it as a supported one.
        let is_present = url.clone().take(parameter).is_some();
        if is_present && url.take(parameter).is_some_and(|value| !value.is_empty()) {
            return Err(setting(&format!(
                "`{parameter}` is not supported: {alternative}, and remove it or override it with `{parameter}=`"
            )));
        }
    }
    Ok(())
}

fn seconds(
    url: &mut BackendUrl,
    parameter: &'static str,
) -> Result<Option<Duration>, BackendError> {
    Ok(number(url, parameter, "s")?.map(|count| Duration::from_secs(count.into())))
}

/// Extracts a whole number, whose unit is optional. Zero or less selects the default.
fn number(
    url: &mut BackendUrl,
    parameter: &'static str,
    unit: &str,
) -> Result<Option<u32>, BackendError> {
    let Some(text) = url.take(parameter).filter(|text| !text.is_empty()) else { return Ok(None) };

    match text.strip_suffix(unit).unwrap_or(&text).trim().parse::<i32>() {
        Ok(number) => Ok((number > 0).then_some(number.unsigned_abs())),
        Err(_) => Err(setting(&format!("invalid `{parameter}` {text:?}: expected a whole number"))),
    }
}
