//! Parsing of `host`, `host:port` and `[::1]:port` addresses.

use std::{fmt, net::Ipv6Addr, str::FromStr};

/// A host name or IP address with an optional port. `PORT` is the default port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort<const PORT: u16> {
    /// The host name or IP address. IPv6 addresses have no brackets.
    pub host: String,
    /// The port, if one was specified.
    pub port: Option<u16>,
}

impl<const PORT: u16> HostPort<PORT> {
    /// Returns the specified port or the default, `PORT`.
    pub const fn port(&self) -> u16 {
        match self.port {
            Some(port) => port,
            None => PORT,
        }
    }
}

/// The string is not a valid host with an optional port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not `HOST`, `HOST:PORT` or `[IPV6]:PORT`")]
pub struct NoHostPort;

impl<const PORT: u16> FromStr for HostPort<PORT> {
    type Err = NoHostPort;

    fn from_str(text: &str) -> Result<Self, NoHostPort> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']').ok_or(NoHostPort)?;
                host.parse::<Ipv6Addr>().map_err(|_error| NoHostPort)?;
                let port = match port.strip_prefix(':') {
                    Some(port) => Some(port),
                    None if port.is_empty() => None,
                    None => return Err(NoHostPort),
                };
                (host, port)
            }
            None => match text.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            },
        };
        let is_host = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
        if host.is_empty() || host.len() > 255 || !host.chars().all(is_host) {
            return Err(NoHostPort);
        }
        // Check the digits first, because `parse` accepts a leading `+`.
        let number = |port: &str| {
            let digits = port.bytes().all(|byte| byte.is_ascii_digit());
            if digits { port.parse().ok() } else { None }
        };
        let port = port.map(|port| number(port).ok_or(NoHostPort)).transpose()?;
        Ok(Self { host: host.to_owned(), port })
    }
}

impl<const PORT: u16> fmt::Display for HostPort<PORT> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port();
        if self.host.contains(':') {
            write!(f, "[{}]:{port}", self.host)
        } else {
            write!(f, "{}:{port}", self.host)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type HostPort = super::HostPort<7946>;

    #[test]
    fn hosts_are_read_with_and_without_a_port() {
        for (text, host, port, shown) in [
            ("seed", "seed", None, "seed:7946"),
            ("seed.example:1", "seed.example", Some(1), "seed.example:1"),
            ("etcd-0.etcd", "etcd-0.etcd", None, "etcd-0.etcd:7946"),
            ("10.0.0.1:65535", "10.0.0.1", Some(65535), "10.0.0.1:65535"),
            ("[::1]:0", "::1", Some(0), "[::1]:0"),
            ("[::1]", "::1", None, "[::1]:7946"),
        ] {
            let read: HostPort = text.parse().unwrap();
            assert_eq!(read, HostPort { host: host.to_owned(), port }, "{text}");
            assert_eq!(read.to_string(), shown);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            ":1",
            "a:",
            "a:b",
            "a:65536",
            "a:+1",
            "::1",
            "[::1",
            "[a]:1",
            "[::1]1",
            "[]:1",
            "a b",
            "a/b",
            "http://a",
            "user@host",
        ] {
            assert_eq!(text.parse::<HostPort>(), Err(NoHostPort), "{text:?}");
        }
    }
}
