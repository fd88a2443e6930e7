//! The URL and the server of each backend.

use std::{net::Ipv4Addr, process::Command};

use pogo_test_support::{by_tier, namespace::kill_with_parent};

use super::{Role, Settings};
use crate::control::now;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Gossip,
    Libp2p,
    Etcd,
    Redis,
    Postgres,
}

impl Backend {
    pub(crate) const fn is_store(self) -> bool {
        matches!(self, Self::Etcd | Self::Redis | Self::Postgres)
    }

    /// Returns the production URL of docs/backends/choosing.md, without the store's TLS and login.
    pub(super) fn url(self, name: &str, settings: Settings, server: Ipv4Addr) -> String {
        let seeds = "10.0.0.1,10.0.0.2";
        let calls = settings.calls;
        let mut parts = vec![match self {
            Self::Gossip => format!("gossip://0.0.0.0:7946?seeds={seeds}&key=pogo.key"),
            Self::Libp2p => format!("libp2p://0.0.0.0:7947?bootstrap={seeds}&psk=pogo.key"),
            Self::Etcd => format!("etcd://{server}/shop?{calls}"),
            Self::Redis => format!("redis://{server}/shop?{calls}&accept_best_effort_claims=yes"),
            Self::Postgres => {
                // Most faults last for one lease, so the default tier uses that of the other stores.
                let ttl = if settings.parameters.is_empty() { by_tier("&ttl=5s", "") } else { "" };
                format!(
                    "postgres://postgres@{server},{server}:5433/postgres?{calls}&lossless=yes{ttl}"
                )
            }
        }];
        parts.extend(settings.quorum.filter(|_| !self.is_store()).map(|it| format!("quorum={it}")));
        match settings.role {
            Role::Voter if self.is_store() => parts.push(format!("name={name}")),
            Role::Voter => parts.push(format!("name={name}&data={name}")),
            Role::NonVoter if self.is_store() => {
                parts.push(format!("name={name}-{}", now().as_millis()));
            }
            Role::NonVoter => parts.push(format!("name={name}-{}&voter=no", now().as_millis())),
            Role::Client => {}
        }
        parts.extend((!settings.parameters.is_empty()).then(|| settings.parameters.to_owned()));
        parts.join("&")
    }

    /// Returns the command that runs a store with one server at `address`, and its port.
    pub(super) fn server(self, address: Ipv4Addr) -> Option<(Command, u16)> {
        match self {
            Self::Gossip | Self::Libp2p | Self::Postgres => None,
            Self::Etcd => {
                let url = format!("http://{address}:2379");
                let mut etcd = kill_with_parent("etcd");
                etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
                Some((etcd, 2379))
            }
            Self::Redis => {
                let mut redis = kill_with_parent("redis-server");
                redis.args([
                    "--bind",
                    &address.to_string(),
                    "--protected-mode",
                    "no",
                    "--save",
                    "",
                    "--appendonly",
                    "yes",
                    "--appendfsync",
                    "always",
                ]);
                Some((redis, 6379))
            }
        }
    }
}
