//! Parses listen and peer addresses, given as `HOST:PORT` or as multiaddresses.

use std::{io, net::IpAddr, net::SocketAddr, str::FromStr};

use libp2p::{
    Multiaddr,
    multiaddr::{self, Protocol},
};
use tokio::net::lookup_host;

/// A host name or IP address with an optional port, which defaults to 7947.
pub(crate) type HostPort = pogo_backend::HostPort<7947>;

/// An invalid or unsupported address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a valid address{why}: write HOST:PORT, or a multiaddress such as /ip4/10.0.0.1/tcp/7947 or \
     /ip4/10.0.0.1/udp/7947/quic-v1"
)]
pub struct AddressError {
    text: String,
    why: String,
}

/// The configured address of a bootstrap peer or relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerAddress {
    /// A DNS name, resolved again for each dial.
    Named {
        /// The host name and port.
        host: HostPort,
        /// The multiaddress components after the host.
        rest: Multiaddr,
    },
    /// An address with a literal IP.
    Fixed(Multiaddr),
}

impl AddressError {
    fn new(text: &str, why: impl Into<String>) -> Self {
        Self { text: text.to_owned(), why: why.into() }
    }
}

impl PeerAddress {
    /// Resolves the address to multiaddresses with literal IPs.
    pub(crate) async fn find(&self) -> io::Result<Vec<Multiaddr>> {
        match self {
            Self::Fixed(addr) => Ok(vec![addr.clone()]),
            Self::Named { host, rest } => {
                let found = lookup_host((host.host.as_str(), host.port())).await?;
                Ok(found.map(|addr| at(addr.ip(), rest)).collect())
            }
        }
    }
}

impl std::fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Named { host, .. } => write!(f, "{}:{}", host.host, host.port()),
            Self::Fixed(addr) => write!(f, "{addr}"),
        }
    }
}

fn at(ip: IpAddr, rest: &Multiaddr) -> Multiaddr {
    rest.iter().fold(Multiaddr::from(ip), Multiaddr::with)
}

impl FromStr for PeerAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let text = text.trim();
        if !text.starts_with('/') {
            let host: HostPort =
                text.parse().map_err(|_error| AddressError::new(text, String::new()))?;
            let rest = Multiaddr::empty().with(Protocol::Tcp(host.port()));
            return Ok(match host.host.parse::<IpAddr>() {
                Ok(ip) => Self::Fixed(at(ip, &rest)),
                Err(_) => Self::Named { host, rest },
            });
        }

        let addr = multiaddress(text)?;
        let mut parts = addr.iter();
        let name = match parts.next() {
            Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
                name.into_owned()
            }
            Some(Protocol::Ip4(_) | Protocol::Ip6(_)) => return Ok(Self::Fixed(addr)),
            Some(_) | None => {
                return Err(AddressError::new(text, ", as it does not start with a host"));
            }
        };

        let rest: Multiaddr = parts.collect();
        let port = port(&rest);
        Ok(Self::Named { host: HostPort { host: name, port }, rest })
    }
}

/// Returns the TCP or UDP port of `addr`.
fn port(addr: &Multiaddr) -> Option<u16> {
    addr.iter().find_map(|part| {
        if let Protocol::Tcp(port) | Protocol::Udp(port) = part { Some(port) } else { None }
    })
}

/// Returns the socket address of a direct multiaddress, or `None` for a relayed one.
pub(crate) fn socket(addr: &Multiaddr) -> Option<SocketAddr> {
    let is_direct = !is_relayed(addr);
    is_direct.then(|| Some(SocketAddr::new(addr.ip_addr()?, port(addr)?)))?
}

pub(crate) fn is_relayed(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Returns whether `addr` uses QUIC, the only supported UDP transport.
pub(crate) fn is_quic(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| matches!(part, Protocol::Udp(_)))
}

fn multiaddress(text: &str) -> Result<Multiaddr, AddressError> {
    let addr: Multiaddr = text
        .parse()
        .map_err(|error: multiaddr::Error| AddressError::new(text, format!(", as {error}")))?;

    let after_host: Vec<Protocol<'_>> = addr.iter().skip(1).take(2).collect();
    match after_host.as_slice() {
        [Protocol::Tcp(_)]
        | [Protocol::Tcp(_), Protocol::P2p(_)]
        | [Protocol::Udp(_), Protocol::QuicV1] => Ok(addr),
        _ => {
            Err(AddressError::new(text, ", as only TCP and QUIC (/udp/PORT/quic-v1) are supported"))
        }
    }
}

