//! What agents do about a member that is older than 0.8.0.

use std::{sync::Arc, time::Duration};

use pogo::backend::{AllBackends, Backends};
use pogo_backend::SystemClock;
use pogo_core::{
    id::BootId,
    membership::{Join, MemberMetadata, MemberStatus, NameChoice, OwnedUpdate, Session},
    record::Key,
};

use super::process::{Agent, pogo, wait_for};

const URL: &str = "gossip://127.0.0.1:0?preset=local";

/// Joins a member whose metadata record lacks the feature `costs`.
async fn join_old(url: &str) -> (impl Sized + use<>, Session) {
    let backend = AllBackends::open(url).unwrap().membership;
    let join = Join {
        cluster: "pogo".parse().unwrap(),
        scope: "pogo".parse().unwrap(),
        name: NameChoice::Exactly("old".parse().unwrap()),
        boot: BootId::from_random(7),
        metadata: MemberMetadata::default(),
        within: Duration::from_secs(15),
        clock: Arc::new(SystemClock::start_now()),
        needs_durability: false,
    };
    let session = backend.join(join).await.unwrap();

    let value = Some(r#"{"format":1,"features":["sets","voters"]}"#.into());
    session.presence.publish(vec![OwnedUpdate { key: Key::new("m"), value }]).await.unwrap();
    session.presence.set_status(MemberStatus::Active).await.unwrap();
    (backend, session)
}

#[test]
fn old_member_fails_the_status_and_blocks_joins_until_it_leaves() {
    let agent = Agent::start(&["--name", "a", "--backend", URL]);
    let url = format!("{URL}&seeds={}", agent.gossip_address());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_backend, old) = runtime.block_on(join_old(&url));

    let problem = wait_for("the status names the old member", || {
        let status = agent.get("/v1/status").json();
        status["problems"]
            .as_array()?
            .iter()
            .find(|problem| problem["status"] == "unsupported")
            .cloned()
    });
    assert_eq!(problem["member"], "old");
    assert!(!agent.command(&["status"]).status.success());

    let refused = pogo(&["agent", "--name", "b", "--backend", &url, "--http", "127.0.0.1:0"])
        .output()
        .unwrap();
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && error.contains("older than Pogo 0.8.0 (old)"), "{error}");

    runtime.block_on(old.presence.leave()).unwrap();
    wait_for("the status is healthy", || agent.command(&["status"]).status.success().then_some(()));
    Agent::start(&["--name", "b", "--backend", &url]);
}
