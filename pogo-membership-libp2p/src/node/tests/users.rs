//! The check of a peer's user, on both transports and in both directions.

use std::net::Ipv4Addr;

use pogo_gossip::engine::DialError;
use pogo_net::local_user::UserCheck;

use super::*;
use crate::node::startup::{open_checking, user_check};

const ADDRESSES: [&str; 2] = ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"];

/// Opens a node to which every peer of this test is another user.
async fn refusing(config: Libp2pConfig) -> Rogue {
    let settings = Settings { config, cluster: ClusterName::new("pogo").unwrap() };
    let users = UserCheck::refusing_own_user(Ipv4Addr::LOCALHOST.into());
    let Opened { network, engine, gauges } =
        Box::pin(open_checking(settings, PeerId::from_random(7), &users)).await.unwrap();
    Rogue { network, me: gauges.identity, engine: engine.me }
}

async fn seed_error(mut dialler: Rogue) -> DialError {
    dialler.network.dial(Target::Seed(0));
    let failure = |input: &Input<Identity>| {
        assert!(!matches!(input, Input::LinkUp { .. }), "the peer was admitted");
        if let Input::DialFailed { error, .. } = input { Some(error.clone()) } else { None }
    };
    dialler.wait_for_event(failure).await
}

#[tokio::test]
async fn seed_of_another_user_is_rejected_with_the_remedy() {
    for address in ADDRESSES {
        let config = Libp2pConfig::new(address).unwrap();
        let seed = Rogue::open(config.clone()).await.detach();

        let error = seed_error(refusing(config.bootstrap([seed]).unwrap()).await).await;
        let DialError::Rejected(why) = error else { panic!("{address}: {error:?}") };
        assert!(why.contains("runs as another user"), "{why}");
    }
}

#[tokio::test]
async fn dialler_of_another_user_gets_no_link() {
    for address in ADDRESSES {
        let config = Libp2pConfig::new(address).unwrap();
        let seed = refusing(config.clone()).await.detach();

        seed_error(Rogue::open(config.bootstrap([seed]).unwrap()).await).await;
    }
}

#[test]
fn only_a_member_on_loopback_without_access_control_checks_users() {
    let key = pogo_backend::key::Key::generate().unwrap();
    let is_checked = |config| {
        format!("{:?}", user_check(&config).unwrap()) != format!("{:?}", UserCheck::default())
    };

    assert_eq!(is_checked(loopback()), !pogo_backend::Waiver::LocalClients.is_given());
    assert!(!is_checked(loopback().pre_shared_key(key)));
    assert!(!is_checked(loopback().open()));
}
