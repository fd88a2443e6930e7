//! Parsing of `redis://` URLs and their TLS, Sentinel and Cluster variants.

use pogo_backend::{
    Backend, BackendError, BackendUrl, Backends, Login, Reloading, TlsFiles, UrlSettings,
    percent_decode, store::parse_quota,
};
use pogo_core::id::ClusterName;
use pogo_net::calls::CallsUrl;

use crate::{LOG, address::Servers, config::RedisConfig, membership::RedisMembership};

/// The environment variables that can hold the server and sentinel passwords.
const PASSWORD: &str = "POGO_REDIS_PASSWORD";
const SENTINEL_PASSWORD: &str = "POGO_REDIS_SENTINEL_PASSWORD";
/// The default name of the primary that sentinels monitor.
const MASTER: &str = "mymaster";
const BOOLEANS: &[(&str, bool)] = &[("yes", true), ("true", true), ("no", false), ("false", false)];

/// Opens Redis URLs:
///
/// * `redis://HOST:6379/CLUSTER?PARAMETER=VALUE&...` for a standalone server;
/// * `redis+sentinel://HOST1,HOST2/CLUSTER` for Sentinel;
/// * `redis+cluster://HOST1,HOST2/CLUSTER` for Redis Cluster.
///
/// Replace `redis` with `rediss` for TLS. `valkey` and `valkeys` are synonyms. The port defaults to
/// 6379, or 26379 for sentinels. A numeric path selects a database instead of a cluster name.
/// `USER:PASSWORD@` or `PASSWORD@` may precede the hosts. All parameters are optional. The password
/// and TLS files are read again for each connection.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `cluster=NAME` | Cluster name. Defaults to `pogo` |
/// | `db=NUMBER` | Database. Defaults to 0 |
/// | `ttl=5s` | Lease TTL, in whole seconds from 2s to 600s |
/// | `user=NAME` | User name |
/// | `password_file=FILE` | Password file. Defaults to the value of `POGO_REDIS_PASSWORD` |
/// | `master=NAME` | Name of the primary. Defaults to `mymaster` (`redis+sentinel`) |
/// | `ca=FILE` | CA certificates, or the server's self-signed certificate, in PEM format. Defaults to the system's trust store (`rediss`) |
/// | `cert=FILE`, `key=FILE` | Client certificate and key in PEM format (`rediss`) |
/// | `domain=NAME` | Expected name in server certificates, if not the host name (`rediss`) |
/// | `verify=no` | Accepts any server certificate, which is insecure (`rediss`) |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if it is taken |
/// | `new=yes` | Initializes the fencing token epoch of a new store (first start only) |
/// | `accept_best_effort_claims=yes` | Allows strict children on a server that has replicas or does not sync each write, although it can lose their claims |
/// | `replicas=N` | Number of replicas that must acknowledge each write and lease renewal. See [`RedisConfig::replicas`] for the default |
/// | `accept_loss=yes` | Lifts the refusals that protect stored state |
/// | `quota=256MiB` | Largest key that the Redis Cluster can move. Members warn at 70 % of it |
/// | `calls=HOST:PORT`, `calls=no` | Listen address for calls from other members, or no port. The default is `calls=auto` |
/// | `failover=F` | Replaces this member F after any failure, if that is below `ttl`. From 2s to 60s |
/// | `calls_trust=store` | Authenticates calls with keys from the store. `calls=auto` implies it without a key file |
/// | `expel=no` | Turns off fast failover: a killed member stays until its lease expires |
/// | `psk=FILE` or `calls_key=FILE` | Pre-shared key for calls, the same on all members |
/// | `advertise=HOST:PORT` or `calls_advertise=HOST:PORT` | Advertised address for calls, if not the listen address |
///
/// If the sentinels require a password, set `POGO_REDIS_SENTINEL_PASSWORD`.
#[derive(Debug)]
pub struct RedisOnly;

impl Backends for RedisOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        parse(url)?.open(|config| Ok(RedisMembership::new(config)))
    }
}

impl RedisConfig {
    /// Parses a URL into settings and a cluster name, for tools that use the store without joining.
    ///
    /// # Errors
    /// Returns [`BackendError`] if the URL is invalid.
    pub fn from_url(url: &str) -> Result<(Self, ClusterName), BackendError> {
        let parsed = parse(url)?;
        Ok((parsed.config, parsed.cluster))
    }
}

