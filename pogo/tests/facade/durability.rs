//! A voter that stores state needs a data directory.

use std::assert_matches;

use super::*;

struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        cx.stopping().await;
        Ok(())
    }
}

fn gossip(cluster: &str, parameters: &str) -> Builder {
    member(&format!("gossip://127.0.0.1:0?cluster={cluster}{parameters}"))
}

#[tokio::test]
async fn voter_with_state_and_no_directory_is_refused_with_both_remedies() {
    let error = gossip("volatile", "").kind(Counter).start().await.unwrap_err();

    assert_matches!(error, StartError::MayLoseState { .. });
    let text = error.to_string();
    assert!(text.contains("`data=DIR`") && text.contains("`accept_loss=yes`"), "{text}");
}

#[tokio::test]
async fn each_remedy_lets_the_member_start() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("&data={}", directory.path().display());

    for (cluster, parameters) in [("durable", data.as_str()), ("waived", "&accept_loss=yes")] {
        let member = gossip(cluster, parameters).kind(Counter).start().await.unwrap();
        member.ready().await.unwrap();
        member.shutdown().await;
    }
}

#[tokio::test]
async fn member_without_state_and_non_voter_need_no_directory() {
    let stateless = gossip("stateless", "&name=a").start().await.unwrap();
    let endpoints = pogo::gossip::endpoints();
    let seed = endpoints.iter().find(|endpoint| endpoint.cluster.as_str() == "stateless").unwrap();

    let parameters = format!("&name=b&voter=no&seeds={}", seed.addr);
    let non_voter = gossip("stateless", &parameters).kind(Counter).start().await.unwrap();

    for member in [stateless, non_voter] {
        assert_eq!(member.specs().await.unwrap(), []);
    }
}

#[tokio::test]
async fn prepare_accepts_a_backend_without_a_schema_and_refuses_a_malformed_url() {
    for url in ["gossip://127.0.0.1:0", "memory://prepared"] {
        pogo::prepare(url).await.unwrap();
    }
    assert_matches!(pogo::prepare("gossip").await, Err(pogo::error::PrepareError::Url(_)));
}
