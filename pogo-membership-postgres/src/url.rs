//! Parsing of `postgres://` URLs.

use std::{env, ops::RangeInclusive, time::Duration};

use pogo_core::{
    backend::{
        Backend, BackendError, BackendUrl, Backends, Login, Reloading, UrlSettings, percent_decode,
    },
    id::ClusterName,
};
use pogo_net::calls::CallsUrl;

use crate::{
    NAME,
    config::{Address, PostgresConfig},
    membership::PostgresMembership,
    tls::TlsUrl,
};

/// The environment variable that can hold the password.
const PASSWORD: &str = "POGO_POSTGRES_PASSWORD";
/// Longer than on other stores, because migrations and failovers of a shared database take time.
const DEFAULT_TTL: Duration = Duration::from_secs(15);
const TTLS: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(600);
/// Keeps a firewall from forgetting an idle connection.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);
const BOOLEANS: &[(&str, bool)] = &[("yes", true), ("true", true), ("no", false), ("false", false)];
/// Parameters in providers' URLs that tune other clients.
const IGNORED: [&str; 5] =
    ["connect_timeout", "connection_limit", "pgbouncer", "pool_timeout", "supa"];

/// Opens `postgres://USER:PASSWORD@HOST1:5432,HOST2/DATABASE?PARAMETER=VALUE&...`, and its synonym `postgresql://`.
///
/// The member uses the first host that accepts writes. The database defaults to the user's name. All parameters are
/// optional. The password and TLS files are read again for each connection.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `cluster=NAME` | Cluster name. Defaults to `pogo` |
/// | `schema=NAME` | The [`Schema`](crate::Schema). Defaults to `pogo` |
/// | `new=yes` | Creates a missing schema, and initializes the fencing token epoch (first start only) |
/// | `lossless=yes` | Declares that no failover loses a commit, which makes claims linearizable |
/// | `accept_best_effort_claims=yes` | Allows strict children without `lossless=yes` |
/// | `ttl=15s` | Lease TTL, in whole seconds from 2s to 600s |
/// | `password_file=FILE` | A file with only the password. Defaults to the password before `@`, then `POGO_POSTGRES_PASSWORD`, then `PGPASSWORD` |
/// | `sslmode`, `sslrootcert` | As in libpq. `allow` acts as `prefer`. Without any root certificate file, `verify-full` uses the system's trust store |
/// | `sslcert`, `sslkey`, `sslnegotiation`, `channel_binding` | As in libpq |
/// | `host`, `port`, `user`, `dbname`, `options`, `application_name` | As in libpq. A host can be the directory of a Unix socket |
/// | `target_session_attrs` | Must allow the primary |
/// | `connect_timeout`, `connection_limit`, `pgbouncer`, `pool_timeout`, `supa` | Ignored |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if it is taken |
/// | `calls=HOST:PORT` | Listen address for calls from other members |
/// | `calls_key=FILE` | Pre-shared key for calls, the same on all members |
/// | `calls_advertise=HOST:PORT` | Advertised address for calls, if not the listen address |
#[derive(Debug)]
pub struct PostgresOnly;

impl Backends for PostgresOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        parse(url)?.open(|config| Ok(PostgresMembership::new(config)))
    }
}

impl PostgresConfig {
    /// Parses a [URL](PostgresOnly) into settings and a cluster name.
    ///
    /// # Errors
    /// Returns [`BackendError`] if the URL is invalid, or one of its files is unreadable.
    pub fn from_url(url: &str) -> Result<(Self, ClusterName), BackendError> {
        let parsed = parse(url)?;
        Ok((parsed.config, parsed.cluster))
    }
}

