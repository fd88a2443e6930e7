use std::{
    assert_matches,
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use pogo_conformance::free_address;
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::MembershipError,
    record::{Key as RecordKey, Record, Stage, Stamp, Version},
};
use pogo_gossip::shared_records::ScopedKey;
use pogo_net::{
    accept::MAX_PENDING_HANDSHAKES,
    wire::{MAX_DATAGRAM, SecurityContext},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};

use super::{
    bind::{Bound, advertised, bind},
    call_streams::CallTransport,
    connections::SeedDial,
    network::{Sockets, Timeouts},
};
use crate::{
    address::HostPort,
    driver::{Counters, Network as _, Traffic, link::OUTBOUND_BYTES},
    engine::{DialError, Input, LinkId, Target},
    key::Key,
    message::Message,
    peer::PeerId,
    swim::{Body, Packet},
};

const LONG: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A socket transport under test, with its address and counters.
struct Peer {
    network: Sockets,
    addr: SocketAddr,
    counters: Arc<Counters>,
    security: SecurityContext,
}

fn security(cluster: &str, key: Option<u8>) -> SecurityContext {
    let key = key.map(|byte| Key::from_bytes([byte; Key::BYTES]));
    SecurityContext::new(&ClusterName::new(cluster).unwrap(), key.as_ref())
}

async fn peer_of(security: SecurityContext, time_limit: Duration, seeds: Vec<HostPort>) -> Peer {
    let Bound { udp, tcp, addr } = bind(free_address().unwrap()).await.unwrap();
    udp.writable().await.unwrap();
    let bound = Bound { udp, tcp, addr };
    let counters = Arc::new(Counters::default());
    let time_limit = Timeouts { connect: time_limit, handshake: time_limit };
    let ways =
        CallTransport { security: security.for_calls(), time_limit, switchboard: Arc::default() };
    let ways = Arc::new(ways);
    let told = Arc::clone(&counters);
    let network = Sockets::listen(bound, security.clone(), seeds, ways, told);
    Peer { network, addr, counters, security }
}

async fn peer() -> Peer {
    peer_of(security("pogo", Some(7)), LONG, Vec::new()).await
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn packet(probe: u64) -> Packet {
    let body = Body::Nack { probe };
    Packet { from: PeerId::from_random(1), body, updates: Vec::new() }
}

fn put(len: usize) -> Message {
    let value = vec![5; len];
    let version = Version::of(9, BootId::from_random(3), Some(&value));
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.into()) };
    let key = ScopedKey { scope: Scope::new("monitors").unwrap(), key: RecordKey::new("spec/a") };
    Message::Put { batch: 1, records: vec![(key, record)], more: false }
}

impl Peer {
    async fn next(&mut self) -> Input {
        let next = async {
            loop {
                match self.network.poll() {
                    // Skip the keepalives that a large message causes on a slow machine.
                    Some(Input::Received { message: Message::OwnedAck(0), .. }) => {}
                    Some(input) => return input,
                    None => self.network.ready().await,
                }
            }
        };
        timeout(LONG, next).await.expect("timed out waiting for an input")
    }

    async fn link(&mut self) -> LinkId {
        let input = self.next().await;
        let Input::LinkUp { link, .. } = input else { panic!("expected LinkUp: {input:?}") };
        link
    }

    async fn dial_error(&mut self, to: SocketAddr) -> DialError {
        self.network.check_on(to);
        let input = self.next().await;
        let Input::DialFailed { target, error } = input else {
            panic!("expected DialFailed: {input:?}")
        };
        assert_eq!(target, Target::Peer(to));
        error
    }

    /// Waits until the traffic counters satisfy `wanted`.
    async fn counts(&mut self, wanted: impl Fn(&Traffic) -> bool) {
        let waiting = async {
            while !wanted(&self.counters.read()) {
                assert!(self.network.poll().is_none(), "the engine should receive no input");
                // `ready` would hang, because counter updates do not wake it.
                tokio::task::yield_now().await;
            }
        };
        let counted = timeout(LONG, waiting).await;
        assert!(counted.is_ok(), "{:?}", self.counters.read());
    }
}

async fn linked() -> (Peer, LinkId, Peer, LinkId) {
    let mut one = peer().await;
    let mut other = peer().await;
    one.network.dial(Target::Peer(other.addr));
    let there = other.link().await;
    let here = one.link().await;
    (one, here, other, there)
}

