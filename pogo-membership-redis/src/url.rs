//! Parsing of `redis://` URLs and their TLS, Sentinel and Cluster variants.

use std::sync::Arc;

use pogo_core::{
    backend::{
        Backend, BackendError, BackendUrl, Backends, Login, Naming, TlsFiles, percent_decode,
    },
    id::{ClusterName, MemberName},
};
use pogo_net::calls::CallsUrl;

use crate::{address::Servers, config::RedisConfig, membership::RedisMembership};

/// The environment variables that can hold the server and sentinel passwords.
const PASSWORD: &str = "POGO_REDIS_PASSWORD";
const SENTINEL_PASSWORD: &str = "POGO_REDIS_SENTINEL_PASSWORD";
/// The default name of the primary that sentinels monitor.
const MASTER: &str = "mymaster";

/// Opens Redis URLs:
///
/// * `redis://HOST:6379/CLUSTER?PARAMETER=VALUE&...` for a standalone server;
/// * `redis+sentinel://HOST1,HOST2/CLUSTER` for Sentinel;
/// * `redis+cluster://HOST1,HOST2/CLUSTER` for Redis Cluster.
///
/// Replace `redis` with `rediss` for TLS. The port defaults to 6379, or 26379 for sentinels. A
/// numeric path selects a database instead of a cluster name. `USER:PASSWORD@` may precede the
/// hosts. All parameters are optional.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `cluster=NAME` | Cluster name. Defaults to `pogo` |
/// | `ttl=5s` | Lease TTL, in whole seconds from 2s to 600s |
/// | `user=NAME` | User name |
/// | `password_file=FILE` | Password file. Defaults to the value of `POGO_REDIS_PASSWORD` |
/// | `master=NAME` | Name of the primary. Defaults to `mymaster` (`redis+sentinel`) |
/// | `ca=FILE` | CA certificates in PEM format. Defaults to the system's trust store (`rediss`) |
/// | `cert=FILE`, `key=FILE` | Client certificate and key in PEM format (`rediss`) |
/// | `domain=NAME` | Expected name in server certificates, if not the host name (`rediss`) |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if it is taken |
/// | `new=yes` | Initializes the fencing token epoch of a new store (first start only) |
/// | `calls=HOST:PORT` | Listen address for calls from other members |
/// | `calls_key=FILE` | Pre-shared key for calls, the same on all members |
/// | `calls_advertise=HOST:PORT` | Advertised address for calls, if not the listen address |
/// | `calls_legacy_handshake=no` | Rejects calls from and to 0.1.0 members, which lack forward secrecy |
///
/// If the sentinels require a password, set `POGO_REDIS_SENTINEL_PASSWORD`.
#[derive(Debug)]
pub struct RedisOnly;

impl Backends for RedisOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let parsed = parse(BackendUrl::parse(url)?)?;
        Ok(Backend {
            membership: Arc::new(RedisMembership::new(parsed.config)),
            cluster: Some(parsed.cluster),
            name: parsed.name,
            naming: parsed.naming,
        })
    }
}

impl RedisConfig {
    /// Parses a URL into settings and a cluster name, for tools that use the store without joining.
    ///
    /// # Errors
    /// Returns [`BackendError`] if the URL is invalid.
    pub fn from_url(url: &str) -> Result<(Self, ClusterName), BackendError> {
        let parsed = parse(BackendUrl::parse(url)?)?;
        Ok((parsed.config, parsed.cluster))
    }
}

struct Parsed {
    config: RedisConfig,
    cluster: ClusterName,
    name: Option<MemberName>,
    naming: Naming,
}

/// The parsed part of a URL between `://` and `?`.
struct Rest<'a> {
    login: Option<(String, String)>,
    hosts: &'a str,
    database: u16,
    cluster: Option<String>,
}

impl<'a> Rest<'a> {
    fn of(scheme: &str, rest: &'a str) -> Result<Self, BackendError> {
        let (login, rest) = match rest.rsplit_once('@') {
            Some((login, rest)) => {
                let (user, password) = login.split_once(':').unwrap_or((login, ""));
                if password.is_empty() {
                    let why = "the password before `@` is missing: write `USER:PASSWORD@`, or preferably set `user` and \
                               `password_file`";
                    return Err(setting(scheme, why));
                }
                let user = if user.is_empty() { "default" } else { user };
                (Some((percent_decode(user)?, percent_decode(password)?)), rest)
            }
            None => (None, rest),
        };
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = percent_decode(path.trim_end_matches('/'))?;
        let is_number =
            !path.is_empty() && path.len() <= 4 && path.bytes().all(|it| it.is_ascii_digit());
        let database = if is_number { path.parse().unwrap_or_default() } else { 0 };
        let cluster = (!is_number && !path.is_empty()).then_some(path);
        Ok(Self { login, hosts, database, cluster })
    }
}

/// Determines the deployment type from the scheme and the `master` parameter.
fn servers(scheme: &str, master: Option<&str>) -> Result<Servers, BackendError> {
    let (kind, form) = scheme.split_once('+').unwrap_or((scheme, ""));
    let servers = match (kind, form) {
        ("redis" | "rediss", "") => Servers::Plain,
        ("redis" | "rediss", "sentinel") => {
            Servers::Sentinels { master: master.unwrap_or(MASTER).to_owned() }
        }
        ("redis" | "rediss", "cluster") => Servers::Cluster,
        _ => {
            let known = "redis, rediss, redis+sentinel, redis+cluster".to_owned();
            let scheme = scheme.to_owned();
            return Err(BackendError::UnknownScheme { scheme, known });
        }
    };
    if master.is_some() && !matches!(servers, Servers::Sentinels { .. }) {
        return Err(setting(scheme, "`master` applies only to Sentinel: use `redis+sentinel://`"));
    }
    Ok(servers)
}

