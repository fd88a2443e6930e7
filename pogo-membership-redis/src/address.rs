//! Redis deployment types and server addresses.

use std::fmt;

use pogo_backend::HostPort;

use crate::error::Failure;

/// The default port of a Redis server.
pub(crate) const PORT: u16 = 6379;
/// The default port of a sentinel.
const SENTINEL_PORT: u16 = 26379;

/// The type of Redis deployment that the configured addresses belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Servers {
    /// Standalone servers. If several are listed, the one that accepts writes is used. A server
    /// that turns out to be a node of a Redis Cluster is treated as such.
    Plain,
    /// Sentinels, which are asked for the primary's address.
    Sentinels {
        /// The primary's name in the `sentinel monitor` directive.
        master: String,
    },
    /// Nodes of a Redis Cluster, which redirect to the node that owns the keys.
    Cluster,
}

impl Servers {
    pub(crate) const fn port(&self) -> u16 {
        match self {
            Self::Plain | Self::Cluster => PORT,
            Self::Sentinels { .. } => SENTINEL_PORT,
        }
    }
}

/// One address of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses `HOST` or `HOST:PORT`, with `port` as the default.
    pub(crate) fn parse(text: &str, port: u16) -> Option<Self> {
        let parsed: HostPort<PORT> = text.parse().ok()?;
        Some(Self { host: parsed.host, port: parsed.port.unwrap_or(port) })
    }

    /// Parses the target of a redirect. An empty host means the host that sent the redirect.
    pub(crate) fn redirected(&self, node: &str) -> Result<Self, Failure> {
        let stored =
            node.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let Some((host, port)) = stored else {
            return Err(Failure::Misconfigured(format!(
                "Redis Cluster redirected to the invalid address {node:?}"
            )));
        };
        let host = if host.is_empty() { &self.host } else { host.trim_matches(['[', ']']) };
        Ok(Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_targets_are_parsed() {
        let asked = Address::parse("10.0.0.1", PORT).unwrap();
        for (node, wanted) in [
            ("10.0.0.2:7001", "10.0.0.2:7001"),
            (":7002", "10.0.0.1:7002"),
            ("::1:7003", "[::1]:7003"),
            ("redis-2.shop:7004", "redis-2.shop:7004"),
        ] {
            assert_eq!(asked.redirected(node).unwrap().to_string(), wanted);
        }
        assert!(asked.redirected("?").is_err());
    }
}
