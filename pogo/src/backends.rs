//! Selects a backend by URL scheme.

#[cfg(any(feature = "etcd", feature = "etcd-ring"))]
use pogo_membership_etcd::EtcdOnly;
#[cfg(feature = "gossip")]
use pogo_membership_gossip::GossipOnly;
#[cfg(feature = "libp2p")]
use pogo_membership_libp2p::Libp2pOnly;
#[cfg(any(feature = "postgres", feature = "postgres-ring"))]
use pogo_membership_postgres::PostgresOnly;
#[cfg(any(feature = "redis", feature = "redis-ring"))]
use pogo_membership_redis::RedisOnly;

use pogo_runtime::{
    Backend, BackendError, BackendUrl, Backends, MemoryOnly, internal::ApplicationBackends,
};

/// Opens any backend that is compiled into this build, given its URL.
///
/// | URL | Cargo feature | Backend |
/// |---|---|---|
/// | `memory://CLUSTER?name=NAME` | None | All members in one process |
/// | `gossip://BIND?seeds=A,B&key=FILE` | `gossip` (default) | Peer-to-peer gossip |
/// | `etcd://HOST1,HOST2:2379/CLUSTER` | `etcd` | etcd; `etcds://` uses TLS |
/// | `redis://HOST:6379/CLUSTER` | `redis` | Redis; also `rediss://` (TLS), `valkey://`, `redis+sentinel://` and `redis+cluster://` |
/// | `postgres://USER@HOST/DATABASE?cluster=NAME` | `postgres` | PostgreSQL; also `postgresql://` |
/// | `libp2p://BIND?bootstrap=A,B` | `libp2p` | Gossip with public-key identities and NAT traversal |
///
/// # Examples
///
/// ```
/// use pogo::backend::{AllBackends, Backends};
///
/// let backend = AllBackends::open("memory://shop")?;
/// assert_eq!(backend.membership.name(), "memory");
/// # Ok::<(), pogo::error::BackendError>(())
/// ```
#[derive(Debug)]
pub struct AllBackends;

impl ApplicationBackends for AllBackends {}

impl Backends for AllBackends {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let url_parts = BackendUrl::parse(url)?;
        let scheme = url_parts.scheme();
        // A suffix such as `+sentinel` selects a discovery method within the same backend.
        match scheme.split('+').next().unwrap_or(scheme) {
            "etcd" | "etcds" => etcd(url),
            "gossip" => gossip(url),
            "libp2p" => libp2p(url),
            "memory" => MemoryOnly::open(url),
            "postgres" | "postgresql" => postgres(url),
            "redis" | "rediss" | "valkey" | "valkeys" => redis(url),
            _ => Err(BackendError::UnknownScheme {
                scheme: scheme.to_owned(),
                known: "etcd, etcds, gossip, libp2p, memory, postgres, redis, rediss, \
                        redis+sentinel, redis+cluster, valkey, valkeys"
                    .to_owned(),
            }),
        }
    }
}

#[cfg(feature = "gossip")]
fn gossip(url: &str) -> Result<Backend, BackendError> {
    GossipOnly::open(url)
}

#[cfg(not(feature = "gossip"))]
fn gossip(_url: &str) -> Result<Backend, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "gossip".to_owned(), feature: "gossip" })
}

#[cfg(feature = "libp2p")]
fn libp2p(url: &str) -> Result<Backend, BackendError> {
    Libp2pOnly::open(url)
}

#[cfg(not(feature = "libp2p"))]
fn libp2p(_url: &str) -> Result<Backend, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "libp2p".to_owned(), feature: "libp2p" })
}

#[cfg(any(feature = "etcd", feature = "etcd-ring"))]
fn etcd(url: &str) -> Result<Backend, BackendError> {
    EtcdOnly::open(url)
}

#[cfg(not(any(feature = "etcd", feature = "etcd-ring")))]
fn etcd(_url: &str) -> Result<Backend, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "etcd".to_owned(), feature: "etcd" })
}

