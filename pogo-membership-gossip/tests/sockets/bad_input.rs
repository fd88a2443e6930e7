//! Invalid or unauthorized input yields a clear error or a counted drop, and the cluster keeps
//! working.

use std::{assert_matches, net::SocketAddr, time::Duration};

use pogo_conformance::free_address;
use pogo_core::{
    id::ClusterName,
    membership::{Event, Membership, MembershipError},
};
use pogo_membership_gossip::{GossipConfig, GossipMembership};
use pogo_net::wire::{HEAD_BYTES, SecurityContext};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};

use super::{
    Member, assert_works, eventually, joining, key, keyed, loopback, pair, proxy::Proxy, seeded,
};

#[tokio::test]
async fn port_in_use_error_names_the_port() {
    let member = Member::join(keyed(), "one").await;
    let second = GossipConfig::new(member.addr());
    let error = Member::try_join(second, "two").await.map(drop).unwrap_err();
    assert_matches!(error, MembershipError::Misconfigured { .. });
    let text = error.to_string();
    assert!(text.contains(&format!("{} is in use", member.addr())), "{text}");
    assert!(text.contains("another port"), "{text}");
}

#[tokio::test]
async fn join_with_another_key_or_cluster_fails_with_the_reason() {
    let (one, two) = pair(keyed()).await;
    let plain = loopback();
    for (config, advice) in [
        (keyed().key(key(8)), "give every member the same `key` file"),
        (plain, "set `key` to the same file here"),
    ] {
        let joined = Member::try_join(seeded(config, one.addr()), "stranger").await;
        let error = joined.map(drop).unwrap_err();
        assert_matches!(error, MembershipError::Denied { .. });
        assert!(error.to_string().contains(advice), "{error}");
    }
    let backend = GossipMembership::isolated(seeded(keyed(), one.addr())).unwrap();
    let error = backend.join(joining("other", "stranger")).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("use the same `cluster` everywhere"), "{error}");
    let refused = one.traffic().refused_streams;
    assert!(refused.key >= 2 && refused.seal >= 1, "{refused:?}");
    assert_works(&one, &two).await;
}

#[tokio::test]
async fn join_with_a_key_is_rejected_by_a_plaintext_cluster() {
    let (one, two) = pair(loopback()).await;
    let joined = Member::try_join(seeded(keyed(), two.addr()), "stranger").await;
    let error = joined.map(drop).unwrap_err().to_string();
    assert!(error.contains("the remote peer uses no key"), "{error}");
    assert_works(&one, &two).await;
}

#[tokio::test]
async fn garbage_is_counted_and_the_cluster_keeps_working() {
    let (one, two) = pair(keyed()).await;
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for length in [0, 1, 44, 45, 46, 1000, 1400, 1401, 9000] {
        for first in [0, 1, 255] {
            let mut bytes = vec![0x5a; length];
            if let Some(byte) = bytes.first_mut() {
                *byte = first;
            }
            udp.send_to(&bytes, one.addr()).await.unwrap();
            let mut tcp = TcpStream::connect(one.addr()).await.unwrap();
            // The listener may close the connection before reading everything.
            drop(tcp.write_all(&bytes).await);
            drop(tcp.shutdown().await);
            drop(tcp.read_to_end(&mut Vec::new()).await);
        }
    }
    eventually("all garbage is counted", || {
        let traffic = one.traffic();
        traffic.refused_datagrams.total() >= 27 && traffic.refused_streams.total() >= 24
    })
    .await;
    assert_works(&one, &two).await;
}

#[tokio::test]
async fn replayed_datagrams_are_harmless_and_replayed_streams_are_rejected() {
    let mut one = Member::join(keyed(), "one").await;
    let tcp = TcpListener::bind(free_address().unwrap()).await.unwrap();
    let addr = tcp.local_addr().unwrap();
    let udp = UdpSocket::bind(addr).await.unwrap();
    // Member two is reachable only through the proxy.
    let bound = free_address().unwrap();
    let config = GossipConfig::new(bound).key(key(7)).advertise(&addr.to_string()).unwrap();
    let proxy = Proxy::to(bound, tcp, udp);
    let mut two = Member::join(seeded(config, one.addr()), "member-two").await;
    one.sees_up(&two).await;
    two.sees_up(&one).await;
    let three = Member::join(seeded(keyed(), proxy.addr), "member-three").await;
    two.sees_up(&three).await;
    assert_works(&three, &two).await;
    eventually("the proxy has traffic from both members", || {
        let (datagrams, streams) = proxy.recorded();
        datagrams > 10 && streams > 0
    })
    .await;

    one.clear_events();
    two.clear_events();
    let before = two.traffic();
    for _ in 0..5 {
        proxy.repeat_datagrams().await;
        proxy.repeat_streams().await;
    }
    eventually("repeated streams are refused", || {
        two.traffic().refused_streams.seal > before.refused_streams.seal
    })
    .await;
    assert_works(&one, &two).await;
    assert_works(&three, &two).await;
    for member in [&mut one, &mut two] {
        member.drain_events();
        let is_change = |it: &&Event| matches!(it, Event::MemberUp(_) | Event::MemberDown(..));
        assert_eq!(member.seen.iter().find(is_change), None, "membership should not change");
    }
}

/// Sends `hello` and returns everything received until the connection closes.
async fn answered(to: SocketAddr, hello: &[u8]) -> Vec<u8> {
    let mut tcp = TcpStream::connect(to).await.unwrap();
    tcp.write_all(hello).await.unwrap();
    let mut answer = Vec::new();
    // A rejected connection is closed promptly, whereas an accepted one would stay open.
    drop(
        timeout(Duration::from_secs(5), tcp.read_to_end(&mut answer))
            .await
            .expect("the connection should close"),
    );
    answer
}

#[tokio::test]
async fn call_stream_requires_the_key_and_cannot_pose_as_gossip() {
    let (one, two) = pair(keyed()).await;
    let cluster = ClusterName::new("pogo").unwrap();
    let ours = SecurityContext::new(&cluster, Some(&key(7)));
    let unauthenticated =
        [SecurityContext::new(&cluster, Some(&key(8))), SecurityContext::new(&cluster, None)];
    for outsider in unauthenticated {
        let (hello, _) = outsider.for_calls().dial([1; 24]).unwrap();
        assert_eq!(
            answered(one.addr(), &hello).await.len(),
            HEAD_BYTES,
            "the handshake should be rejected"
        );
    }
    // Swap the magic bytes of a gossip hello and a calls hello.
    for (security, begin) in [(ours.clone(), b"pogc"), (ours.for_calls(), b"pogo")] {
        let (mut hello, _) = security.dial([2; 24]).unwrap();
        hello[..4].copy_from_slice(begin);
        assert_eq!(
            answered(one.addr(), &hello).await.len(),
            HEAD_BYTES,
            "swapped magic bytes should fail authentication"
        );
    }
    assert_works(&one, &two).await;
}