/// The database and cluster name, as given by the path and the parameters.
struct Location {
    path: String,
    database: Option<String>,
    cluster: Option<String>,
}

impl Location {
    fn resolve(self, scheme: &str) -> Result<(u16, ClusterName), BackendError> {
        let path = self.path.as_str();
        let database = self.database.map(|text| text.parse::<u16>()).transpose();
        let database = database
            .map_err(|_invalid| setting(scheme, "invalid `db`: expected a number, as in `db=2`"))?;

        let (database, cluster) = match (database_number(path), database, self.cluster.as_deref()) {
            (Some(one), Some(other), _) if one != other => {
                let why = format!("conflicting databases {one} and {other}: give one number");
                return Err(setting(scheme, &why));
            }
            (Some(number), _, cluster) => (Some(number), cluster),
            (None, _, cluster) if path.is_empty() || cluster == Some(path) => (database, cluster),
            (None, _, Some(other)) => {
                let why =
                    format!("conflicting cluster names {other:?} and {path:?}: give one name");
                return Err(setting(scheme, &why));
            }
            (None, _, None) => {
                if let Some(why) = ambiguity(path) {
                    // Stored clusters can have such a name, so this form must keep its meaning.
                    if !scheme.starts_with("redis") || database.is_some() {
                        return Err(setting(scheme, &why));
                    }
                    tracing::warn!(target: LOG, "using the cluster {path:?} in database 0, but {why}");
                }
                (database, Some(path))
            }
        };
        Ok((database.unwrap_or(0), ClusterName::new(cluster.unwrap_or("pogo"))?))
    }
}

fn database_number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| text.len() <= 4 && text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Returns a message if `path` could be either a cluster name, or a database and a cluster name.
fn ambiguity(path: &str) -> Option<String> {
    let (first, second) = path.split_once('/')?;
    let (number, name) = match database_number(first) {
        Some(number) => (number, second),
        None => (database_number(second)?, first),
    };
    Some(format!(
        "the path is ambiguous: write `/{name}?db={number}` to select a database, or \
         `?cluster={path}` if that is the cluster's name"
    ))
}

