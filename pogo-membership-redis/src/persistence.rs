//! Finds out whether a server syncs each write to its disk, and so keeps it across a restart.
//!
//! Replicas cannot replace that sync. If a primary restarts from an older file, its replicas copy the older data.

use redis::{Value, cmd};

use crate::{
    connect::Connection, error::Failure, keys::Keys, reply::Reply, scripts::RECOGNIZE_SERVER,
    server_info::field,
};

/// When a server syncs its append-only file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncPolicy {
    /// Before it acknowledges a write.
    EachWrite,
    /// The settings are hidden, but a client can wait for the sync with `WAITAOF`.
    Awaitable,
    /// The server has an append-only file, and reveals nothing else to this user.
    Hidden,
    /// Later than the acknowledgement, or never.
    Late,
}

impl SyncPolicy {
    /// Queries the server whose `INFO` is `info`.
    pub(crate) async fn of(connection: &Connection, info: &str) -> Result<Self, Failure> {
        if field(info, "aof_enabled") != Some("1") {
            return Ok(Self::Late);
        }
        if let Some(policy) = Self::configured(connection).await? {
            return Ok(policy);
        }

        // With these arguments, the command returns at once.
        let reply = connection.query_optional(cmd("WAITAOF").arg(&[0, 0, 0])).await?;
        Ok(if reply == Value::Nil { Self::Hidden } else { Self::Awaitable })
    }

    /// Returns `None` if the server does not show its settings.
    async fn configured(connection: &Connection) -> Result<Option<Self>, Failure> {
        let reply =
            connection.query_optional(cmd("CONFIG").arg("GET").arg("*appendfsync*")).await?;
        let mut settings = Reply::of(reply)?;

        let mut policy = None;
        while let Some(name) = settings.text()? {
            match (name.as_str(), settings.text()?.as_deref()) {
                ("appendfsync", Some("always")) => policy = Some(Self::EachWrite),
                ("appendfsync", _) | ("no-appendfsync-on-rewrite", Some("yes")) => {
                    return Ok(Some(Self::Late));
                }
                _ => {}
            }
        }
        Ok(policy)
    }
}

/// Whether a server with a [hidden](SyncPolicy::Hidden) policy can have lost writes.
///
/// The ACL in the manual of 0.8.0 hides the policy. Such a cluster may be safe, so it keeps running until the server restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuity {
    /// The server is the process that members last saw, or its promoted replica.
    Same,
    Restarted,
    /// The cluster does not come from 0.8.0.
    Untracked,
}

impl Continuity {
    /// Compares the server whose `INFO` is `info` with the stored one. `follows` stores this server in any case.
    pub(crate) async fn of(
        connection: &Connection,
        keys: &Keys,
        info: &str,
        follows: bool,
    ) -> Result<Self, Failure> {
        let ids = ["run_id", "master_replid", "master_replid2"].map(|name| field(info, name));
        let [Some(run), Some(history), Some(former_history)] = ids else {
            return Ok(Self::Untracked);
        };

        let arguments = [if follows { "follow" } else { "check" }, run, history, former_history];
        let verdict = connection.run(&RECOGNIZE_SERVER, keys, arguments).await?.text()?;
        Ok(match verdict.as_deref() {
            Some("same") => Self::Same,
            Some("restarted") => Self::Restarted,
            _ => Self::Untracked,
        })
    }
}
