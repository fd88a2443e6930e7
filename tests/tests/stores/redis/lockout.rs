//! Tests that an agent which cannot use its store reports that, with the reason.

use std::{fs, process::Stdio};

use pogo_conformance::free_address;
use tempfile::NamedTempFile;
use tokio::process::Command;

use super::{RedisServer, Settings};
use crate::{
    members::WITHIN,
    support::{output, program},
    wait::eventually,
};

async fn wait_for_list(http: &str, what: &str, matches: impl Fn(&str) -> bool) {
    eventually(what, WITHIN * 2, || async {
        let mut members = Command::new(program("pogo"));
        members.args(["members", "--http", http]);
        let list = output(members).await?;
        if matches(&list) { Ok(()) } else { Err(list) }
    })
    .await;
}

#[tokio::test]
async fn member_list_and_log_show_why_the_store_is_unusable() {
    let lines = vec!["user ann on >sesame ~* +@all".to_owned()];
    let server = RedisServer::start_with(Settings { lines, ..Settings::default() }).await;
    let http = free_address().expect("a free port").to_string();
    let log = NamedTempFile::new().expect("failed to open file");
    let url = format!("redis://ann:sesame@{}?new=yes", server.endpoint());
    let _agent = Command::new(program("pogo"))
        .args(["agent", "--name", "a", "--http", &http, "--backend", &url])
        .stdout(Stdio::null())
        .stderr(log.reopen().expect("failed to open file"))
        .kill_on_drop(true)
        .spawn()
        .expect("the agent starts");
    let is_healthy = |list: &str| list.contains("active") && !list.contains("DEGRADED");
    wait_for_list(&http, "the agent has joined", is_healthy).await;

    // The first fault keeps the session. The second ends it and prevents the next one.
    for (cause, trigger, reason, remedy) in [
        ("acl setuser ann off", "client kill user ann", "password", "acl setuser ann on"),
        (
            "config set maxmemory-policy allkeys-lru",
            "flushall",
            "allkeys-lru",
            "config set maxmemory-policy noeviction",
        ),
    ] {
        let admin = async |line: &str| server.admin(&line.split(' ').collect::<Vec<_>>()).await;
        admin(cause).await;
        admin(trigger).await;
        wait_for_list(&http, reason, |list| list.contains("DEGRADED") && list.contains(reason))
            .await;
        admin(remedy).await;
        wait_for_list(&http, "the agent has recovered", is_healthy).await;
        let logged = fs::read_to_string(&log).expect("failed to read log");
        assert!(logged.contains(reason) && !logged.contains("sesame"), "{logged}");
    }
}
