//! The backend by URL.

use std::sync::Arc;

use pogo_core::{
    backend::{
        Backend, BackendError, BackendUrl, Backends, Login, Naming, TlsFiles, percent_decode,
    },
    id::{ClusterName, MemberName},
};
use pogo_net::calls::CallsUrl;

use crate::{LOG, config::EtcdConfig, membership::EtcdMembership};

/// Where a password may be given that stands in no file.
const PASSWORD: &str = "POGO_ETCD_PASSWORD";

/// `etcd://HOST1,HOST2:2379/CLUSTER?PARAMETER=VALUE&...`, or `etcds://` to encrypt. The port is 2379
/// and the cluster `pogo` where there is none. All parameters are optional:
///
/// | parameter | |
/// |---|---|
/// | `ttl=5s` | how long a member's lease lasts: whole seconds from 2s |
/// | `user=NAME` | the user to log in as |
/// | `password_file=FILE` | its password; else in the variable `POGO_ETCD_PASSWORD` |
/// | `ca=FILE` | the CA of the servers' certificates, in PEM (`etcds`) |
/// | `cert=FILE`, `key=FILE` | what the member shows the servers, in PEM (`etcds`) |
/// | `domain=NAME` | the name in the servers' certificates, where that is not the host (`etcds`) |
/// | `name=NAME` | the member's name; `auto` for the host's with a suffix where that is taken |
/// | `new=yes` | the store is new: tokens of strict children may begin (first start only) |
/// | `calls=HOST:PORT` | the address to listen on for what other members ask its children |
/// | `calls_key=FILE` | the key for that, the same for all members |
/// | `calls_advertise=HOST:PORT` | the address that others reach it by for that, where it is another |
///
/// `new=yes` is to be taken out again after the first start. Where it stays and the store is wiped,
/// a fresh process that comes first takes it for new: it is granted claims at once, while others may still
/// run what they held.
#[derive(Debug)]
pub struct EtcdOnly;

impl Backends for EtcdOnly {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let url = BackendUrl::parse(url)?;
        let parsed = parse(url)?;
        Ok(Backend {
            membership: Arc::new(EtcdMembership::new(parsed.config)),
            cluster: Some(parsed.cluster),
            name: parsed.name,
            naming: parsed.naming,
        })
    }
}

impl EtcdConfig {
    /// The settings and the cluster that a URL names, for what works on a store without joining.
    ///
    /// # Errors
    /// [`BackendError`]; nothing was opened.
    pub fn from_url(url: &str) -> Result<(Self, ClusterName), BackendError> {
        let parsed = parse(BackendUrl::parse(url)?)?;
        Ok((parsed.config, parsed.cluster))
    }
}

struct Parsed {
    config: EtcdConfig,
    cluster: ClusterName,
    name: Option<MemberName>,
    naming: Naming,
}

fn parse(mut url: BackendUrl) -> Result<Parsed, BackendError> {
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
    // A password may have a slash in it, so that a part of it would pass for a host and be shown.
    if rest.contains('@') {
        let why = "no user or password stands before the hosts: give `user` and `password_file`";
        return Err(setting(&scheme, why));
    }
    let (hosts, cluster) = rest.split_once('/').unwrap_or((&rest, ""));
    let cluster = percent_decode(cluster)?;
    let cluster = ClusterName::new(if cluster.is_empty() { "pogo" } else { &cluster })?;
    if cluster.as_str().ends_with('/') {
        // Stores have records of clusters that are called so.
        tracing::warn!(
            target: LOG,
            %cluster,
            "the cluster's name ends with a slash: members without it are in another cluster"
        );
    }
    let (name, naming) = url.member()?;
    let (ttl, new) = (url.seconds("ttl")?, url.choice("new", &[("yes", true)])?);
    let (login, files) = (Login::take(&mut url), TlsFiles::take(&mut url));
    let calls = CallsUrl::take(&mut url);
    // Before files are opened: a typing error may be in the name of their parameter.
    url.finish()?;

    let hosts = BackendUrl::hosts(hosts).map_err(|fault| setting(&scheme, &fault))?;
    let mut config = EtcdConfig::new(hosts).map_err(|error| setting(&scheme, &error))?;
    if let Some(ttl) = ttl {
        config = config.ttl(ttl).map_err(|error| setting(&scheme, &error))?;
    }
    if let Some((user, password)) = login.read(&scheme, PASSWORD)? {
        config = config.credentials(user, password);
    }
    if is_encrypted {
        config = config.tls(files.read(&scheme)?);
    } else {
        files.refuse(&scheme, "etcds")?;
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
        EtcdOnly::open(url).map(drop).expect_err(url).to_string()
    }

    #[test]
    fn url_says_all_there_is_to_set() {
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
        let (config, cluster) = EtcdConfig::from_url("etcd://a").unwrap();
        assert_eq!((config.ttl, cluster.as_str()), (Duration::from_secs(5), "pogo"));
    }

    #[test]
    fn files_of_secrets_are_read_and_named_where_they_cannot_be() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}secret\r\n").unwrap();
        let path = file.path().display();
        let (config, _) =
            EtcdConfig::from_url(&format!("etcd://a?user=ann&password_file={path}")).unwrap();
        assert_eq!(config.credentials, Some(("ann".to_owned(), "secret".to_owned())));
        let missing = error("etcd://a?user=ann&password_file=nowhere");
        assert!(missing.contains("cannot read `password_file` (nowhere)"), "{missing}");
    }

    #[test]
    fn url_that_cannot_be_is_refused_and_says_what_to_do() {
        for (url, said) in [
            ("etcd://", "no endpoint is given"),
            ("etcd:///pogo", "no endpoint is given"),
            ("etcd://u:p@a", "give `user` and `password_file`"),
            ("etcd://a?ttl=1s", "whole seconds from 2s"),
            ("etcd://a?ttl=5", "as in `5s`"),
            ("etcd://a,b:99999", "\"b:99999\" has port 99999"),
            ("etcd://a?password_file=x", "needs `user`"),
            ("etcd://a?ca=x", "need `etcds://`"),
            ("etcds://a", "`ca` is missing"),
            ("etcd://a?new=no", "its values are: yes"),
            (
                "etcd://a?tll=5s",
                "known are: name, ttl, new, user, password_file, ca, cert, key, domain, calls, \
                 calls_key, calls_advertise",
            ),
            ("redis://a", "known are: etcd, etcds"),
        ] {
            let text = error(url);
            assert!(text.contains(said), "{url}: {text}");
        }
    }

    #[test]
    fn password_in_the_url_is_refused_and_not_shown_whatever_is_in_it() {
        for url in
            ["etcd://ann:secret@a", "etcd://ann:secret/b@a/shop", "etcd://ann:12/secret@a/shop"]
        {
            let text = error(url);
            assert!(text.contains("give `user` and `password_file`"), "{url}: {text}");
            assert!(!text.contains("secret") && !text.contains("ann"), "{url}: {text}");
        }
    }
}
