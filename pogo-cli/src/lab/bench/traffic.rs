//! Reads backend traffic counters from the agents or from the store's servers.

use pogo::error::BackendError;

use super::BenchError;
use crate::{client::Connection, lab::local_cluster::Member};

/// The source of the traffic counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Meter {
    /// Each agent's metrics for the named backend.
    Agents(&'static str),
    /// The metrics of these etcd servers, which must have no other clients.
    #[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "no store is built in"))]
    Servers(Vec<String>),
    /// The statistics of the Redis server at this URL, which must have no other clients.
    #[cfg(feature = "redis")]
    Redis(String),
}

/// Cumulative traffic counters.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Traffic {
    /// Bytes that agents sent.
    pub(super) sent: f64,
    /// Bytes that agents received.
    pub(super) received: f64,
    /// Requests and renewals that agents sent; only servers count them.
    pub(super) messages: Option<f64>,
}

impl Meter {
    /// Returns the counter source for a backend URL, or `None` if there is none.
    pub(super) fn of(url: &str) -> Result<Option<Self>, BackendError> {
        #[cfg(feature = "redis")]
        if url.starts_with("redis") || url.starts_with("valkey") {
            return Ok(Some(Self::Redis(url.to_owned())));
        }
        let scheme = ["gossip", "libp2p"]
            .into_iter()
            .find(|scheme| url.strip_prefix(scheme).is_some_and(|rest| rest.starts_with("://")));
        scheme.map_or_else(|| Self::of_store(url), |scheme| Ok(Some(Self::Agents(scheme))))
    }

    #[cfg(feature = "etcd")]
    fn of_store(url: &str) -> Result<Option<Self>, BackendError> {
        if !url.starts_with("etcd://") {
            return Ok(None);
        }
        let (config, _) = pogo::etcd::EtcdConfig::from_url(url)?;
        Ok(Some(Self::Servers(config.endpoints().to_vec())))
    }

    #[cfg(not(feature = "etcd"))]
    #[expect(clippy::unnecessary_wraps, reason = "same signature as with the etcd feature")]
    const fn of_store(_url: &str) -> Result<Option<Self>, BackendError> {
        Ok(None)
    }

    /// Returns the bytes that crossed the network, counting each byte once. Between agents, every
    /// byte is both sent and received.
    pub(super) fn moved(&self, traffic: Traffic) -> f64 {
        if matches!(self, Self::Agents(_)) { traffic.sent } else { traffic.sent + traffic.received }
    }

    /// Reads the current counters, summed over all agents.
    pub(super) async fn read(&self, agents: &[Member]) -> Result<Traffic, BenchError> {
        let mut pages = Vec::new();
        // For servers, the directions are swapped: they receive what the agents send.
        let (sent, received, messages) = match self {
            Self::Agents(backend) => {
                for agent in agents {
                    pages.push(agent.client.metrics().await?);
                }
                match *backend {
                    "libp2p" => {
                        ("pogo_libp2p_sent_bytes_total", "pogo_libp2p_received_bytes_total", None)
                    }
                    _ => ("pogo_gossip_sent_bytes_total", "pogo_gossip_received_bytes_total", None),
                }
            }
            Self::Servers(addresses) => {
                for address in addresses {
                    pages.push(Connection::new(address, None).text("/metrics").await?);
                }
                (
                    "etcd_network_client_grpc_received_bytes_total",
                    "etcd_network_client_grpc_sent_bytes_total",
                    Some("grpc_server_msg_received_total"),
                )
            }
            #[cfg(feature = "redis")]
            Self::Redis(url) => return of_redis(url).await,
        };
        let total = |counter: &'static str| {
            let sums = pages.iter().map(|page| sum_of(counter, page));
            sums.sum::<Option<f64>>().ok_or(BenchError::NoCounter { counter })
        };
        Ok(Traffic {
            sent: total(sent)?,
            received: total(received)?,
            messages: messages.map(total).transpose()?,
        })
    }
}

#[cfg(feature = "redis")]
async fn of_redis(url: &str) -> Result<Traffic, BenchError> {
    let (config, cluster) = pogo::redis::RedisConfig::from_url(url)?;
    let counts = pogo::redis::ServerTraffic::read(&config, &cluster).await?;
    let counts = counts.ok_or(BenchError::NoCounter { counter: "total_net_input_bytes" })?;
    #[expect(clippy::cast_precision_loss, reason = "all traffic counters are f64")]
    let count = |count: u64| count as f64;
    Ok(Traffic {
        sent: count(counts.received),
        received: count(counts.sent),
        messages: Some(count(counts.messages)),
    })
}

impl Traffic {
    /// Returns the traffic since the reading `earlier`.
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            sent: self.sent - earlier.sent,
            received: self.received - earlier.received,
            messages: self.messages.zip(earlier.messages).map(|(now, then)| now - then),
        }
    }
}

/// Sums a counter over all its labels in Prometheus text.
pub(super) fn sum_of(counter: &str, metrics: &str) -> Option<f64> {
    let value = |line: &str| {
        let rest = line.strip_prefix(counter)?;
        let is_whole_name = rest.starts_with(['{', ' ']);
        is_whole_name.then(|| rest.rsplit(' ').next()?.parse::<f64>().ok()).flatten()
    };
    let values: Vec<_> = metrics.lines().filter_map(value).collect();
    (!values.is_empty()).then(|| values.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: &str = "pogo_gossip_sent_bytes_total";

    #[test]
    fn counter_is_summed_over_its_labels() {
        let metrics = "# HELP pogo_gossip_sent_bytes_total bytes\n\
             pogo_gossip_sent_bytes_total{over=\"udp\"} 100\n\
             pogo_gossip_sent_bytes_total{over=\"tcp\"} 20\n\
             pogo_gossip_sent_bytes_total_other 7\n";
        assert_eq!(sum_of(SENT, metrics), Some(120.0));
        assert_eq!(sum_of(SENT, "pogo_gossip_sent_bytes_total 5\n"), Some(5.0));
        // etcd writes large values in scientific notation.
        assert_eq!(sum_of(SENT, "pogo_gossip_sent_bytes_total 1.5e+06\n"), Some(1_500_000.0));
        assert_eq!(sum_of(SENT, "up 1\n"), None);
    }

    #[test]
    fn meter_matches_the_backend() {
        assert_eq!(Meter::of("gossip://127.0.0.1:0"), Ok(Some(Meter::Agents("gossip"))));
        assert_eq!(Meter::of("carrier://pigeon"), Ok(None));
        #[cfg(feature = "etcd")]
        {
            let servers = ["a:2379", "b:4001"].map(str::to_owned).to_vec();
            assert_eq!(Meter::of("etcd://a,b:4001/shop"), Ok(Some(Meter::Servers(servers))));
            assert_eq!(Meter::of("etcds://a"), Ok(None), "their metrics are encrypted, too");
        }
    }
}
