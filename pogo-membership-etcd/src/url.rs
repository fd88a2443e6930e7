//! Parsing of `etcd://` and `etcds://` URLs.

use std::time::Duration;

use pogo_backend::{
    Backend, BackendError, BackendUrl, Backends, Login, TlsFiles, UrlSettings, percent_decode,
    store::parse_quota,
};
use pogo_core::id::ClusterName;
use pogo_net::calls::CallsUrl;

use crate::{LOG, config::EtcdConfig, membership::EtcdMembership};

/// The environment variable that holds the password if `password_file` is not set.
const PASSWORD: &str = "POGO_ETCD_PASSWORD";

/// Opens URLs of the form `etcd://HOST1,HOST2:2379/CLUSTER?PARAMETER=VALUE&...`. Use `etcds://` for
/// TLS. The port defaults to 2379 and the cluster to `pogo`. All parameters are optional, except
/// that `etcds` requires `ca`.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `cluster=NAME` | Cluster name, instead of the path |
/// | `ttl=5s` | Lease TTL, in whole seconds from 2s to 600s |
/// | `user=NAME` | User name |
/// | `password_file=FILE` | Password file. Defaults to the value of `POGO_ETCD_PASSWORD` |
/// | `ca=FILE` | CA certificates in PEM format (`etcds`) |
/// | `cert=FILE`, `key=FILE` | Client certificate and key in PEM format (`etcds`) |
/// | `domain=NAME` | Expected name in server certificates, if not the host name (`etcds`) |
/// | `name=NAME` | Member name. `auto` uses the host name, with a suffix if it is taken |
/// | `new=yes` | Initializes the fencing token epoch of a new store (first start only) |
/// | `accept_loss=yes` | Lifts the refusals that protect stored state |
/// | `compact=10m` | Discards history of this age, on the whole server. Off by default |
/// | `quota=2GiB` | The quota of servers before version 3.6, for the warning that the store is filling |
/// | `calls=HOST:PORT`, `calls=no` | Listen address for calls from other members, or no port. The default is `calls=auto` |
/// | `failover=F` | Replaces this member F after any failure, if that is below `ttl`. From 2s to 60s |
/// | `calls_trust=store` | Authenticates calls with keys from the store. `calls=auto` implies it without a key file |
/// | `expel=no` | Turns off fast failover: a killed member stays until its lease expires |
/// | `psk=FILE` or `calls_key=FILE` | Pre-shared key for calls, the same on all members |
/// | `advertise=HOST:PORT` or `calls_advertise=HOST:PORT` | Advertised address for calls, if not the listen address |
///
/// The password and TLS files are read again for each connection.
///
/// Remove `new=yes` after the first start. If the store is wiped later, a new process with this
/// setting can acquire claims immediately, while their previous holders are still running.
#[derive(Debug)]
pub struct EtcdOnly;

impl Backends for EtcdOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        parse(BackendUrl::parse(url)?)?.open(|config| Ok(EtcdMembership::new(config)))
    }
}

impl EtcdConfig {
    /// Parses a URL into settings and a cluster name, for tools that use the store without joining.
    ///
    /// # Errors
    /// Returns [`BackendError`] if the URL is invalid.
    pub fn from_url(url: &str) -> Result<(Self, ClusterName), BackendError> {
        let parsed = parse(BackendUrl::parse(url)?)?;
        Ok((parsed.config, parsed.cluster))
    }
}

fn parse(mut url: BackendUrl) -> Result<UrlSettings<EtcdConfig>, BackendError> {
    let scheme = url.scheme().to_owned();
    let is_encrypted = match scheme.as_str() {
        "etcd" => false,
        "etcds" => true,
        _ => {
            let known = "etcd, etcds".to_owned();
            return Err(BackendError::UnknownScheme { scheme, known });
        }
    };

    let rest = url.rest().to_owned();
    // Check before splitting: part of a password with a slash could otherwise be printed as a host.
    if rest.contains('@') {
        let why = "credentials are not allowed in the URL: set `user` and `password_file`";
        return Err(setting(&scheme, why));
    }

    let (hosts, path) = rest.split_once('/').unwrap_or((&rest, ""));
    let cluster = cluster_name(&mut url, &percent_decode(path)?)?;
    if cluster.as_str().ends_with('/') {
        // The slash cannot be stripped, because existing clusters may have such names.
        tracing::warn!(
            target: LOG,
            %cluster,
            "the cluster's name ends with a slash: members without it are in another cluster"
        );
    }

    let (name, naming) = url.member()?;
    let ttl = url.seconds("ttl")?;
    let new = url.choice("new", &[("yes", true)])?;
    let accepts_loss = url.accepts_loss()?;
    let login = Login::take(&mut url);
    let files = TlsFiles::take(&mut url);
    let calls = CallsUrl::take(&mut url);
    let compact = url.take("compact");
    let quota = url.take("quota");
    // Report misspelled parameters first, because they can cause misleading file errors.
    url.finish()?;

    let hosts = BackendUrl::hosts(hosts).map_err(|fault| setting(&scheme, &fault))?;
    let mut config = EtcdConfig::new(hosts).map_err(|error| setting(&scheme, &error))?;
    if let Some(ttl) = ttl {
        config = config.ttl(ttl).map_err(|error| setting(&scheme, &error))?;
    }

    config.compact_after =
        compact.map(|text| retention(&text)).transpose().map_err(|why| setting(&scheme, &why))?;
    if let Some(quota) = quota {
        config = config.quota(parse_quota(&quota).map_err(|why| setting(&scheme, &why))?);
    }

    config.credentials = login.reloading(&scheme, PASSWORD)?;
    if is_encrypted {
        config.tls = Some(files.reloading(files.clone().read(&scheme)?));
    } else {
        files.refuse(&scheme, "etcds")?;
    }

    config.accepts_loss = accepts_loss;
    if new == Some(true) {
        config = config.new_store();
    }
    config.calls = calls.read(&scheme)?;

    Ok(UrlSettings { config, cluster, name, naming })
}

