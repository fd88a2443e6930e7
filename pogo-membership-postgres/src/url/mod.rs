//! Parsing of `postgres://` URLs.

mod client;
mod environment;

use std::{env, ops::RangeInclusive, time::Duration};

use pogo_backend::{
    Backend, BackendError, BackendUrl, Backends, Login, Reloading, UrlSettings, percent_decode,
};
use pogo_core::id::ClusterName;
use pogo_net::calls::CallsUrl;

use self::environment::{Completed, Environment};
use crate::{
    DEFAULT_CLUSTER, NAME, Schema, address::take_addresses, config::PostgresConfig, error::setting,
    membership::PostgresMembership, tls::TlsUrl,
};

/// The environment variable that can hold the password.
const PASSWORD: &str = "POGO_POSTGRES_PASSWORD";
/// Longer than on other stores, because migrations and failovers of a shared database take time.
const DEFAULT_TTL: Duration = Duration::from_secs(15);
const TTLS: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(600);
const BOOLEANS: &[(&str, bool)] = &[("yes", true), ("true", true), ("no", false), ("false", false)];

/// Opens `postgres://USER:PASSWORD@HOST1:5432,HOST2/DATABASE?PARAMETER=VALUE&...`, and its synonym `postgresql://`.
///
/// The member uses the first host that accepts writes. The user defaults to that of the operating system, and the database
/// to the user's name. All parameters are optional. The password and TLS files are read again for each connection.
///
/// libpq's environment variables, such as `PGHOST` and `PGSSLMODE`, supply defaults. If the URL has a host, it is an error
/// for `PGPORT`, `PGHOSTADDR` or `PGDATABASE` to change its destination. If the URL names a certificate file, `PGSSLMODE`
/// cannot allow plain text. Of libpq's default files, only `root.crt` is read.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `cluster=NAME` | Cluster name. Defaults to `pogo` |
/// | `schema=NAME` | The [`Schema`]. Defaults to `pogo`. If `options` sets a `search_path`, either this or `cluster` is required |
/// | `new=yes` | Creates a missing schema, and initializes the fencing token epoch (first start only) |
/// | `lossless=yes` | Allows a server with asynchronous standbys, by declaring that none is ever promoted. Members still check each failover |
/// | `accept_best_effort_claims=yes` | Allows strict children on a server that can lose commits, if the member stores no state |
/// | `accept_lost_rows=yes` | Keeps sharded kinds open after a known loss of their latest writes. The status reports the loss |
/// | `accept_loss=yes` | Allows a server that can lose commits. Members then only report a failover that may have lost some |
/// | `ttl=15s` | Lease TTL, in whole seconds from 2s to 600s |
/// | `password_file=FILE` | A file with only the password. Defaults to the password before `@`, then `POGO_POSTGRES_PASSWORD`, then `PGPASSWORD` |
/// | `sslmode`, `sslrootcert` | As in libpq, and ignored on a Unix socket. The mode defaults to `verify-full` with `sslrootcert`, or if the host has only public addresses and `channel_binding` is not `require`. Otherwise it defaults to `require` with `sslcert`, and to `prefer` without it, and only the host's private addresses are used. `allow` acts as `prefer`, which uses TLS whenever the server offers it. Without any root certificate file, `verify-full` uses the system's trust store |
/// | `sslcert`, `sslkey`, `sslnegotiation`, `channel_binding` | As in libpq |
/// | `host`, `hostaddr`, `port`, `user`, `dbname`, `options`, `application_name`, `fallback_application_name` | As in libpq. A host can be the directory of a Unix socket |
/// | `target_session_attrs` | Must allow the primary |
/// | `connect_timeout=4` | Seconds for a login. Each IP address has half of that to accept the connection. 0 selects the default |
/// | `keepalives`, `keepalives_idle=30`, `keepalives_interval`, `keepalives_count`, `tcp_user_timeout` | As in libpq |
/// | `client_encoding`, `gssencmode`, `ssl_min_protocol_version`, `sslcertmode`, `sslsni` | Must allow UTF-8, no GSSAPI, TLS 1.2, an optional certificate and SNI |
/// | `ca`, `ssl-ca`, `ssl-root-cert`; `ssl-mode`, `ssl-cert`, `ssl-key` | Other names of `sslrootcert`; of `sslmode`, `sslcert` and `sslkey` |
/// | `connection_limit`, `load_balance_hosts`, `pgbouncer`, `pool_timeout`, `sslcompression`, `statement-cache-capacity`, `supa` | Ignored |
/// | `passfile`, `require_auth`, `requirepeer`, `service`, `sslcrl`, `sslcrldir`, `sslpassword` | Refused unless empty |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if it is taken |
/// | `calls=HOST:PORT`, `calls=no` | Listen address for calls from other members, or no port. The default is `calls=auto` |
/// | `failover=F` | Replaces this member F after any failure, if that is below `ttl`. From 2s to 60s |
/// | `calls_trust=store` | Authenticates calls with keys from the store. `calls=auto` implies it without a key file |
/// | `expel=no` | Turns off fast failover: a killed member stays until its lease expires |
/// | `psk=FILE` or `calls_key=FILE` | Pre-shared key for calls, the same on all members |
/// | `advertise=HOST:PORT` or `calls_advertise=HOST:PORT` | Advertised address for calls, if not the listen address |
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