fn parse(text: &str) -> Result<UrlSettings<PostgresConfig>, BackendError> {
    let mut url = BackendUrl::parse(text)?;
    if !matches!(url.scheme(), "postgres" | "postgresql") {
        let known = "postgres, postgresql".to_owned();
        return Err(BackendError::UnknownScheme { scheme: url.scheme().to_owned(), known });
    }
    if url.clone().take("password").is_some() {
        return Err(setting(
            "`password` would appear in logs: set `password_file`, or write `USER:PASSWORD@HOST`",
        ));
    }
    let rest = url.rest().to_owned();
    let (userinfo, location) = rest.rsplit_once('@').unwrap_or(("", &rest));
    let (hosts, database) = location.split_once('/').unwrap_or((location, ""));
    let mut client = client_options(&mut url, database)?;
    let tls = TlsUrl::take(&mut url, &mut client)?;
    let host_parameter = url.take("host");
    let port = url.positive("port", u16::MAX.into())?.and_then(|it| u16::try_from(it.get()).ok());
    let user = url.take("user");
    let password_file = url.take("password_file");
    let cluster = ClusterName::new(url.take("cluster").as_deref().unwrap_or("pogo"))?;
    let schema = url.take("schema").map(|it| it.parse()).transpose()?.unwrap_or_default();
    let (name, naming) = url.member()?;
    let ttl = url.seconds("ttl")?.unwrap_or(DEFAULT_TTL);
    let is_new_store = url.choice("new", &[("yes", ())])?.is_some();
    let is_lossless = url.choice("lossless", BOOLEANS)? == Some(true);
    let accepts_claims = url.choice("accept_best_effort_claims", BOOLEANS)? == Some(true);
    let calls = CallsUrl::take(&mut url);
    // Report misspelled parameters first, because they can cause misleading file errors.
    url.finish()?;

    if !TTLS.contains(&ttl) {
        return Err(setting(&format!("invalid `ttl` {ttl:?}: must be from 2s to 600s")));
    }
    let hosts = host_parameter.map_or_else(|| percent_decode(hosts), Ok)?;
    let config = PostgresConfig {
        addresses: addresses(&hosts, port)?,
        client,
        login: login(userinfo, user, password_file)?,
        tls: tls.read()?,
        schema,
        ttl,
        is_new_store,
        is_lossless,
        accepts_best_effort_claims: accepts_claims,
        calls: calls.read(NAME)?,
    };
    Ok(UrlSettings { config, cluster, name, naming })
}

fn client_options(
    url: &mut BackendUrl,
    path: &str,
) -> Result<tokio_postgres::Config, BackendError> {
    let mut client = tokio_postgres::Config::new();
    client.keepalives_idle(KEEPALIVE_AFTER);
    client.application_name(url.take("application_name").as_deref().unwrap_or("pogo"));
    let database =
        url.take("dbname").map_or_else(|| percent_decode(path.trim_end_matches('/')), Ok)?;
    if !database.is_empty() {
        client.dbname(database);
    }
    if let Some(options) = url.take("options") {
        client.options(options);
    }
    url.choice("target_session_attrs", &[("any", ()), ("read-write", ()), ("primary", ())])?;
    for parameter in IGNORED {
        url.take(parameter);
    }
    Ok(client)
}

fn addresses(hosts: &str, port: Option<u16>) -> Result<Vec<Address>, BackendError> {
    let hosts = BackendUrl::hosts(hosts).map_err(|fault| setting(&fault))?;
    if hosts.is_empty() {
        return Err(setting(
            "no server is given: specify one, as in `postgres://USER@10.0.0.1/DATABASE`",
        ));
    }
    let parse = |host: &str| {
        if host.starts_with('/') {
            return Ok(Address { host: host.to_owned(), port });
        }
        let address: Address = host.parse().map_err(|error| {
            setting(&format!("server {:?} {error}", BackendUrl::redact_address(host)))
        })?;
        Ok(Address { port: address.port.or(port), ..address })
    };
    hosts.into_iter().map(parse).collect()
}