fn parse(mut url: BackendUrl) -> Result<Parsed, BackendError> {
    let scheme = url.scheme().to_owned();
    let servers = servers(&scheme, url.take("master").as_deref())?;
    let rest = url.rest().to_owned();
    let rest = Rest::of(&scheme, &rest)?;
    let cluster = match (url.take("cluster"), rest.cluster) {
        (Some(one), Some(other)) if one != other => {
            let why = format!("conflicting cluster names {one:?} and {other:?}: give one name");
            return Err(setting(&scheme, &why));
        }
        (one, other) => one.or(other),
    };
    let cluster = ClusterName::new(cluster.as_deref().unwrap_or("pogo"))?;
    if servers == Servers::Cluster && rest.database != 0 {
        return Err(setting(&scheme, "Redis Cluster supports only database 0"));
    }
    let (name, naming) = url.member()?;
    let (ttl, new) = (url.seconds("ttl")?, url.choice("new", &[("yes", true)])?);
    let (login, files) = (Login::take(&mut url), TlsFiles::take(&mut url));
    let calls = CallsUrl::take(&mut url);
    // Report misspelled parameters first, because they can cause misleading file errors.
    url.finish()?;

    let hosts = BackendUrl::hosts(rest.hosts).map_err(|fault| setting(&scheme, &fault))?;
    let mut config = RedisConfig::new(hosts, servers).map_err(|error| setting(&scheme, &error))?;
    config = config.database(rest.database);
    if let Some(ttl) = ttl {
        config = config.ttl(ttl).map_err(|error| setting(&scheme, &error))?;
    }
    // A password without a user is for `default`. Credentials in the URL take precedence over the
    // environment variable.
    let login = if rest.login.is_some() { login } else { login.or_as("default", PASSWORD) };
    if let Some((user, password)) = login.read(&scheme, PASSWORD)?.or(rest.login) {
        config = config.credentials(user, password);
    }
    if let Some(password) = std::env::var(SENTINEL_PASSWORD).ok().filter(|it| !it.is_empty()) {
        config = config.sentinel_credentials("default", password);
    }
    if scheme.starts_with("rediss") {
        config = config.tls(files.read_or_trust(&scheme)?);
    } else {
        files.refuse(&scheme, &scheme.replacen("redis", "rediss", 1))?;
    }
    if new == Some(true) {
        config = config.new_store();
    }
    if let Some(calls) = calls.read(&scheme)? {
        config = config.calls(calls);
    }
    Ok(Parsed { config, cluster, name, naming })
}

fn setting(scheme: &str, reason: &(impl ToString + ?Sized)) -> BackendError {
    BackendError::setting(scheme, reason)
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;

    fn error(url: &str) -> String {
        RedisOnly::open(url).map(drop).expect_err(url).to_string()
    }

    fn parsed(url: &str) -> (RedisConfig, String) {
        let (config, cluster) =
            RedisConfig::from_url(url).unwrap_or_else(|error| panic!("{url}: {error}"));
        (config, cluster.as_str().to_owned())
    }

    #[test]
    fn every_form_names_its_servers_its_cluster_and_its_database() {
        for (url, cluster, database, address) in [
            ("redis://10.0.0.1", "pogo", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1/shop?ttl=3s", "shop", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1/?cluster=shop", "shop", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1:7000/2?cluster=shop", "shop", 2, "10.0.0.1:7000"),
            ("redis://10.0.0.1/0", "pogo", 0, "10.0.0.1:6379"),
            ("Redis+Cluster://a, b/shop/", "shop", 0, "a:6379"),
            ("redis+sentinel://a,b/shop?master=main", "shop", 0, "a:26379"),
        ] {
            let (config, found) = parsed(url);
            assert_eq!((found.as_str(), config.database), (cluster, database), "{url}");
            assert_eq!(
                config.addresses.first().map(ToString::to_string).as_deref(),
                Some(address),
                "{url}"
            );
        }
        let (config, _) = parsed("redis+sentinel://a");
        assert_eq!(config.servers, Servers::Sentinels { master: "mymaster".to_owned() });
        assert_eq!(parsed("redis://a?ttl=3s").0.ttl, Duration::from_secs(3));
    }

    #[test]
    fn password_is_read_from_the_url_or_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password");
        fs::write(&file, "s3cret\r\n").unwrap();
        let file = file.display();
        for (url, user) in [
            (format!("redis://a?password_file={file}"), "default"),
            (format!("redis://a?user=ann&password_file={file}"), "ann"),
            ("redis://:s3cret@a".to_owned(), "default"),
            ("redis://ann:s3cret@a/0".to_owned(), "ann"),
        ] {
            let (config, _) = parsed(&url);
            assert_eq!(config.credentials, Some((user.to_owned(), "s3cret".to_owned())), "{url}");
            assert!(!format!("{config:?}").contains("s3cret"));
        }
        assert!(error("redis://ann@a").contains("`password_file`"));
    }

    #[test]
    fn invalid_url_is_rejected_with_the_cause() {
        for (url, part) in [
            ("redis://", "no server is given"),
            ("redis://a:99999", "99999"),
            ("redis://a/shop?cluster=other", "give one name"),
            ("redis://a?master=m", "redis+sentinel://"),
            ("redis+cluster://a/3", "only database 0"),
            ("redis://a?ttl=1s", "2s to 600s"),
            ("redis://a?ttl=soon", "whole seconds, as in `5s`"),
            ("redis://a?tls=yes", "no parameter \"tls\""),
            ("redis://a?ca=/x", "`rediss://`"),
            ("redis+tls://a", "redis+sentinel"),
        ] {
            assert!(error(url).contains(part), "{url}: {}", error(url));
        }
    }
}