/// The parts of a URL between `://` and `?`, still percent-encoded.
struct Parts<'a> {
    userinfo: &'a str,
    hosts: &'a str,
    database: &'a str,
}

impl<'a> Parts<'a> {
    fn of(rest: &'a str) -> Self {
        let (userinfo, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
        Self { userinfo, hosts, database: path.trim_end_matches('/') }
    }
}

fn parse(text: &str) -> Result<UrlSettings<PostgresConfig>, BackendError> {
    parse_in(text, &|name| env::var(name).ok().filter(|value| !value.is_empty()))
}

fn parse_in(
    text: &str,
    environment: Environment<'_>,
) -> Result<UrlSettings<PostgresConfig>, BackendError> {
    let completed = Completed::new(text, environment)?;
    let settings =
        read(completed.url.clone(), environment).map_err(|error| completed.explain(error))?;

    completed.check_destination(&settings.config.user())?;
    Ok(settings)
}

fn read(
    mut url: BackendUrl,
    environment: Environment<'_>,
) -> Result<UrlSettings<PostgresConfig>, BackendError> {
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
    let Parts { userinfo, hosts, database } = Parts::of(&rest);
    let mut client = client::take_options(&mut url, database)?;
    let connect_timeout = client::take_connect_timeout(&mut url)?;
    let addresses = take_addresses(&mut url, hosts);
    let uses_tcp = addresses.iter().flatten().any(|address| !address.is_unix_socket());
    let tls = TlsUrl::take(&mut url, &mut client, uses_tcp)?;
    let user = url.take("user");
    let password_file = url.take_path("password_file");

    let (schema, cluster) = take_location(&mut url, client.get_options())?;
    let (name, naming) = url.member()?;
    let ttl = url.seconds("ttl")?.unwrap_or(DEFAULT_TTL);
    let is_new_store = url.choice("new", &[("yes", ())])?.is_some();
    let is_lossless = url.choice("lossless", BOOLEANS)? == Some(true);
    let accepts_claims = url.choice("accept_best_effort_claims", BOOLEANS)? == Some(true);
    let accepts_lost_rows = url.choice("accept_lost_rows", BOOLEANS)? == Some(true);
    let accepts_loss = url.accepts_loss()?;
    let calls = CallsUrl::take(&mut url);
    // Report misspelled parameters first, because they can cause misleading file errors.
    url.finish()?;

    if !TTLS.contains(&ttl) {
        return Err(setting(&format!("invalid `ttl` {ttl:?}: must be from 2s to 600s")));
    }
    let config = PostgresConfig {
        addresses: addresses?,
        client,
        login: login(userinfo, user, password_file, environment)?,
        password_fn: None,
        connect_timeout,
        tls: tls.read()?,
        schema,
        ttl,
        is_new_store,
        is_lossless,
        accepts_lost_rows,
        accepts_loss,
        accepts_best_effort_claims: accepts_claims,
        calls: calls.read(NAME)?,
    };
    Ok(UrlSettings { config, cluster, name, naming })
}

/// Extracts the schema and the cluster.
///
/// A `search_path` often separates environments, but Pogo qualifies all names. Following it would move an existing cluster, so the
/// URL must say which one it means.
fn take_location(
    url: &mut BackendUrl,
    options: Option<&str>,
) -> Result<(Schema, ClusterName), BackendError> {
    let schema = url.take("schema");
    let cluster = url.take("cluster");

    if schema.is_none() && cluster.is_none() && options.is_some_and(sets_search_path) {
        return Err(setting(
            "`options` sets `search_path`, which does not separate Pogo's clusters: add `cluster=NAME` or `schema=NAME` \
             to give this environment its own, or `schema=pogo` to stay in the cluster that this URL has used so far",
        ));
    }

    let schema = schema.map(|name| name.parse()).transpose()?.unwrap_or_default();
    Ok((schema, ClusterName::new(cluster.as_deref().unwrap_or(DEFAULT_CLUSTER))?))
}

/// The server removes backslashes, ignores the case of a setting's name, and reads `-` in it as `_`.
fn sets_search_path(options: &str) -> bool {
    options.to_ascii_lowercase().replace('\\', "").replace('-', "_").contains("search_path=")
}

/// Combines the text before `@`, the login parameters and the environment.
fn login(
    userinfo: &str,
    user: Option<String>,
    password_file: Option<String>,
    variable: Environment<'_>,
) -> Result<Reloading<(String, String)>, BackendError> {
    let (name, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let first =
        |values: [Option<String>; 3]| values.into_iter().flatten().find(|value| !value.is_empty());

    let user = first([user, Some(percent_decode(name)?), variable("PGUSER")])
        .or_else(|| whoami::username().ok())
        .ok_or_else(|| setting("no user is given: write `postgres://USER@HOST/DATABASE`"))?;

    if let Some(file) = password_file
        && let Some(login) = Login::with_file(user.clone(), file).reloading(NAME, PASSWORD)?
    {
        return Ok(login);
    }

    let password =
        first([Some(percent_decode(password)?), variable(PASSWORD), variable("PGPASSWORD")]);
    Ok(Reloading::fixed((user, password.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use pogo_core::membership::Guarantee;
    use pogo_net::tls::client::Verification;
    use tokio_postgres::config::SslMode;

    use super::*;

    fn parsed(url: &str) -> PostgresConfig {
        parse_in(url, &|_| None).unwrap_or_else(|error| panic!("{url}: {error}")).config
    }

    fn error(url: &str) -> String {
        parse_in(url, &|_| None).expect_err(url).to_string()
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
            ("postgres://ann:p@ss@/shop?host=/cloudsql/a:b:c", "[/cloudsql/a:b:c]:5432"),
            ("postgres://ann:p@ss@/shop?host=::1", "[::1]:5432"),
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

    #[test]
    fn environment_never_redirects_a_url_that_names_its_server() {
        for (variable, value, neutral) in [
            ("PGPORT", "6543", "port=5432"),
            ("PGDATABASE", "other", "dbname=u"),
            ("PGHOSTADDR", "127.0.0.2", "hostaddr="),
        ] {
            let environment = |name: &str| (name == variable).then(|| value.to_owned());

            let error = parse_in("postgres://u@a", &environment).unwrap_err().to_string();
            assert!(error.contains(variable) && error.contains(&format!("`{neutral}`")), "{error}");

            let config =
                parse_in(&format!("postgres://u@a?{neutral}"), &environment).unwrap().config;
            assert_eq!(config.addresses[0].to_string(), "a:5432");
            assert_eq!(config.client.get_dbname().unwrap_or("u"), "u");
        }
    }

    #[test]
    fn search_path_needs_an_explicit_schema_or_cluster() {
        for options in [
            "-c%20search_path%3Dstaging",
            "-csearch_path=staging,public",
            "-c jit=off --Search-Path=staging",
            "-c search\\_path=staging",
        ] {
            let url = format!("postgres://u@a?options={options}");
            assert!(error(&url).contains("`schema=pogo`"), "{url}");

            for choice in ["schema=pogo", "cluster=staging"] {
                assert_eq!(parsed(&format!("{url}&{choice}")).schema, Schema::default());
            }
        }

        let environment = |name: &str| (name == "PGOPTIONS").then(|| "-csearch_path=a".to_owned());
        let error = parse_in("postgres://u@a", &environment).unwrap_err().to_string();
        assert!(error.contains("`search_path`") && error.contains("from PGOPTIONS"), "{error}");
    }

    #[test]
    fn timeouts_have_the_units_of_libpq() {
        let config = parsed(
            "postgres://u@a?connect_timeout=1&keepalives_idle=2&keepalives_interval=3&keepalives_count=4&tcp_user_timeout=5",
        );

        assert_eq!(config.connect_timeout, Duration::from_secs(1));
        assert_eq!(config.client.get_keepalives_idle(), Duration::from_secs(2));
        assert_eq!(config.client.get_keepalives_interval(), Some(Duration::from_secs(3)));
        assert_eq!(config.client.get_keepalives_retries(), Some(4));
        assert_eq!(config.client.get_tcp_user_timeout(), Some(&Duration::from_millis(5)));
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
    fn certificate_without_a_mode_never_allows_plain_text() {
        const FILE: &str = "Cargo.toml";
        const VERIFIED: (SslMode, Verification) = (SslMode::Require, Verification::Full);

        for (query, variable, expected) in [
            ("sslrootcert=Cargo.toml", ("", ""), VERIFIED),
            ("ca=Cargo.toml&ssl=true", ("", ""), VERIFIED),
            ("", ("PGSSLROOTCERT", FILE), VERIFIED),
            ("ca=Cargo.toml", ("PGSSLMODE", "prefer"), VERIFIED),
            ("ca=Cargo.toml", ("PGSSLMODE", "verify-ca"), (SslMode::Require, Verification::Issuer)),
            ("sslmode=disable", ("PGSSLROOTCERT", FILE), (SslMode::Disable, Verification::None)),
            ("sslrootcert=", ("PGSSLROOTCERT", FILE), (SslMode::Prefer, Verification::None)),
        ] {
            let environment = |name: &str| (name == variable.0).then(|| variable.1.to_owned());
            let config = parse_in(&format!("postgres://u@a?{query}"), &environment).unwrap().config;
            let actual = (config.client.get_ssl_mode(), config.tls.verification);
            assert_eq!(actual, expected, "{query} {variable:?}");
        }

        let config = parsed("postgres://u@a?sslcert=Cargo.toml&sslkey=Cargo.toml");
        assert_eq!(config.client.get_ssl_mode(), SslMode::Require);
    }

    #[test]
    fn server_with_only_public_addresses_is_verified_unless_a_mode_is_set() {
        let [private, public] = ["10.0.0.1", "192.0.2.1"].map(|ip| ip.parse::<IpAddr>().unwrap());

        for (query, mode, found, used, is_verified) in [
            ("", None, vec![public], vec![public], true),
            ("ssl=true", None, vec![public], vec![public], true),
            ("sslcert=Cargo.toml&sslkey=Cargo.toml", None, vec![public], vec![public], true),
            ("", None, vec![private], vec![private], false),
            ("", None, vec![public, private], vec![private], false),
            ("", None, vec![], vec![], false),
            ("", Some("prefer"), vec![public], vec![public], false),
            ("sslmode=require", None, vec![public, private], vec![public, private], false),
            ("channel_binding=require", None, vec![public], vec![public], false),
        ] {
            let environment = |name: &str| mode.filter(|_| name == "PGSSLMODE").map(str::to_owned);
            let config = parse_in(&format!("postgres://u@a?{query}"), &environment).unwrap().config;

            let route = config.tls.route(found);
            assert_eq!(route.ips, used, "{query} {mode:?}");
            assert_eq!(route.verification == Verification::Full, is_verified, "{query} {mode:?}");
            assert_eq!(route.is_verified_by_default, is_verified, "{query} {mode:?}");
        }
    }

    #[test]
    fn claims_are_linearizable_without_a_declaration() {
        let claims = |url| PostgresOnly::open(url).unwrap().membership.capabilities().claims;
        assert_eq!(claims("postgres://u@a"), Guarantee::Linearizable);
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
            ("postgres://u@a?ssl=true&sslmode=prefer", "contradicts"),
            ("postgres://u@a?sslrootcert=missing", "cannot read `sslrootcert`"),
            ("postgres://u@a?sslcert=Cargo.toml", "`sslkey`"),
            ("postgres://u@a?ca=x", "cannot read `sslrootcert`"),
            ("postgres://u@a?ca=x&sslrootcert=y", "twice"),
            ("postgres://u@a?sslcert=Cargo.toml&sslkey=-----BEGIN%20sesame", "not its content"),
            ("postgres://u@a?sslpassword=sesame", "decrypt"),
            ("postgres://u@a?hostaddr=b&port=1", "IP addresses"),
            ("postgres://u@a,b?hostaddr=::1", "each host"),
            ("postgres://u@a?port=1,2", "each host"),
            ("postgres://u@a?port=0", "65535"),
            ("postgres://u@a:1?port=2", "1 or 2"),
            ("postgres://u@a:1?host=b", "5432 or 1"),
            ("postgres://u@a?connect_timeout=soon", "whole number"),
        ] {
            assert!(error(url).contains(part) && !error(url).contains("sesame"), "{}", error(url));
        }
    }
}
