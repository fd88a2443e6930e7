//! Tests the public API of the `pogo` crate as an application uses it.

#![cfg(test)]

mod call_all;
mod durability;
mod limits;
mod members;
mod metrics;
mod paused;
mod quorum;
mod workers;

use std::time::Duration;

use pogo::{Builder, StartError, cluster::MemberView, error::BackendError, prelude::*};

/// Timeout for waits, long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

struct Idle;

impl Child for Idle {
    const KIND: &'static str = "idle";
    type Args = String;
    type State = ();

    async fn run(&self, _name: String, cx: ChildContext) -> Exit {
        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}

fn member(url: &str) -> Builder {
    Supervisor::builder("facade").backend(url).kind(Idle)
}

fn names(members: Vec<MemberView>) -> Vec<String> {
    members.into_iter().map(|member| member.id.name.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn supervisors_with_the_same_url_form_a_cluster_and_a_duplicate_name_gets_a_suffix() {
    let url = "memory://facade-one?name=a%20b";
    let first = member(url).start().await.unwrap();
    let second = member(url).start().await.unwrap();
    let apart = member("memory://facade-two?name=c").start().await.unwrap();
    for supervisor in [&first, &second, &apart] {
        supervisor.ready().await.unwrap();
    }
    assert_eq!(names(second.members().await.unwrap()), ["a b", "a b-2"]);
    assert_eq!(names(apart.members().await.unwrap()), ["c"]);

    let spec = ChildSpec::new::<Idle>("x", &"x".to_owned()).unwrap();
    let id = spec.id.clone();
    assert_eq!(id.as_str(), "idle/x");
    first.start_child(spec).await.unwrap();
    second.wait_running(&id, WITHIN).await.unwrap();
    assert_eq!(apart.lookup(&id).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn name_set_in_code_overrides_the_name_in_the_url() {
    let supervisor = member("memory://facade-name?name=url").name("code").start().await.unwrap();
    supervisor.ready().await.unwrap();
    assert_eq!(names(supervisor.members().await.unwrap()), ["code"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_backend_url_is_rejected_with_the_valid_options() {
    let refusal = async |url: &str| match member(url).start().await {
        Err(StartError::Backend(error)) => error,
        other => panic!("{url}: {other:?}"),
    };
    let error = refusal("carrier-pigeon://loft").await;
    assert_eq!(
        error.to_string(),
        "unknown backend \"carrier-pigeon\"; expected one of: etcd, etcds, gossip, libp2p, memory, postgres, redis, \
         rediss, redis+sentinel, redis+cluster, valkey, valkeys"
    );
    let error = refusal("gossip://127.0.0.1:0?sedes=a").await.to_string();
    assert!(
        error.starts_with("gossip has no parameter \"sedes\"; did you mean \"seeds\"?"),
        "{error}"
    );
    assert!(matches!(refusal("gossip://0.0.0.0:7946").await, BackendError::Setting { .. }));
    let error = refusal("memory://x?nmae=a").await;
    assert_eq!(
        error.to_string(),
        "memory has no parameter \"nmae\"; did you mean \"name\"? expected one of: name, accept_loss"
    );
    assert!(matches!(refusal("memory").await, BackendError::Malformed { .. }));
    assert!(matches!(refusal("memory://x?name=").await, BackendError::Id(_)));
}

#[test]
fn modules_of_the_backend_keep_their_root_paths() {
    let name: pogo::id::MemberName = "a".parse::<pogo::backend::id::MemberName>().unwrap();
    let role: pogo::membership::Role = pogo::backend::membership::Role::Voter;
    assert_eq!((name.as_str(), role), ("a", pogo::membership::Role::Voter));
}