/// Parses comma-separated listen addresses. `HOST:PORT` expands to both TCP and QUIC.
pub(crate) fn listen(text: &str) -> Result<Vec<Multiaddr>, AddressError> {
    let texts = text.split(',').map(str::trim).filter(|text| !text.is_empty());

    let mut addrs = Vec::new();
    for text in texts {
        if text.starts_with('/') {
            let addr = multiaddress(text)?;
            if addr.ip_addr().is_none() || addr.iter().any(|part| matches!(part, Protocol::P2p(_)))
            {
                return Err(AddressError::new(
                    text,
                    ", as a local IP address without a peer id is required",
                ));
            }
            addrs.push(addr);
            continue;
        }

        let host: HostPort =
            text.trim_end_matches('/').parse().map_err(|_error| AddressError::new(text, ""))?;
        let ips: Vec<IpAddr> = match host.host.to_ascii_lowercase().as_str() {
            "localhost" => vec![[127, 0, 0, 1].into()],
            // These sockets are not dual-stack, so listen on both families.
            "::" => vec![[0; 16].into(), [0; 4].into()],
            ip => vec![ip.parse().map_err(|_error| {
                AddressError::new(text, ", as a local IP address is required (0.0.0.0 for all)")
            })?],
        };

        for ip in ips {
            let ip = Multiaddr::from(ip);
            addrs.push(ip.clone().with(Protocol::Tcp(host.port())));
            addrs.push(ip.with(Protocol::Udp(host.port())).with(Protocol::QuicV1));
        }
    }

    if addrs.is_empty() {
        return Err(AddressError::new(text, ""));
    }
    Ok(addrs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(addrs: &[Multiaddr]) -> Vec<String> {
        addrs.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn listen_addresses_are_parsed() {
        for (given, wanted) in [
            ("127.0.0.1:5", &["/ip4/127.0.0.1/tcp/5", "/ip4/127.0.0.1/udp/5/quic-v1"][..]),
            ("localhost", &["/ip4/127.0.0.1/tcp/7947", "/ip4/127.0.0.1/udp/7947/quic-v1"]),
            ("[::1]:0/", &["/ip6/::1/tcp/0", "/ip6/::1/udp/0/quic-v1"]),
            ("/ip4/0.0.0.0/tcp/0", &["/ip4/0.0.0.0/tcp/0"]),
            (
                "/ip4/0.0.0.0/tcp/1, /ip4/0.0.0.0/udp/2/quic-v1",
                &["/ip4/0.0.0.0/tcp/1", "/ip4/0.0.0.0/udp/2/quic-v1"],
            ),
        ] {
            assert_eq!(text(&listen(given).unwrap()), wanted, "{given}");
        }
        assert_eq!(listen("[::]:1").unwrap().len(), 4, "should listen on IPv4 and IPv6");
    }

    #[tokio::test]
    async fn peer_addresses_are_parsed_and_resolved() {
        let id = "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp";
        for (given, wanted) in [
            ("10.0.0.1", "/ip4/10.0.0.1/tcp/7947".to_owned()),
            ("[fd00::1]:9", "/ip6/fd00::1/tcp/9".to_owned()),
            ("/dns4/localhost/tcp/3", "/ip4/127.0.0.1/tcp/3".to_owned()),
            (
                &format!("/ip4/10.0.0.1/udp/3/quic-v1/p2p/{id}"),
                format!("/ip4/10.0.0.1/udp/3/quic-v1/p2p/{id}"),
            ),
        ] {
            let found = given.parse::<PeerAddress>().unwrap().find().await.unwrap();
            assert!(text(&found).contains(&wanted), "{given}: {found:?}");
        }
    }

    #[test]
    fn invalid_address_error_shows_valid_forms() {
        for (given, why) in [
            ("", "is not a valid address: write HOST:PORT"),
            ("a:b:c", "is not a valid address: write"),
            ("/ip4/10.0.0.1", "only TCP and QUIC"),
            ("/ip4/10.0.0.1/tcp/1/ws", "only TCP and QUIC"),
            ("/ip4/10.0.0.300/tcp/1", "is not a valid address, as"),
            ("/unix/x/tcp/1", "is not a valid address, as"),
        ] {
            let error = given.parse::<PeerAddress>().unwrap_err().to_string();
            assert!(error.contains(why), "{given}: {error}");
        }
        let error = listen("seed.example:1").unwrap_err().to_string();
        assert!(error.contains("a local IP address is required"), "{error}");
    }
}
