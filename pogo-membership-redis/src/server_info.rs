//! Reads a server's version, settings and traffic from `INFO`. Managed services may omit fields.

use pogo_core::{
    id::{ClusterName, Scope},
    membership::{Durability, MembershipError},
};
use redis::{Cmd, Value, cmd};

use crate::{
    LOG,
    config::RedisConfig,
    connect::Connection,
    error::{Failure, misconfigured, read_error},
    keys::Keys,
    reply::{Reply, bytes},
};

/// The minimum major version. Redis 5 added streams and writes after `TIME` in scripts, and Redis 6
/// added ACLs.
const MIN_VERSION: u32 = 6;

/// The properties that a server reports in `INFO`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Server {
    /// The durability of acknowledged writes, if known.
    pub(crate) durability: Option<Durability>,
    /// Whether the server is known to be a node of a Redis Cluster.
    pub(crate) is_cluster: bool,
}

impl Server {
    /// Queries and validates the server's settings.
    ///
    /// # Errors
    /// Returns `Misconfigured` if the server is too old or evicts keys without a TTL.
    pub(crate) async fn of(connection: &Connection) -> Result<Self, MembershipError> {
        Self::check(info(connection, None).await.map_err(read_error)?.as_deref())
    }

    /// Validates an `INFO` reply. `info` is `None` if this user may not run the command.
    ///
    /// # Errors
    /// Returns `Misconfigured` if the server is too old or evicts keys without a TTL.
    fn check(info: Option<&str>) -> Result<Self, MembershipError> {
        let Some(info) = info else {
            tracing::info!(
                target: LOG,
                "cannot read the server's settings with INFO: make sure that `maxmemory-policy` is not `allkeys-*` and that persistence is enabled"
            );
            return Ok(Self::default());
        };

        let field = |name: &str| field(info, name);
        if let Some(version) = field("redis_version") {
            let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
            if major.is_some_and(|major| major < MIN_VERSION) {
                return Err(misconfigured(format!(
                    "the server is version {version}, which is too old: run Redis {MIN_VERSION} or later, or Valkey"
                )));
            }
        }

        // The `volatile-*` policies evict only keys with a TTL, on which Pogo does not depend.
        let is_safe = |policy: &str| policy == "noeviction" || policy.starts_with("volatile-");
        if let Some(policy) = field("maxmemory_policy").filter(|policy| !is_safe(policy))
            && !pogo_core::mutant::is_mutated("server that evicts is taken")
        {
            return Err(misconfigured(format!(
                "the server evicts keys when its memory is full (maxmemory-policy {policy}), which can delete members \
                 and children: set `maxmemory-policy noeviction` or `volatile-lru`"
            )));
        }

        let durability = field("aof_enabled").map(|aof| match aof {
            "1" => Durability::Disk,
            _ => Durability::Server,
        });
        Ok(Self { durability, is_cluster: field("cluster_enabled") == Some("1") })
    }
}

/// Runs `INFO`. Returns `None` if the command is denied or disabled.
pub(crate) async fn info(
    connection: &Connection,
    section: Option<&str>,
) -> Result<Option<String>, Failure> {
    query_text(connection, cmd("INFO").arg(section)).await
}

/// Runs a command that replies with a report. Returns `None` if the command is denied or disabled.
pub(crate) async fn query_text(
    connection: &Connection,
    command: &Cmd,
) -> Result<Option<String>, Failure> {
    let reply = connection.query_optional(command).await?;
    if let Value::VerbatimString { text, .. } = reply {
        return Ok(Some(text));
    }
    Ok(bytes(reply)?.and_then(|text| String::from_utf8(text).ok()))
}

/// Returns whether the server says that it is a replica.
pub(crate) async fn is_replica(connection: &Connection) -> Result<bool, Failure> {
    if let Some(role) = Reply::of(connection.query_optional(&cmd("ROLE")).await?)?.text()? {
        return Ok(role != "master");
    }

    // Every user may run this command, but some proxies lack it.
    let mut properties = Reply::of(connection.query_optional(cmd("HELLO").arg(2)).await?)?;
    while let Some(name) = properties.text()? {
        if name == "role" {
            return Ok(properties.text()?.is_some_and(|role| role != "master"));
        }
        properties.next();
    }
    Ok(false)
}

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = info.lines().filter_map(|line| line.split_once(':'));
    lines.find_map(|(field, value)| (field == name).then_some(value.trim()))
}

/// A server's total network traffic with all clients since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerTraffic {
    /// Bytes received by the server.
    pub received: u64,
    /// Bytes sent by the server.
    pub sent: u64,
    /// The number of socket reads that the server processed.
    pub messages: u64,
}

impl ServerTraffic {
    /// Reads the server's traffic counters. Returns `None` if it does not report them.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the server cannot be queried.
    pub async fn read(
        config: &RedisConfig,
        cluster: &ClusterName,
    ) -> Result<Option<Self>, MembershipError> {
        let keys = Keys::new(cluster, &Scope::new("any")?);
        let connection = Connection::open(config, 0, &keys).await?;
        let info = info(&connection, None).await.map_err(read_error)?.unwrap_or_default();

        let count = |name: &str| field(&info, name)?.parse().ok();
        let received = count("total_net_input_bytes");
        let sent = count("total_net_output_bytes");
        let messages = count("total_reads_processed");
        let counts = received.zip(sent).zip(messages);
        Ok(counts.map(|((received, sent), messages)| Self { received, sent, messages }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsuitable_server_is_rejected_with_a_remedy() {
        let error = |info: &str| Server::check(Some(info)).unwrap_err().to_string();
        let old = error("# Server\r\nredis_version:4.0.14\r\n");
        assert!(old.contains("4.0.14") && old.contains("Redis 6 or later"), "{old}");
        let evicts = error("redis_version:7.0.15\r\nmaxmemory_policy:allkeys-lru\r\n");
        assert!(evicts.contains("set `maxmemory-policy noeviction`"), "{evicts}");
    }

    #[test]
    fn durability_is_unknown_unless_reported() {
        assert_eq!(Server::check(None).unwrap().durability, None);
        assert_eq!(Server::check(Some("")).unwrap().durability, None);
        let saves = "redis_version:7.2.4\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\n";
        assert_eq!(Server::check(Some(saves)).unwrap().durability, Some(Durability::Disk));
    }
}