/// Combines the text before `@`, the login parameters and the environment.
fn login(
    userinfo: &str,
    user: Option<String>,
    password_file: Option<String>,
) -> Result<Reloading<(String, String)>, BackendError> {
    let (name, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let variable = |name| env::var(name).ok();
    let first =
        |values: [Option<String>; 3]| values.into_iter().flatten().find(|it| !it.is_empty());
    let Some(user) = first([user, Some(percent_decode(name)?), variable("PGUSER")]) else {
        return Err(setting("no user is given: write `postgres://USER@HOST/DATABASE`"));
    };
    if let Some(file) = password_file
        && let Some(login) = Login::with_file(user.clone(), file).reloading(NAME, PASSWORD)?
    {
        return Ok(login);
    }
    let password =
        first([Some(percent_decode(password)?), variable(PASSWORD), variable("PGPASSWORD")]);
    Ok(Reloading::fixed((user, password.unwrap_or_default())))
}

fn setting(reason: &str) -> BackendError {
    BackendError::setting(NAME, reason)
}

#[cfg(test)]
mod tests {
    use pogo_core::membership::Guarantee;
    use pogo_net::tls::client::Verification;

    use super::*;

    fn parsed(url: &str) -> PostgresConfig {
        parse(url).unwrap_or_else(|error| panic!("{url}: {error}")).config
    }

    fn error(url: &str) -> String {
        parse(url).expect_err(url).to_string()
    }

    #[test]
    fn urls_of_providers_work_unchanged() {
        for (url, address) in [
            ("postgres://ann:p%40ss@db.example/shop", "db.example:5432"),
            ("postgresql://ann:p@ss@a:6543/shop?pgbouncer=true&connect_timeout=15", "a:6543"),
            (
                "postgres://ann:p@ss@a/shop?sslmode=require&channel_binding=require&options=endpoint%3Da",
                "a:5432",
            ),
            ("postgres://ann:p@ss@[::1]:1,b/shop?target_session_attrs=read-write", "[::1]:1"),
            ("postgres://ann:p@ss@/shop?host=/cloudsql/a", "/cloudsql/a:5432"),
            ("postgres://:p@ss@%2Frun?user=ann&dbname=shop&port=2", "/run:2"),
        ] {
            let config = parsed(url);
            assert_eq!(config.addresses[0].to_string(), address);
            assert_eq!(config.client.get_dbname(), Some("shop"), "{url}");
            assert_eq!(config.login.last(), ("ann".to_owned(), "p@ss".to_owned()), "{url}");
            assert_eq!(config.ttl, Duration::from_secs(15));
            assert!(!format!("{config:?}").contains("p@ss"));
        }
    }

    #[tokio::test]
    async fn password_file_is_read_again() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "first").unwrap();
        let config = parsed(&format!("postgres://u@a?password_file={}", file.path().display()));
        std::fs::write(&file, "second\n").unwrap();
        assert_eq!(config.login.reload().await.1, "second");
    }

    #[test]
    fn verification_follows_libpq() {
        for (query, expected) in [
            ("", Verification::None),
            ("channel_binding=require", Verification::Key),
            ("sslmode=require&sslrootcert=Cargo.toml", Verification::Issuer),
            ("sslmode=verify-full", Verification::Full),
            ("sslrootcert=system", Verification::Full),
        ] {
            assert_eq!(parsed(&format!("postgres://u@a?{query}")).tls.verification, expected);
        }
    }

    #[test]
    fn claims_are_linearizable_only_if_failovers_are_declared_lossless() {
        let claims = |url| PostgresOnly::open(url).unwrap().membership.capabilities().claims;
        assert_eq!(claims("postgres://u@a"), Guarantee::BestEffort);
        assert_eq!(claims("postgres://u@a?lossless=yes"), Guarantee::Linearizable);
    }

    #[test]
    fn invalid_url_is_rejected_with_the_cause_and_without_the_password() {
        for (url, part) in [
            ("postgres://u:sesame@", "no server is given"),
            ("postgres://u:sesame", "`HOST:PORT`"),
            ("postgres://u:x?sesame=@a", "`%3F`"),
            ("postgres://u@a?password=sesame", "`password_file`"),
            ("postgres://u@a:99999", "65535"),
            ("postgres://u@a?ttl=1s", "2s to 600s"),
            ("postgres://u@a?target_session_attrs=standby", "read-write"),
            ("postgres://u@a?schema=a%22b", "lowercase"),
            ("postgres://u@a?sslmode=require&sslrootcert=system", "verify-full"),
            ("postgres://u@a?sslrootcert=missing", "cannot read `sslrootcert`"),
            ("postgres://u@a?sslcert=Cargo.toml", "`sslkey`"),
            ("postgres://u@a?ca=x", "sslrootcert"),
        ] {
            assert!(error(url).contains(part) && !error(url).contains("sesame"), "{}", error(url));
        }
    }
}
