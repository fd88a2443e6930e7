//! Tests that a member with a data directory finds its former peers after a restart.

use std::time::Duration;

use pogo_core::membership::Membership;
use pogo_membership_libp2p::{Libp2pConfig, Libp2pMembership};
use tempfile::TempDir;
use tokio::time::timeout;

use super::members::{Member, WITHIN, eventually, joining};

#[tokio::test]
async fn restarted_member_joins_its_former_peer_and_starts_alone_once_that_has_stopped() {
    for listen in ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"] {
        let dir = TempDir::new().unwrap();
        let plain = Libp2pConfig::new(listen).unwrap();
        let config = plain.clone().data(dir.path());
        let one = Member::join(config.clone(), "one").await;
        let seeded = plain.bootstrap([one.endpoint().addresses.remove(0)]).unwrap();
        let two = Member::join(seeded, "two").await;
        eventually("the address is saved", || dir.path().join("peers").exists()).await;
        one.session.presence.leave().await.unwrap();
        drop(one);

        // The port and the peer id are new, so the other member cannot dial this one.
        let mut one = Member::join(config.clone(), "one").await;
        assert!(one.sees().contains("two"), "{listen}");
        drop((one, two));

        // Only a refused dial can end this join in time.
        let mut join = joining("pogo", "one");
        join.within = Duration::from_secs(3_600);
        let backend = Libp2pMembership::isolated(config).unwrap();
        timeout(WITHIN, backend.join(join)).await.expect(listen).unwrap();
    }
}