/// Asserts that `peer` still accepts connections and datagrams.
async fn assert_works(peer: &mut Peer) {
    let mut fresh = peer_of(peer.security.clone(), LONG, Vec::new()).await;
    fresh.network.dial(Target::Peer(peer.addr));
    let there = peer.link().await;
    let here = fresh.link().await;
    fresh.network.send(here, &put(3));
    assert!(matches!(peer.next().await, Input::Received { message, .. } if message == put(3)));
    peer.network.close(there);
    fresh.network.send_datagram(peer.addr, &packet(77));
    assert!(matches!(peer.next().await, Input::Datagram { packet: it, .. } if it == packet(77)));
}

#[tokio::test]
async fn received_datagram_includes_its_sender() {
    let one = peer().await;
    let mut other = peer().await;
    one.network.send_datagram(other.addr, &packet(5));
    let input = other.next().await;
    let Input::Datagram { from, packet: it } = input else { panic!("{input:?}") };
    assert_eq!((from, it), (one.addr, packet(5)));
}

#[tokio::test]
async fn link_delivers_messages_in_order_in_both_directions() {
    let (mut one, here, mut other, there) = linked().await;
    let sent = [put(1), put(1024 * 1024), Message::InStep, put(2)];
    for message in &sent {
        one.network.send(here, message);
        other.network.send(there, message);
    }
    for (peer, link) in [(&mut one, here), (&mut other, there)] {
        for message in &sent {
            let input = peer.next().await;
            let Input::Received { link: over, message: it } = input else { panic!("{input:?}") };
            assert_eq!((over, &it), (link, message));
        }
    }
}

#[tokio::test]
async fn seed_hostname_is_resolved() {
    let mut other = peer().await;
    let seed = HostPort { host: "localhost".to_owned(), port: Some(other.addr.port()) };
    let mut one = peer_of(security("pogo", Some(7)), LONG, vec![seed]).await;
    one.network.dial(Target::Seed(0));
    other.link().await;
    assert!(matches!(one.next().await, Input::LinkUp { dialled: Some(Target::Seed(0)), .. }));
}

fn call(to: &[SocketAddr], linked: &[SocketAddr]) -> (SeedDial, Vec<SocketAddr>) {
    let call = SeedDial {
        name: HostPort { host: "service".to_owned(), port: None },
        ours: loopback(1),
        linked: linked.iter().copied().collect(),
        security: Arc::new(security("pogo", Some(7))),
        time_limit: Timeouts { connect: LONG, handshake: CONNECT_TIMEOUT },
    };
    (call, to.to_vec())
}

/// Runs a seed dial. Returns each connected address with its `is_last` flag, and the overall
/// result.
async fn dialled(
    (call, to): (SeedDial, Vec<SocketAddr>),
) -> (Vec<(SocketAddr, bool)>, Result<(), DialError>) {
    let answered = std::cell::RefCell::new(Vec::new());
    let ended = call.dial_each(to, |addr, _, is_last| answered.borrow_mut().push((addr, is_last)));
    let ended = timeout(LONG, ended).await.expect("timed out waiting for the dial to end");
    (answered.into_inner(), ended)
}

/// An unresponsive first address must not delay the others.
#[tokio::test]
async fn silent_seed_address_does_not_block_the_others() {
    let one = peer().await;
    let other = peer().await;
    let silent = TcpListener::bind(loopback(0)).await.unwrap();
    let silent = silent.local_addr().map(|addr| (silent, addr)).unwrap();
    let (answered, ended) = dialled(call(&[silent.1, one.addr, other.addr], &[])).await;
    let who: BTreeSet<_> = answered.iter().map(|(addr, _)| *addr).collect();
    assert_eq!(who, BTreeSet::from([one.addr, other.addr]));
    assert!(answered.iter().all(|(_, is_last)| !is_last), "one address is still pending");
    assert_matches!(ended, Err(DialError::Unreachable(_)));

    let (answered, ended) = dialled(call(&[one.addr, other.addr], &[])).await;
    assert_eq!(answered.iter().map(|(_, is_last)| *is_last).collect::<Vec<_>>(), [false, true]);
    assert_eq!(ended, Ok(()));
}

