//! What a server is, as far as it says so: a managed one may say little.

use std::time::Duration;

use pogo_core::{
    id::{ClusterName, Scope},
    membership::{Durability, MembershipError},
};
use redis::{Value, cmd};

use crate::{
    LOG,
    answer::bytes,
    config::RedisConfig,
    connect::Connection,
    error::{Intent, Meaning, misconfigured},
    keys::Keys,
};

/// Streams and scripts that may write whatever the time is came with 5, users with 6.
const LEAST_VERSION: u32 = 6;

/// A server's word of itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Server {
    /// What acknowledged writes survive, where that is known.
    pub(crate) durability: Option<Durability>,
}

impl Server {
    /// Asks it.
    ///
    /// # Errors
    /// `Misconfigured`, where members could not rest on it.
    pub(crate) async fn of(connection: &Connection) -> Result<Self, MembershipError> {
        Self::check(info(connection).await?.as_deref())
    }

    /// Reads the answer to `INFO`; `None` where the server gives none to this user.
    ///
    /// # Errors
    /// `Misconfigured`, where members could not rest on it.
    fn check(info: Option<&str>) -> Result<Self, MembershipError> {
        let Some(info) = info else {
            tracing::info!(
                target: LOG,
                "the server does not say how it is set up: see yourself that it evicts nothing and saves to its disk"
            );
            return Ok(Self::default());
        };
        let field = |name: &str| field(info, name);
        if let Some(version) = field("redis_version") {
            let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
            if major.is_some_and(|major| major < LEAST_VERSION) {
                return Err(misconfigured(format!(
                    "the server is version {version}, which lacks what is needed: run Redis {LEAST_VERSION} or later, or Valkey"
                )));
            }
        }
        if let Some(policy) = field("maxmemory_policy").filter(|policy| *policy != "noeviction")
            && !pogo_core::mutant::planted("server that evicts is taken")
        {
            return Err(misconfigured(format!(
                "the server deletes keys where its memory is full (maxmemory-policy {policy}), members and children \
                 among them: set `maxmemory-policy noeviction`"
            )));
        }
        let durability = field("aof_enabled").map(|aof| match aof {
            "1" => Durability::Disk,
            _ => Durability::Server,
        });
        Ok(Self { durability })
    }
}

/// What a server says of itself; `None` where it says nothing to this user.
async fn info(connection: &Connection) -> Result<Option<String>, MembershipError> {
    let read_error = |meaning: Meaning| meaning.into_error(Intent::Read);
    match connection.ask(&cmd("INFO"), Duration::ZERO).await {
        Ok(Value::VerbatimString { text, .. }) => Ok(Some(text)),
        Ok(answer) => {
            Ok(bytes(answer).map_err(read_error)?.and_then(|it| String::from_utf8(it).ok()))
        }
        Err(Meaning::Denied(_) | Meaning::Refused(_) | Meaning::Misconfigured(_)) => Ok(None),
        Err(meaning) => Err(read_error(meaning)),
    }
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = info.lines().filter_map(|line| line.split_once(':'));
    lines.find_map(|(field, value)| (field == name).then_some(value.trim()))
}

/// What a server has exchanged with all its clients since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerTraffic {
    /// Bytes that it received.
    pub received: u64,
    /// Bytes that it sent.
    pub sent: u64,
    /// How often there was something to read.
    pub messages: u64,
}

impl ServerTraffic {
    /// Asks the server; `None` where it does not say.
    ///
    /// # Errors
    /// [`MembershipError`].
    pub async fn read(
        config: &RedisConfig,
        cluster: &ClusterName,
    ) -> Result<Option<Self>, MembershipError> {
        let keys = Keys::new(cluster, &Scope::new("any")?);
        let connection = Connection::open(config, 0, &keys).await?;
        let info = info(&connection).await?.unwrap_or_default();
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
    fn server_that_members_cannot_rest_on_is_refused_with_what_to_do() {
        let error = |info: &str| Server::check(Some(info)).unwrap_err().to_string();
        let old = error("# Server\r\nredis_version:4.0.14\r\n");
        assert!(old.contains("4.0.14") && old.contains("Redis 6 or later"), "{old}");
        let evicts = error("redis_version:7.0.15\r\nmaxmemory_policy:allkeys-lru\r\n");
        assert!(evicts.contains("set `maxmemory-policy noeviction`"), "{evicts}");
    }

    #[test]
    fn what_a_server_does_not_say_is_not_known() {
        assert_eq!(Server::check(None).unwrap().durability, None);
        assert_eq!(Server::check(Some("")).unwrap().durability, None);
        let saves = "redis_version:7.2.4\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\n";
        assert_eq!(Server::check(Some(saves)).unwrap().durability, Some(Durability::Disk));
    }
}
