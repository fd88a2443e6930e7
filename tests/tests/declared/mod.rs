//! Deploys of declared children on the backends that need no server. The store tests have the others.

mod deploy;

use pogo_conformance::free_address;

/// Gives each process a new address, and the process before it as its seed.
async fn between_peers(scheme: &str, seeds: &str) {
    let mut previous = None;
    deploy::update_and_rollback(|| {
        let address = free_address().unwrap();
        let seed = previous.replace(address).map(|it| format!("&{seeds}={it}"));
        format!("{scheme}://{address}?preset=lan&accept_loss=yes{}", seed.unwrap_or_default())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_and_rollback_on_gossip() {
    between_peers("gossip", "seeds").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_and_rollback_on_libp2p() {
    between_peers("libp2p", "bootstrap").await;
}