#[tokio::test]
async fn seed_is_refused_only_if_all_its_addresses_refuse() {
    let other = peer_of(security("pogo", Some(8)), LONG, Vec::new()).await;
    let closed = free_address().unwrap();
    assert_eq!(dialled(call(&[closed], &[])).await.1, Err(DialError::Refused));
    let (_, ended) = dialled(call(&[other.addr, closed], &[])).await;
    assert_matches!(ended, Err(DialError::Rejected(_)));
}

#[test]
fn connected_addresses_are_not_redialled() {
    let [me, one, two] = [1, 2, 3].map(loopback);
    for (found, linked, wanted) in [
        (vec![me, one, two], vec![], vec![one, two]),
        (vec![me, one, two], vec![one], vec![two]),
        (vec![me], vec![], vec![me]),
        (vec!["[::1]:2".parse().unwrap(), two], vec![], vec![two]),
    ] {
        let (call, found) = call(&found, &linked);
        assert_eq!(call.select_addresses(found.clone()).unwrap(), wanted, "{found:?}");
    }
    let (done, found) = call(&[me, one], &[one]);
    assert!(done.select_addresses(found).unwrap().is_empty(), "no new address should be selected");
    let (call, _) = call(&[], &[]);
    assert!(call.select_addresses(Vec::new()).unwrap().is_empty());
    let crowd = (2..2000).map(loopback).collect();
    assert!(
        call.select_addresses(crowd).unwrap().len() < 50,
        "the number of dials should be limited"
    );
}

#[tokio::test]
async fn peer_shutdown_causes_one_link_down_and_refused_dials() {
    let (mut one, here, other, there) = linked().await;
    let Peer { mut network, addr, .. } = other;
    network.send(there, &put(4));
    // Queued messages must arrive before the link closes.
    network.shut_down(LONG).await;
    assert!(matches!(one.next().await, Input::Received { message, .. } if message == put(4)));
    assert!(matches!(one.next().await, Input::LinkDown(link) if link == here));
    assert_eq!(one.dial_error(addr).await, DialError::Refused);
    one.network.send(here, &put(1));
    assert!(one.network.poll().is_none(), "LinkDown should be reported once");
}

/// The engine may learn during the dial that the peer is alive, so an unverified refusal must not
/// count.
#[tokio::test]
async fn tcp_refusal_without_a_udp_probe_is_only_unreachable() {
    let mut one = peer().await;
    let closed = free_address().unwrap();
    one.network.dial(Target::Peer(closed));
    let input = one.next().await;
    assert_matches!(input, Input::DialFailed { error: DialError::Unreachable(_), .. });
}

#[tokio::test]
async fn local_close_flushes_and_is_reported_only_to_the_peer() {
    let (mut one, here, mut other, there) = linked().await;
    one.network.send(here, &put(1024 * 1024));
    one.network.close(here);
    other.network.send(there, &put(1));
    assert!(matches!(other.next().await, Input::Received { .. }));
    assert!(matches!(other.next().await, Input::LinkDown(link) if link == there));
    one.counts(|it| it.links == 0).await;
}

#[tokio::test]
async fn link_to_a_slow_reader_is_closed() {
    let (mut one, here, other, _) = linked().await;
    // `other` is never polled, so its buffer fills, then the kernel's, then our send queue.
    let mut sent = 0;
    let down = loop {
        one.network.send(here, &put(1024 * 1024));
        sent += 1024 * 1024;
        tokio::task::yield_now().await;
        match one.network.poll() {
            Some(input) => break input,
            None => assert!(sent < 20 * OUTBOUND_BYTES, "the send queue should be bounded"),
        }
    };
    assert_matches!(down, Input::LinkDown(link) if link == here);
    assert_eq!(one.counters.read().overflows, 1);
    drop(other);
}

#[tokio::test]
async fn unanswered_dial_times_out() {
    let silent = TcpListener::bind(loopback(0)).await.unwrap();
    let addr = silent.local_addr().unwrap();
    let mut one = peer_of(security("pogo", Some(7)), CONNECT_TIMEOUT, Vec::new()).await;
    let error = one.dial_error(addr).await;
    assert_eq!(
        error,
        DialError::Unreachable(format!("{addr}: the handshake failed: no answer within 300 ms"))
    );
}

