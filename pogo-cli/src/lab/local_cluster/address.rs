//! Allocates ports and builds backend URLs for local agents.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    process,
    sync::atomic::{AtomicU32, Ordering},
};

/// A backend URL from which per-agent URLs are derived. `Debug` prints only the scheme, because the
/// URL may contain secrets.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Template {
    url: String,
    peers: Option<Peers>,
}

/// The parts of a peer-to-peer (gossip or libp2p) URL.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Peers {
    scheme: &'static str,
    host: IpAddr,
    query: String,
    /// The parent of the agents' data directories, which are named by port.
    data: Option<String>,
}

/// The reason why a URL cannot be used as a [`Template`]. Nothing was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TemplateError {
    /// The in-memory backend cannot connect separate processes.
    #[error(
        "memory:// members are all in one process: use a network backend, such as gossip://127.0.0.1:0"
    )]
    Memory,
    /// The URL does not have a specific IP address and port 0.
    #[error(
        "ports are assigned automatically: use an address of this machine with port 0, such as gossip://127.0.0.1:0"
    )]
    Port,
    /// The URL sets a parameter that is generated for each agent.
    #[error("{0:?} is set automatically for each agent: remove it from the URL")]
    FilledIn(&'static str),
}

/// An agent's listen addresses, reserved until it starts.
#[derive(Debug)]
pub(super) struct Ports {
    /// The peer-to-peer address, if the backend needs one.
    pub(super) address: Option<SocketAddr>,
    /// The HTTP address, which stays the same across restarts.
    pub(super) http: SocketAddr,
    /// Open sockets that keep other processes from taking the ports.
    reserved: Vec<(UdpSocket, TcpListener)>,
}

impl Template {
    /// Parses a backend URL. Gossip and libp2p URLs must have port 0 and no seeds. With `data=DIR`,
    /// each agent gets its own subdirectory.
    ///
    /// # Errors
    /// Returns [`TemplateError`] if per-agent URLs cannot be derived.
    pub(crate) fn new(url: &str) -> Result<Self, TemplateError> {
        let (scheme, rest) = url.split_once("://").unwrap_or((url, ""));
        let (bind, query) = rest.split_once('?').unwrap_or((rest, ""));
        for parameter in ["name", "seeds", "bootstrap", "advertise"] {
            let is_given = |pair: &str| pair.split('=').next() == Some(parameter);
            if query.split('&').any(is_given) {
                return Err(TemplateError::FilledIn(parameter));
            }
        }
        let scheme = ["memory", "gossip", "libp2p"].into_iter().find(|it| *it == scheme);
        let peers = match scheme {
            Some("memory") => return Err(TemplateError::Memory),
            Some(scheme) => {
                let bind: SocketAddr = bind.parse().map_err(|_not_one| TemplateError::Port)?;
                if bind.port() != 0 || bind.ip().is_unspecified() {
                    return Err(TemplateError::Port);
                }
                let (data, others): (Vec<_>, Vec<_>) =
                    query.split('&').partition(|pair| pair.starts_with("data="));
                let data = data.first().and_then(|pair| pair.strip_prefix("data="));
                let query = others.join("&");
                let data = data.map(str::to_owned);
                Some(Peers { scheme, host: bind.ip(), query, data })
            }
            None => None,
        };
        Ok(Self { url: url.to_owned(), peers })
    }

    /// Returns the URL scheme.
    pub(crate) fn scheme(&self) -> &str {
        self.url.split("://").next().unwrap_or_default()
    }

    /// Returns a template for a separate cluster that shares no data with earlier ones.
    ///
    /// For a store, appends `suffix` to the cluster name. For gossip and libp2p, uses it as
    /// a subdirectory of the data directory.
    #[must_use]
    pub(crate) fn apart(&self, suffix: &str) -> Self {
        if let Some(peers) = &self.peers {
            let data = peers.data.as_ref().map(|dir| format!("{dir}/{suffix}"));
            return Self { peers: Some(Peers { data, ..peers.clone() }), ..self.clone() };
        }
        let (place, query) = match self.url.split_once('?') {
            Some((place, query)) => (place, format!("?{query}")),
            None => (self.url.as_str(), String::new()),
        };
        let (scheme, place) = place.split_once("://").unwrap_or((place, ""));
        let (hosts, cluster) = place.split_once('/').unwrap_or((place, ""));
        // With Redis and PostgreSQL, the cluster may be a parameter, and the path a database.
        if let Some((before, after)) = query.split_once("cluster=") {
            let (cluster, rest) = after.split_at(after.find('&').unwrap_or(after.len()));
            let url = format!("{scheme}://{place}{before}cluster={cluster}-{suffix}{rest}");
            return Self { url, peers: None };
        }
        let is_redis = scheme.starts_with("redis") || scheme.starts_with("valkey");
        if scheme.starts_with("postgres") || (is_redis && cluster.parse::<u16>().is_ok()) {
            let start = if query.is_empty() { "?" } else { "&" };
            let url = format!("{scheme}://{place}{query}{start}cluster=pogo-{suffix}");
            return Self { url, peers: None };
        }
        let cluster = if cluster.is_empty() { "pogo" } else { cluster };
        Self { url: format!("{scheme}://{hosts}/{cluster}-{suffix}{query}"), peers: None }
    }

