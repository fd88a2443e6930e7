//! Tests the PostgreSQL backend against real servers.

mod access;
mod administration;
mod batches;
mod confirmation;
mod conformance;
mod durability;
mod failover;
pub(crate) mod fixture;
mod leases;
mod logins;
mod migrations;
mod pooler;
mod rows;
mod server;
mod sharded;
#[cfg(target_os = "linux")]
mod sharded_bench;
mod shared_pool;
mod story;
mod tables;
mod unix_socket;
mod urls;
mod visibility;

use std::sync::Arc;

use pogo_core::{
    membership::{Expect, MembershipError, Put, PutOutcome},
    record::Key,
};
use pogo_membership_postgres::{PostgresConfig, PostgresMembership};

pub(crate) use self::server::PostgresServer;
use crate::{
    each_store::only_store,
    members::{Member, TTL},
};

const MANUAL: &str = include_str!("../../../../docs/backends/postgres.md");
const CLUSTER: &str = "pogo";

/// Returns the URL of a new store at `hosts`, with further parameters.
fn url(hosts: &str, query: &str) -> String {
    only_store(&format!("postgres://shop@{hosts}/shop?new=yes&{query}"))
}

/// Creates an independent backend, as a separate process would.
pub(crate) fn backend(url: &str) -> Arc<PostgresMembership> {
    Arc::new(PostgresMembership::new(PostgresConfig::from_url(url).expect("a valid URL").0))
}

/// Like [`backend`], with the lease duration of the tests.
fn process(endpoints: &[String]) -> Arc<PostgresMembership> {
    backend(&url(&endpoints.join(","), &format!("ttl={}s", TTL.as_secs())))
}

/// Joins two members, each with a private route to the server.
async fn pair(server: &PostgresServer) -> [Member; 2] {
    Member::several_over(process, CLUSTER, [server.route().await, server.route().await]).await
}

/// Joins a member that renews rarely, so that the test's own request is the first to meet a fault.
async fn quiet_member(endpoint: &str, name: &str) -> Member {
    let member = Member::join(&backend(&url(endpoint, "ttl=600s")), CLUSTER, name).await;
    member.writes(name, "has joined").await;
    member.sees("its own write", |it| it.shared.contains_key(&Key::new(name))).await;
    member
}

/// Makes one attempt to create a record, without reading it first.
async fn create(member: &Member, key: &str) -> Result<Vec<PutOutcome>, MembershipError> {
    member.records.put(vec![Put { expect: Expect::Absent, ..member.record(key, "value") }]).await
}
