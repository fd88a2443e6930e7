//! Tracks the nodes of a Redis Cluster, so that a member does not depend on those in its URL.

use std::future::pending;

use redis::{Value, cmd};
use tokio::time::sleep;

use crate::{
    address::Address, config::RedisConfig, connect::Connection, discovery::REFRESH_INTERVAL,
    error::Failure, reply::Reply, server_info::query_text,
};

/// Refreshes the discovered addresses until the connection fails, and returns that error.
pub(crate) async fn track_nodes(config: &RedisConfig, connection: &Connection) -> Failure {
    loop {
        match connection.query_optional(cmd("CLUSTER").arg("SLOTS")).await {
            // The server is standalone, or the user may not run the command.
            Ok(Value::Nil) => return pending().await,
            Ok(reply) => {
                if let Ok(nodes) = nodes(reply) {
                    config.discovered.replace(nodes);
                }
            }
            Err(failure) => return failure,
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Counts the replicas in the shard of the connected node, including failed ones. Returns `None` if the user may not list them.
pub(crate) async fn count_replicas(connection: &Connection) -> Result<Option<u16>, Failure> {
    let nodes = query_text(connection, cmd("CLUSTER").arg("NODES")).await?;
    Ok(nodes.as_deref().and_then(replicas_of_myself))
}

/// A line of `CLUSTER NODES` begins with a node's id, its address, its flags and the id of its primary.
fn replicas_of_myself(nodes: &str) -> Option<u16> {
    let is_myself = |line: &&str| {
        line.split(' ').nth(2).is_some_and(|flags| flags.starts_with("myself,master"))
    };
    let id = nodes.lines().find(is_myself)?.split(' ').next()?;

    let replicas = nodes.lines().filter(|line| line.split(' ').nth(3) == Some(id));
    u16::try_from(replicas.count()).ok()
}

/// Returns the primaries and replicas in a `CLUSTER SLOTS` reply.
fn nodes(reply: Value) -> Result<Vec<Address>, Failure> {
    let mut ranges = Reply::of(reply)?;
    let mut nodes = Vec::new();

    while let Some(range) = ranges.next() {
        let mut range = Reply::of(range)?;
        let _first_slot = range.number()?;
        let _last_slot = range.number()?;

        while let Some(node) = range.next() {
            let mut node = Reply::of(node)?;
            // A node may not know its own address.
            let host = node.text()?.filter(|host| !host.is_empty() && host != "?");
            let port = u16::try_from(node.number()?).ok();
            nodes.extend(host.zip(port).map(|(host, port)| Address { host, port }));
        }
    }
    Ok(nodes)
}