/// Returns the cluster that the path or the parameter `cluster` names.
fn cluster_name(url: &mut BackendUrl, path: &str) -> Result<ClusterName, BackendError> {
    let parameter = url.take("cluster");
    let name = match parameter.as_deref() {
        None if path.is_empty() => "pogo",
        None => path,
        Some(name) if path.is_empty() || name == path => name,
        Some(name) => {
            let why = format!("conflicting cluster names {name:?} and {path:?}: give one name");
            return Err(setting(url.scheme(), &why));
        }
    };

    Ok(ClusterName::new(name)?)
}

fn retention(text: &str) -> Result<Duration, String> {
    let retention = humantime::parse_duration(text).ok().filter(|duration| duration.as_secs() >= 1);
    retention.ok_or_else(|| {
        format!("invalid `compact` {text:?}: expected at least a second, as in `10m`")
    })
}

fn setting(scheme: &str, reason: &(impl ToString + ?Sized)) -> BackendError {
    BackendError::setting(scheme, reason)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn error(url: &str) -> String {
        EtcdOnly::open(url).map(drop).expect_err(url).to_string()
    }

    #[test]
    fn url_parameters_are_parsed() {
        let url = BackendUrl::parse("etcd://a,b:4001/shop?ttl=9s&new=yes&name=one").unwrap();
        let parsed = parse(url).unwrap();
        assert_eq!(parsed.config.endpoints, ["a:2379", "b:4001"]);
        assert_eq!(parsed.config.ttl, Duration::from_secs(9));
        assert!(parsed.config.is_new_store);
        assert_eq!((parsed.cluster.as_str(), parsed.name.unwrap().as_str()), ("shop", "one"));
        let typed = " ETCD://a, b:4001,/shop?ttl='9 s' & new=YES & name=one\n";
        let typed = parse(BackendUrl::parse(typed).unwrap()).unwrap();
        assert_eq!(typed.config.endpoints, parsed.config.endpoints);
        assert_eq!(typed.config.ttl, parsed.config.ttl);
        assert!(typed.config.is_new_store);
        let (config, _) = EtcdConfig::from_url("etcd://a?compact=10m&quota=8 gib").unwrap();
        assert_eq!(
            (config.compact_after, config.quota_bytes),
            (Some(Duration::from_secs(600)), 8 << 30)
        );
        let (config, cluster) = EtcdConfig::from_url("etcd://a").unwrap();
        assert_eq!((config.ttl, cluster.as_str()), (Duration::from_secs(5), "pogo"));
    }

    #[test]
    fn cluster_is_named_by_the_path_or_a_parameter() {
        for url in ["etcd://a/shop", "etcd://a?cluster=shop", "etcd://a/shop?cluster=shop"] {
            assert_eq!(EtcdConfig::from_url(url).unwrap().1.as_str(), "shop", "{url}");
        }
    }

    #[test]
    fn password_file_is_read_and_named_in_errors() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}secret\r\n").unwrap();
        let path = file.path().display();
        let (config, _) =
            EtcdConfig::from_url(&format!("etcd://a?user=ann&password_file={path}")).unwrap();
        assert_eq!(config.credentials.unwrap().last(), ("ann".to_owned(), "secret".to_owned()));
        let missing = error("etcd://a?user=ann&password_file=nowhere");
        assert!(missing.contains("cannot read `password_file` (nowhere)"), "{missing}");
    }

    #[test]
    fn invalid_url_is_rejected_with_a_remedy() {
        for (url, mentions) in [
            ("etcd://", "no endpoint is given"),
            ("etcd:///pogo", "no endpoint is given"),
            ("etcd://u:p@a", "set `user` and `password_file`"),
            ("etcd://a/shop?cluster=bank", "conflicting cluster names"),
            ("etcd://a?cluster=", "cluster name is empty"),
            ("etcd://a?ttl=1s", "whole seconds from 2s"),
            ("etcd://a?compact=yes", "as in `10m`"),
            ("etcd://a?quota=8 pages", "as in `8GiB`"),
            ("etcd://a?ttl=5", "as in `5s`"),
            ("etcd://a,b:99999", "\"b:99999\" has port 99999"),
            ("etcd://a?password_file=x", "needs `user`"),
            ("etcd://a?ca=x", "need `etcds://`"),
            ("etcds://a", "`ca` is missing"),
            ("etcd://a?new=no", "expected one of: yes"),
            ("etcd://a?tll=5s", "did you mean \"ttl\"? docs/backends/etcd.md"),
            ("redis://a", "expected one of: etcd, etcds"),
        ] {
            let text = error(url);
            assert!(text.contains(mentions), "{url}: {text}");
        }
    }

    #[test]
    fn any_password_in_the_url_is_rejected_and_not_shown() {
        for url in
            ["etcd://ann:secret@a", "etcd://ann:secret/b@a/shop", "etcd://ann:12/secret@a/shop"]
        {
            let text = error(url);
            assert!(text.contains("set `user` and `password_file`"), "{url}: {text}");
            assert!(!text.contains("secret") && !text.contains("ann"), "{url}: {text}");
        }
    }
}