#[tokio::test]
async fn key_or_cluster_mismatch_names_the_remedy() {
    for (ours, theirs, advice) in [
        (security("pogo", Some(1)), security("pogo", Some(2)), "the same `key` file"),
        (security("pogo", None), security("pogo", Some(2)), "set `key` to the same file here"),
        (security("pogo", Some(1)), security("pogo", None), "set `key` to the same file there"),
        (
            security("pogo", Some(1)),
            security("other", Some(1)),
            "use the same `cluster` everywhere",
        ),
    ] {
        let mut other = peer_of(theirs, LONG, Vec::new()).await;
        let mut one = peer_of(ours, LONG, Vec::new()).await;
        let error = one.dial_error(other.addr).await;
        let DialError::Rejected(why) = error else { panic!("{error:?}") };
        assert!(why.contains(advice), "{why}");
        other.counts(|it| it.refused_streams.total() == 1).await;
        one.network.send_datagram(other.addr, &packet(1));
        other.counts(|it| it.refused_datagrams.total() == 1).await;
        assert_works(&mut other).await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn peer_of_another_user_exchanges_neither_links_nor_datagrams() {
    let users = pogo_net::local_user::UserCheck::refusing_own_user(Ipv4Addr::LOCALHOST.into());
    let mut member = peer_of(security("pogo", None).checking_users(users), LONG, Vec::new()).await;
    let mut other = peer_of(security("pogo", None), LONG, Vec::new()).await;

    for error in [other.dial_error(member.addr).await, member.dial_error(other.addr).await] {
        let DialError::Rejected(why) = error else { panic!("{error:?}") };
        assert!(why.contains("runs as another user"), "{why}");
    }

    other.network.send_datagram(member.addr, &packet(1));
    member.network.send_datagram(other.addr, &packet(2));
    member.counts(|it| it.refused_datagrams.key == 1 && it.refused_streams.key == 1).await;
    assert_eq!(member.counters.read().datagrams_sent, 0);
}

#[tokio::test]
async fn bad_datagrams_are_counted_and_dropped() {
    let mut peer = peer().await;
    let outsider = UdpSocket::bind(loopback(0)).await.unwrap();
    let whole = peer.security.seal_datagram(&packet(1), &[9; 24]).unwrap();
    let mut altered = whole.clone();
    altered[40] ^= 1;
    let oversized = [1; MAX_DATAGRAM + 100];
    for bad in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[], &whole[..30], &altered, &oversized] {
        outsider.send_to(bad, peer.addr).await.unwrap();
    }
    peer.counts(|it| it.refused_datagrams.total() == 5).await;
    let counted = peer.counters.read().refused_datagrams;
    assert_eq!((counted.version, counted.truncated), (1, 2), "{counted:?}");
    assert_eq!((counted.seal, counted.oversized), (1, 1), "{counted:?}");
    assert_works(&mut peer).await;
}

#[tokio::test]
async fn invalid_handshakes_are_counted_and_closed() {
    let mut peer = peer_of(security("pogo", None), LONG, Vec::new()).await;
    let (mut hello, _) = peer.security.dial([3; 24]).unwrap();
    let whole = hello;
    hello[4] = 9;
    let unauthenticated = [&whole[..], &[16, 0, 0, 0], &[0; 16]].concat();
    let lying = [&whole[..], &[0, 0, 0, 64]].concat();
    for bad in [&b"GET / HTTP/1.1\r\n\r\n"[..], &whole[..20], &hello, &unauthenticated, &lying] {
        let mut outsider = TcpStream::connect(peer.addr).await.unwrap();
        outsider.write_all(bad).await.unwrap();
        outsider.shutdown().await.unwrap();
        let mut answer = Vec::new();
        // The close may be a reset, because the listener did not read everything.
        drop(
            timeout(LONG, outsider.read_to_end(&mut answer))
                .await
                .expect("the connection should close"),
        );
    }
    peer.counts(|it| it.refused_streams.total() == 5).await;
    let counted = peer.counters.read().refused_streams;
    assert_eq!((counted.foreign, counted.truncated), (1, 1), "{counted:?}");
    assert_eq!((counted.version, counted.seal), (1, 1), "{counted:?}");
    assert_eq!(counted.oversized, 1, "{counted:?}");
    assert_works(&mut peer).await;
}

#[tokio::test]
async fn bad_frames_close_only_their_own_link() {
    let mut peer = peer_of(security("pogo", None), LONG, Vec::new()).await;
    for (bad, reason) in [
        (&[0xff, 0xff, 0xff, 0xff][..], "oversized"),
        (&[3, 0, 0, 0], "truncated"),
        (&[20, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10], "seal"),
        (&[20, 0, 0, 0, 1], "cut short"),
    ] {
        let mut outsider = TcpStream::connect(peer.addr).await.unwrap();
        let (hello, dialling) = peer.security.dial([3; 24]).unwrap();
        outsider.write_all(&hello).await.unwrap();
        let mut answer = [0; pogo_net::wire::ANSWER_BYTES];
        outsider.read_exact(&mut answer).await.unwrap();
        let (mut sealer, _) = dialling.welcomed(&answer).unwrap();
        let mut sent = Vec::new();
        sealer.prove(&mut sent).unwrap();
        sealer.seal(&put(1), &mut sent).unwrap();
        // A good frame, then a bad one.
        sent.extend_from_slice(bad);
        outsider.write_all(&sent).await.unwrap();
        outsider.shutdown().await.unwrap();

        let link = peer.link().await;
        assert!(matches!(peer.next().await, Input::Received { .. }), "{reason}");
        assert!(matches!(peer.next().await, Input::LinkDown(it) if it == link), "{reason}");
    }
    let counted = peer.counters.read().refused_streams;
    assert_eq!((counted.oversized, counted.truncated, counted.seal), (1, 2, 1), "{counted:?}");
    assert_works(&mut peer).await;
}

#[tokio::test]
async fn incomplete_handshake_times_out() {
    let mut peer = peer_of(security("pogo", Some(7)), CONNECT_TIMEOUT, Vec::new()).await;
    let mut silent = TcpStream::connect(peer.addr).await.unwrap();
    // A partial handshake must time out too.
    silent.write_all(b"p").await.unwrap();
    peer.counts(|it| it.late_handshakes == 1).await;
    assert_eq!(silent.read(&mut [0; 8]).await.unwrap(), 0);
    assert_works(&mut peer).await;
}

#[tokio::test]
async fn many_unauthenticated_connections_do_not_block_a_peer() {
    let mut peer = peer().await;
    let mut crowd = Vec::new();
    for _ in 0..MAX_PENDING_HANDSHAKES + 20 {
        crowd.push(TcpStream::connect(peer.addr).await.unwrap());
    }
    peer.counts(|it| it.crowded_out >= 20).await;
    assert_works(&mut peer).await;
}

#[tokio::test]
async fn port_in_use_error_gives_the_address_and_a_remedy() {
    let peer = peer().await;
    for addr in [peer.addr, loopback(0)] {
        let Err(MembershipError::Misconfigured { reason, .. }) = bind(addr).await else {
            assert_eq!(addr.port(), 0, "a port in use was bound again");
            continue;
        };
        let start = format!("{} is in use by another program", peer.addr);
        assert!(reason.starts_with(&start) && reason.contains("another port"), "{reason}");
    }
}

#[tokio::test]
async fn non_local_bind_address_is_rejected_with_a_remedy() {
    let elsewhere = SocketAddr::from(([192, 0, 2, 1], 0));
    let error = bind(elsewhere).await.unwrap_err().to_string();
    assert!(error.contains("192.0.2.1 is not an address of this machine"), "{error}");
    assert!(error.contains("`advertise`"), "{error}");
}

/// Wildcard bind addresses are covered by the tests of `pogo_net::local_address`.
#[tokio::test]
async fn advertised_address_is_the_one_set_or_bound() {
    let any = SocketAddr::from(([0, 0, 0, 0], 7000));
    let name = |text: &str| text.parse::<HostPort>().unwrap();
    let (set, _) = advertised(any, Some(&name("127.0.0.2")), &[]).await.unwrap();
    assert_eq!(set, SocketAddr::from(([127, 0, 0, 2], 7000)));
    let (set, _) = advertised(any, Some(&name("127.0.0.2:9")), &[]).await.unwrap();
    assert_eq!(set, SocketAddr::from(([127, 0, 0, 2], 9)));
    assert_eq!(advertised(loopback(7), None, &[]).await.unwrap().0, loopback(7));
}