    /// Returns a template on which entities are linearizable if the cluster has `voters` agents.
    ///
    /// Gossip and libp2p get a majority as their quorum, and stores get a listener for calls. A
    /// parameter that the URL already has is not changed. If the number of agents is even, one does not vote, because a
    /// cluster with a free seat is not founded.
    pub(super) fn for_entities(&self, voters: u16) -> Self {
        let mut template = Self { url: with_calls(&self.url), peers: self.peers.clone() };
        if let Some(Peers { query, .. }) = &mut template.peers
            && !query.split('&').any(|pair| pair.starts_with("quorum="))
        {
            let separator = if query.is_empty() { "" } else { "&" };
            *query = format!("{query}{separator}quorum={}", voters.div_ceil(2));
        }
        template
    }

    /// Reserves the ports for a new agent.
    pub(super) fn reserve(&self) -> io::Result<Ports> {
        let (http, sockets) = free_port(Ipv4Addr::LOCALHOST.into())?;
        let mut place = Ports { address: None, http, reserved: vec![sockets] };
        if let Some(peers) = &self.peers {
            let (address, sockets) = free_port(peers.host)?;
            place.address = Some(address);
            place.reserved.push(sockets);
        }
        Ok(place)
    }

    /// Returns the backend URL for an agent, with `others` as its seeds.
    pub(super) fn url(&self, place: &Ports, others: &[SocketAddr]) -> String {
        let (Some(peers), Some(address)) = (&self.peers, place.address) else {
            return self.url.clone();
        };
        let data = peers.data.as_ref().map(|dir| format!("{dir}/{}", address.port()));
        peers.url(address, others, &data.unwrap_or_default())
    }

    /// Returns the backend URL for a client, which needs no fixed port and no data directory.
    pub(super) fn client_url(&self, seeds: &[SocketAddr]) -> String {
        match &self.peers {
            Some(peers) => peers.url(SocketAddr::new(peers.host, 0), seeds, ""),
            None => self.url.clone(),
        }
    }
}

impl Peers {
    fn url(&self, address: SocketAddr, seeds: &[SocketAddr], data: &str) -> String {
        let seeds = seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let parameters = [("seeds=", seeds.as_str()), ("", self.query.as_str()), ("data=", data)];
        let given = parameters.iter().filter(|(_, value)| !value.is_empty());
        let query: Vec<_> = given.map(|(name, value)| format!("{name}{value}")).collect();
        if query.is_empty() {
            format!("{}://{address}", self.scheme)
        } else {
            format!("{}://{address}?{}", self.scheme, query.join("&"))
        }
    }
}

impl std::fmt::Debug for Template {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Template").field(&self.scheme()).finish()
    }
}

impl Ports {
    /// Releases the ports so that the agent can bind them.
    pub(super) fn release(&mut self) {
        self.reserved.clear();
    }
}

/// Keeps the calls of a local cluster on loopback, unless the store's URL has `calls`.
pub(crate) fn with_calls(url: &str) -> String {
    let is_store =
        ["etcd", "postgres", "redis", "valkey"].iter().any(|scheme| url.starts_with(scheme));
    if !is_store || url.split(['?', '&']).any(|it| it.starts_with("calls=")) {
        return url.to_owned();
    }
    format!("{url}{}calls=127.0.0.1:0", if url.contains('?') { '&' } else { '?' })
}

/// The port range, below the ephemeral ports. Repeatedly dialing a closed ephemeral port can cause
/// a TCP self-connection.
const PORTS: std::ops::Range<u32> = 20_000..32_000;