#[cfg(any(feature = "redis", feature = "redis-ring"))]
fn redis(url: &str) -> Result<Backend, BackendError> {
    RedisOnly::open(url)
}

#[cfg(not(any(feature = "redis", feature = "redis-ring")))]
fn redis(_url: &str) -> Result<Backend, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "redis".to_owned(), feature: "redis" })
}

#[cfg(any(feature = "postgres", feature = "postgres-ring"))]
fn postgres(url: &str) -> Result<Backend, BackendError> {
    PostgresOnly::open(url)
}

#[cfg(not(any(feature = "postgres", feature = "postgres-ring")))]
pub(crate) fn postgres(_url: &str) -> Result<Backend, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "postgres".to_owned(), feature: "postgres" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(url: &str) -> String {
        AllBackends::open(url).map(drop).expect_err(url).to_string()
    }

    #[test]
    fn unknown_scheme_error_lists_valid_schemes() {
        assert_eq!(
            error("carrier://pigeon"),
            "unknown backend \"carrier\"; expected one of: etcd, etcds, gossip, libp2p, memory, postgres, redis, \
             rediss, redis+sentinel, redis+cluster, valkey, valkeys"
        );
        assert!(error("memory").contains("`://` is missing"));
    }

    #[cfg(feature = "gossip")]
    #[test]
    fn gossip_is_opened_by_its_scheme() {
        let backend = AllBackends::open("gossip://127.0.0.1:0?name=one").unwrap();
        assert_eq!(backend.membership.name(), "gossip");
        assert_eq!(backend.name.unwrap().as_str(), "one");
    }

    #[cfg(not(feature = "gossip"))]
    #[test]
    fn disabled_backend_error_names_its_feature() {
        let text = "gossip is not part of this build: build with the feature `gossip`";
        assert_eq!(error("gossip://127.0.0.1"), text);
    }

    #[cfg(any(feature = "etcd", feature = "etcd-ring"))]
    #[test]
    fn etcd_is_opened_by_its_scheme() {
        let backend = AllBackends::open("etcd://127.0.0.1:2379/shop?name=one").unwrap();
        assert_eq!(backend.membership.name(), "etcd");
        assert_eq!(backend.cluster.unwrap().as_str(), "shop");
    }

    #[cfg(not(any(feature = "etcd", feature = "etcd-ring")))]
    #[test]
    fn etcd_error_names_its_feature_if_disabled() {
        let text = "etcd is not part of this build: build with the feature `etcd`";
        assert_eq!(error("etcd://127.0.0.1"), text);
    }

    #[cfg(feature = "libp2p")]
    #[test]
    fn libp2p_is_opened_by_its_scheme() {
        let backend = AllBackends::open("libp2p://127.0.0.1:0?name=one&cluster=shop").unwrap();
        assert_eq!(backend.membership.name(), "libp2p");
        assert_eq!(backend.cluster.unwrap().as_str(), "shop");
    }

    #[cfg(not(feature = "libp2p"))]
    #[test]
    fn libp2p_error_names_its_feature_if_disabled() {
        let text = "libp2p is not part of this build: build with the feature `libp2p`";
        assert_eq!(error("libp2p://127.0.0.1"), text);
    }

    #[cfg(any(feature = "redis", feature = "redis-ring"))]
    #[test]
    fn redis_is_opened_by_its_schemes() {
        for url in [
            "redis://a/shop",
            "valkey://a/shop",
            "redis+sentinel://a/shop",
            "redis+cluster://a/shop",
        ] {
            let backend = AllBackends::open(url).unwrap();
            assert_eq!(backend.membership.name(), "redis");
            assert_eq!(backend.cluster.unwrap().as_str(), "shop");
        }
    }

    #[cfg(not(any(feature = "redis", feature = "redis-ring")))]
    #[test]
    fn redis_error_names_its_feature_if_disabled() {
        let text = "redis is not part of this build: build with the feature `redis`";
        assert_eq!(error("redis+sentinel://127.0.0.1"), text);
    }
}
