//! Rewrites a URL so that it has libpq's parameter names, and the defaults from libpq's environment variables.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pogo_backend::{BackendError, BackendUrl};

use super::Parts;
use crate::{
    address::{DEFAULT_PORT, written_port},
    error::setting,
    tls::allows_plain_text,
};

/// Returns the value of an environment variable, unless it is empty.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The parameter names of sqlx and of the other backends.
const ALIASES: [(&str, &str); 7] = [
    ("ca", "sslrootcert"),
    ("keepalives_retries", "keepalives_count"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
    ("ssl-mode", "sslmode"),
    ("ssl-root-cert", "sslrootcert"),
];
/// Each variable with its parameter. Unsupported ones are listed if ignoring them could select another server or weaken
/// its authentication.
const VARIABLES: [(&str, &str); 22] = [
    ("PGAPPNAME", "application_name"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGDATABASE", "dbname"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGOPTIONS", "options"),
    ("PGPORT", "port"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGSERVICE", "service"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
];

/// A parameter that the environment supplies.
struct Inherited {
    variable: &'static str,
    parameter: &'static str,
    value: String,
}

/// A URL with the parameters that it inherits.
pub(super) struct Completed {
    pub(super) url: BackendUrl,
    inherited: Vec<Inherited>,
    names_host: bool,
}

impl Completed {
    pub(super) fn new(text: &str, environment: Environment<'_>) -> Result<Self, BackendError> {
        let text = with_standard_names(BackendUrl::plain(text));
        let written = BackendUrl::parse(&text)?;

        let requires_tls = environment("PGREQUIRESSL").is_some_and(|value| value.starts_with('1'));
        let mut inherited = Vec::new();
        let is_unspecified =
            |(_, parameter): &(&str, &'static str)| !specifies(&written, parameter);
        for (variable, parameter) in VARIABLES.into_iter().filter(is_unspecified) {
            if let Some(value) = environment(variable) {
                inherited.push(Inherited { variable, parameter, value });
            } else if parameter == "sslmode" && requires_tls {
                inherited.push(Inherited {
                    variable: "PGREQUIRESSL",
                    parameter,
                    value: "require".to_owned(),
                });
            }
        }

        // A variable must not turn off a certificate that the URL names.
        let has_certificate = ["sslrootcert", "sslcert"]
            .into_iter()
            .any(|parameter| written.clone().take(parameter).is_some_and(|file| !file.is_empty()));
        inherited.retain(|Inherited { parameter, value, .. }| {
            !(has_certificate && *parameter == "sslmode" && allows_plain_text(value))
        });

        let encode_pair = |Inherited { parameter, value, .. }: &Inherited| {
            format!("{parameter}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
        };
        let pairs: Vec<_> = inherited.iter().map(encode_pair).collect();
        let url = BackendUrl::parse(&format!("{text}&{}", pairs.join("&")))?;
        Ok(Self { url, inherited, names_host: specifies(&written, "host") })
    }

    /// Fails if the URL names a server, and the environment would lead it to another server or database.
    ///
    /// Members with the same URL could otherwise end up in different databases, which would split the cluster.
    pub(super) fn check_destination(&self, user: &str) -> Result<(), BackendError> {
        for Inherited { variable, parameter, value } in &self.inherited {
            let default = match *parameter {
                "dbname" => user.to_owned(),
                "port" => DEFAULT_PORT.to_string(),
                "hostaddr" => String::new(),
                _ => continue,
            };

            if self.names_host && *value != default {
                return Err(setting(&format!(
                    "{variable} would lead this URL to another database: add `{parameter}={value}` to the URL to \
                     confirm that, or `{parameter}={default}` to keep the default"
                )));
            }
        }
        Ok(())
    }

    /// Names the variables behind the parameters that an error mentions.
    pub(super) fn explain(&self, mut error: BackendError) -> BackendError {
        if let BackendError::Setting { reason, .. } = &mut error {
            for Inherited { variable, parameter, .. } in &self.inherited {
                if ['`', '='].iter().any(|end| reason.contains(&format!("`{parameter}{end}"))) {
                    *reason = format!("{reason} (`{parameter}` comes from {variable})");
                }
            }
        }
        error
    }
}

/// Replaces the aliases. The result always has a `?`.
fn with_standard_names(text: &str) -> String {
    let (location, query) = text.split_once('?').unwrap_or((text, ""));
    let renamed = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let (_, standard) = ALIASES.iter().find(|(alias, _)| *alias == name.trim())?;
        Some(format!("{standard}={value}"))
    };

    let pairs: Vec<_> =
        query.split('&').map(|pair| renamed(pair).unwrap_or_else(|| pair.to_owned())).collect();
    format!("{location}?{}", pairs.join("&"))
}

/// Returns whether the URL gives a parameter's value, in any form.
fn specifies(url: &BackendUrl, parameter: &'static str) -> bool {
    let Parts { hosts, database, .. } = Parts::of(url.rest());
    let value = |name| url.clone().take(name);

    let has_other_form = match parameter {
        "dbname" => !database.is_empty(),
        "host" => !hosts.is_empty(),
        // In libpq, a list of hosts implies a list of ports.
        "port" => {
            let all_have_ports =
                |list: String| list.split(',').all(|host| written_port(host).is_some());
            hosts.contains(',')
                || written_port(hosts).is_some()
                || value("host").is_some_and(all_have_ports)
        }
        "sslmode" => value("ssl").is_some(),
        _ => false,
    };
    has_other_form || value(parameter).is_some()
}