/// Binds a port that is free for both UDP and TCP.
fn free_port(host: IpAddr) -> io::Result<(SocketAddr, (UdpSocket, TcpListener))> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let count = PORTS.end - PORTS.start;
    // Start at a different port in each process, to avoid collisions.
    let first = process::id().wrapping_mul(97);
    let mut last = io::ErrorKind::AddrInUse.into();
    for _ in 0..count {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = PORTS.start + first.wrapping_add(step) % count;
        let address = SocketAddr::new(host, u16::try_from(port).unwrap_or_default());
        match UdpSocket::bind(address).and_then(|udp| Ok((udp, TcpListener::bind(address)?))) {
            Ok(sockets) => return Ok((address, sockets)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => last = error,
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_url_gets_a_port_and_seeds() {
        let template = Template::new("gossip://127.0.0.1:0?key=k.key").unwrap();
        let others = ["127.0.0.1:7001", "127.0.0.1:7002"].map(|address| address.parse().unwrap());
        let place = template.reserve().unwrap();
        let address = place.address.unwrap();
        assert_eq!(
            template.url(&place, &others),
            format!("gossip://{address}?seeds=127.0.0.1:7001,127.0.0.1:7002&key=k.key")
        );
        assert_eq!(template.url(&place, &[]), format!("gossip://{address}?key=k.key"));
        for scheme in ["gossip", "libp2p"] {
            let template = Template::new(&format!("{scheme}://127.0.0.1:0")).unwrap();
            assert_eq!(template.url(&place, &[]), format!("{scheme}://{address}"));
        }
    }

    #[test]
    fn each_agent_and_cluster_gets_its_own_directory() {
        let template = Template::new("gossip://127.0.0.1:0?data=/tmp/a&preset=lan").unwrap();
        let place = template.reserve().unwrap();
        let address = place.address.unwrap();
        let port = address.port();
        let wanted = format!("gossip://{address}?preset=lan&data=/tmp/a/{port}");
        assert_eq!(template.url(&place, &[]), wanted);
        let wanted = format!("gossip://{address}?preset=lan&data=/tmp/a/7/{port}");
        assert_eq!(template.apart("7").url(&place, &[]), wanted);
    }

    #[test]
    fn other_backend_urls_need_no_per_agent_values() {
        let template = Template::new("etcd://127.0.0.1:2379/demo?ttl=5s").unwrap();
        let place = template.reserve().unwrap();
        assert_eq!(place.address, None);
        assert_eq!(template.url(&place, &[]), "etcd://127.0.0.1:2379/demo?ttl=5s");
    }

    #[test]
    fn separate_cluster_gets_a_name_suffix() {
        for (url, wanted) in [
            ("etcd://a,b:4001/demo?ttl=5s&new=yes", "etcd://a,b:4001/demo-7?ttl=5s&new=yes"),
            ("etcd://a/demo", "etcd://a/demo-7"),
            ("etcd://a?ca=/b", "etcd://a/pogo-7?ca=/b"),
            ("redis://a?cluster=shop&ttl=5s", "redis://a?cluster=shop-7&ttl=5s"),
            ("redis://a/2?ttl=5s", "redis://a/2?ttl=5s&cluster=pogo-7"),
            ("postgres://u@a/shop", "postgres://u@a/shop?cluster=pogo-7"),
            ("redis+cluster://a/shop", "redis+cluster://a/shop-7"),
            ("gossip://127.0.0.1:0?key=k.key", "gossip://127.0.0.1:0?key=k.key"),
        ] {
            let template = Template::new(url).unwrap();
            assert_eq!(template.apart("7").url, wanted);
        }
    }

    #[test]
    fn entities_get_a_majority_or_a_listener_unless_the_url_has_one() {
        for (url, voters, wanted) in [
            ("gossip://127.0.0.1:0", 1, "gossip://127.0.0.1:0?quorum=1"),
            ("gossip://127.0.0.1:0?data=d&key=k", 3, "gossip://127.0.0.1:0?key=k&quorum=2"),
            ("libp2p://127.0.0.1:0", 4, "libp2p://127.0.0.1:0?quorum=2"),
            ("gossip://127.0.0.1:0?quorum=3", 3, "gossip://127.0.0.1:0?quorum=3"),
            ("etcd://a/b", 3, "etcd://a/b?calls=127.0.0.1:0"),
            ("redis://a?new=yes", 3, "redis://a?new=yes&calls=127.0.0.1:0"),
            ("redis://a?calls=127.0.0.2:0", 3, "redis://a?calls=127.0.0.2:0"),
        ] {
            assert_eq!(Template::new(url).unwrap().for_entities(voters).client_url(&[]), wanted);
        }
    }

    #[test]
    fn reserved_port_cannot_be_bound_until_released() {
        let template = Template::new("gossip://127.0.0.1:0").unwrap();
        let [mut one, other] = [0, 1].map(|_| template.reserve().unwrap());
        assert_ne!(one.address, other.address);
        let address = one.address.unwrap();
        assert!(UdpSocket::bind(address).is_err() && TcpListener::bind(address).is_err());
        one.release();
        assert!(UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok());
    }

    #[test]
    fn url_with_per_agent_values_is_rejected() {
        for (url, words) in [
            ("memory://demo", "one process"),
            ("gossip://127.0.0.1:7946", "port 0"),
            ("gossip://0.0.0.0:0", "an address of this machine"),
            ("gossip://host:0", "port 0"),
            ("gossip://127.0.0.1:0?seeds=a:1", "\"seeds\""),
            ("gossip://127.0.0.1:0?preset=lan&name=me", "\"name\""),
        ] {
            let error = Template::new(url).unwrap_err().to_string();
            assert!(error.contains(words), "{url}: {error}");
        }
    }
}