/// Combines the text before `@`, the login parameters and the environment variable.
fn credentials(
    mut url: BackendUrl,
    userinfo: Option<&str>,
    login: Login,
) -> Result<Option<Reloading<(String, String)>>, BackendError> {
    let user_parameter = url.take("user");
    let file = url.take_path("password_file");
    let scheme = url.scheme();
    let Some(userinfo) = userinfo else {
        return login.or_as("default", PASSWORD).reloading(scheme, PASSWORD);
    };

    let has_other_password = file.is_some() || variable(PASSWORD).is_some();
    let (user, password) = match userinfo.split_once(':') {
        Some(both) => both,
        None if has_other_password => {
            let why = "the text before `@` could be a user or a second password: set `user` instead, or \
                       remove `password_file` and POGO_REDIS_PASSWORD";
            return Err(setting(scheme, why));
        }
        // `redis-cli` also reads this as a password.
        None => ("", userinfo),
    };

    if password.is_empty() {
        let why = "the password before `@` is missing: write `USER:PASSWORD@`, or preferably set `user` and \
                   `password_file`";
        return Err(setting(scheme, why));
    }

    // A complete login in the parameters takes precedence.
    if has_other_password && let Some(login) = login.reloading(scheme, PASSWORD)? {
        return Ok(Some(login));
    }

    let user = match (percent_decode(user)?, user_parameter) {
        (user, other) if user.is_empty() => other.unwrap_or_else(|| "default".to_owned()),
        (user, Some(other)) if user != other => {
            return Err(setting(scheme, "`user` differs from the user before `@`: give one name"));
        }
        (user, _) => user,
    };
    Ok(Some(Reloading::fixed((user, percent_decode(password)?))))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn with_tls(
    mut config: RedisConfig,
    scheme: &str,
    files: TlsFiles,
    verify: Option<bool>,
) -> Result<RedisConfig, BackendError> {
    let kind = scheme.split('+').next().unwrap_or(scheme);
    if !matches!(kind, "rediss" | "valkeys") {
        let encrypted = scheme.replacen(kind, &format!("{kind}s"), 1);
        if verify.is_some() {
            return Err(setting(scheme, &format!("`verify` needs `{encrypted}://`")));
        }
        files.refuse(scheme, &encrypted)?;
        return Ok(config);
    }

    let tls = files.clone().read_or_trust(scheme)?;
    if verify == Some(false) {
        if tls.ca.is_some() {
            return Err(setting(scheme, "`verify=no` would ignore `ca`: remove one of them"));
        }
        config = config.danger_skip_verification();
    }

    config.tls = Some(files.reloading(tls));
    Ok(config)
}

/// Determines the deployment type from the scheme and the `master` parameter.
fn servers(scheme: &str, master: Option<&str>) -> Result<Servers, BackendError> {
    let (kind, form) = scheme.split_once('+').unwrap_or((scheme, ""));
    let is_known = matches!(kind, "redis" | "rediss" | "valkey" | "valkeys");
    let servers = match form {
        "" if is_known => Servers::Plain,
        "sentinel" if is_known => {
            Servers::Sentinels { master: master.unwrap_or(MASTER).to_owned() }
        }
        "cluster" if is_known => Servers::Cluster,
        _ => {
            let known = "redis, rediss, redis+sentinel, redis+cluster, valkey, valkeys".to_owned();
            let scheme = scheme.to_owned();
            return Err(BackendError::UnknownScheme { scheme, known });
        }
    };

    if master.is_some() && !matches!(servers, Servers::Sentinels { .. }) {
        return Err(setting(scheme, "`master` applies only to Sentinel: use `redis+sentinel://`"));
    }
    Ok(servers)
}

fn replicas(url: &mut BackendUrl) -> Result<Option<u16>, BackendError> {
    let why = "invalid `replicas`: expected a number from 0 to 65535, as in `replicas=1`";
    url.take("replicas")
        .map(|text| text.parse())
        .transpose()
        .map_err(|_invalid| setting(url.scheme(), why))
}

fn parse(text: &str) -> Result<UrlSettings<RedisConfig>, BackendError> {
    let mut url = BackendUrl::parse(text)?;
    let scheme = url.scheme().to_owned();
    let servers = servers(&scheme, url.take("master").as_deref())?;
    let original = url.clone();
    let rest = original.rest();
    let (userinfo, rest) =
        rest.rsplit_once('@').map_or((None, rest), |(userinfo, rest)| (Some(userinfo), rest));
    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = percent_decode(path.trim_end_matches('/'))?;
    let location = Location { path, cluster: url.take("cluster"), database: url.take("db") };

    let (name, naming) = url.member()?;
    let ttl = url.seconds("ttl")?;
    let new = url.choice("new", &[("yes", true)])?;
    let login = Login::take(&mut url);
    let files = TlsFiles::take(&mut url);
    let verify = url.choice("verify", BOOLEANS)?;
    let accepts_claims = url.choice("accept_best_effort_claims", BOOLEANS)?;
    let quota = url.take("quota");
    let calls = CallsUrl::take(&mut url);
    let replicas = replicas(&mut url)?;
    let accepts_loss = url.accepts_loss()?;
    // Report misspelled parameters first, because they can cause misleading file errors.
    url.finish()?;

    let hosts = BackendUrl::hosts(hosts).map_err(|fault| setting(&scheme, &fault))?;
    let mut config = RedisConfig::new(hosts, servers).map_err(|error| setting(&scheme, &error))?;
    let (database, cluster) = location.resolve(&scheme)?;
    if config.servers == Servers::Cluster && database != 0 {
        return Err(setting(&scheme, "Redis Cluster supports only database 0"));
    }

    config = RedisConfig { accepts_loss, replicas, ..config.database(database) };
    if let Some(ttl) = ttl {
        config = config.ttl(ttl).map_err(|error| setting(&scheme, &error))?;
    }

    config.credentials = credentials(original.clone(), userinfo, login)?;
    if let Some(password) = variable(SENTINEL_PASSWORD) {
        config = config.sentinel_credentials("default", password);
    }

    config = with_tls(config, &scheme, files, verify)?;
    config.accepts_best_effort_claims = accepts_claims == Some(true);
    config.quota_bytes =
        quota.map(|text| parse_quota(&text)).transpose().map_err(|why| setting(&scheme, &why))?;

    if new == Some(true) {
        config = config.new_store();
    }
    config.calls = calls.read(&scheme)?;

    Ok(UrlSettings { config, cluster, name, naming })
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
    fn servers_cluster_and_database_are_parsed_from_every_url_form() {
        for (url, cluster, database, address) in [
            ("redis://10.0.0.1", "pogo", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1/shop?ttl=3s", "shop", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1/?cluster=shop", "shop", 0, "10.0.0.1:6379"),
            ("redis://10.0.0.1:7000/2?cluster=shop", "shop", 2, "10.0.0.1:7000"),
            ("redis://10.0.0.1/0", "pogo", 0, "10.0.0.1:6379"),
            ("valkey://a/shop?db=2", "shop", 2, "a:6379"),
            ("valkeys+sentinel://a/2?db=2", "pogo", 2, "a:26379"),
            ("redis://:p#w@a/shop%231?name=b#1", "shop#1", 0, "a:6379"),
            // These keep the meaning that they had in release 0.1.0.
            ("redis://a/2/shop", "2/shop", 0, "a:6379"),
            ("redis://a/12345", "12345", 0, "a:6379"),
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
    fn best_effort_claims_are_accepted_only_on_request() {
        let accepts = |url| RedisOnly::open(url).unwrap().membership.accepts_best_effort_claims();
        assert!(accepts("redis://a?accept_best_effort_claims=yes"));
        assert!(!accepts("redis://a?accept_best_effort_claims=no"));
        assert!(!accepts("redis://a"));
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
            ("redis://s3cret@a".to_owned(), "default"),
            ("redis://s3cret@a?user=ann".to_owned(), "ann"),
            (format!("redis://bob:other@a?user=ann&password_file={file}"), "ann"),
            ("redis://:s3cret@a".to_owned(), "default"),
            ("redis://ann:s3cret@a/0".to_owned(), "ann"),
        ] {
            let (config, _) = parsed(&url);
            assert_eq!(
                config.credentials.as_ref().map(Reloading::last),
                Some((user.to_owned(), "s3cret".to_owned())),
                "{url}"
            );
            assert!(!format!("{config:?}").contains("s3cret"));
        }
        assert!(error("redis://ann:@a").contains("`password_file`"));
    }

    #[tokio::test]
    async fn last_password_is_used_while_its_file_is_empty_or_missing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "first").unwrap();
        let (config, _) = parsed(&format!("redis://a?password_file={}", file.path().display()));
        let login = config.credentials.unwrap();
        for content in ["second\n", ""] {
            fs::write(&file, content).unwrap();
            assert_eq!(login.reload().await.1, "second");
        }
        drop(file);
        assert_eq!(login.reload().await.1, "second");
    }

    #[test]
    fn errors_do_not_show_a_misplaced_password() {
        for url in [
            "redis://a:6379,password=sesame,ssl=True",
            "redis://a:6379,Password=x@sesame",
            "redis://a/0&password=sesame",
            "redis://a?password=sesame",
            "redis://:x?sesame=@a",
            "redis://:x?sesame=&sesame=@a",
            "redis://:sesame%@a",
            "redis://ann:sesame",
            "redis://a -a sesame",
            "redis://sesame@a?password_file=x",
        ] {
            assert!(!error(url).contains("sesame"), "{}", error(url));
        }
    }

    #[test]
    fn invalid_url_is_rejected_with_the_cause() {
        for (url, part) in [
            ("redis://", "no server is given"),
            ("redis://a:99999", "99999"),
            ("redis://a/shop?cluster=other", "give one name"),
            ("redis://a/2?db=3", "conflicting databases"),
            ("redis://a?db=shop", "expected a number"),
            ("valkey://a/2/shop", "`/shop?db=2`"),
            ("redis://a/shop/2?db=2", "ambiguous"),
            ("redis://ann@a?password_file=x", "set `user`"),
            ("redis://ann:x@a?user=bob", "give one name"),
            ("valkey://a?verify=no", "`valkeys://`"),
            ("rediss://a?verify=no&ca=Cargo.toml", "remove one"),
            ("redis://a?master=m", "redis+sentinel://"),
            ("redis+cluster://a/3", "only database 0"),
            ("redis://a?ttl=1s", "2s to 600s"),
            ("redis://a?ttl=soon", "whole seconds, as in `5s`"),
            ("rediss://a/2#insecure", "`verify=no`"),
            ("rediss://a#insecure", "fragment"),
            ("redis://:p@a/shop#1?ttl=3s", "`%23`"),
            ("redis://a?cluster=shop#1", "fragment"),
            ("rediss://a/shop?name=b#insecure", "fragment"),
            ("redis://a?tls=yes", "no parameter \"tls\""),
            ("redis://a?ca=/x", "`rediss://`"),
            ("redis+tls://a", "redis+sentinel"),
        ] {
            assert!(error(url).contains(part), "{url}: {}", error(url));
        }
    }
}
