//! A member that reaches PostgreSQL through a Unix socket needs no network.

use std::{future::ready, process::Command};

use super::PostgresServer;
use crate::{members::WITHIN, strict::Process, support::program, wait::eventually};

#[tokio::test]
async fn member_without_an_address_starts_with_the_default_for_calls() {
    let server = PostgresServer::start_local(None, "").await;
    let directory = server.directory();
    let port = server.port();
    let url = format!("postgres://shop@/shop?host={directory}&port={port}&new=yes&lossless=yes");

    // Even loopback is down in a new network namespace.
    let mut command = Command::new("unshare");
    command.args(["--map-current-user", "--net"]).arg(program("examples/blocking_member"));
    let member = Process::spawn(command.args([url.as_str(), "ash", "child"]));

    eventually("its child runs", WITHIN, || {
        ready(member.last("runs with token").ok_or_else(|| member.since(None)))
    })
    .await;
}
