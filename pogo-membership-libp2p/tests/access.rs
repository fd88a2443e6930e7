//! Tests access control and the rejection of invalid connections.

use std::{fs, net::TcpListener, path::Path, time::Duration};

use pogo_core::{id::MemberName, membership::MembershipError};
use pogo_membership_libp2p::{AllowList, Identity, Libp2pConfig, key};
use pogo_test_support::proxy::Proxy;
use tokio::{io::AsyncWriteExt, net::TcpStream, runtime::Handle, time::timeout};

use super::members::{Member, assert_works, eventually, loopback, pair};

/// Creates a key file per name and returns each member's settings and identity.
fn keys(dir: &Path, names: &[&str]) -> Vec<(Libp2pConfig, Identity)> {
    let made = names.iter().map(|name| {
        let file = dir.join(format!("{name}.key"));
        fs::write(&file, key::generate().unwrap()).unwrap();
        (loopback().key_file(&file), key::identity(&file).unwrap())
    });
    made.collect()
}

/// Attempts a join that must be denied, and returns the reason.
async fn denied(config: Libp2pConfig, name: &str) -> String {
    match Member::try_join(config, name).await {
        Err(MembershipError::Denied { reason, .. }) => reason,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("the join should be denied"),
    }
}

fn socket(member: &Member) -> String {
    member.addr().replace("/ip4/", "").replace("/tcp/", ":")
}

#[tokio::test]
async fn unlisted_peer_is_rejected_with_a_reason_and_admitted_once_listed() {
    let dir = tempfile::tempdir().unwrap();
    let mut peers = keys(dir.path(), &["one", "two"]).into_iter();
    let (one, first) = peers.next().unwrap();
    let (two, second) = peers.next().unwrap();
    let list = dir.path().join("allow");
    fs::write(&list, format!("{first}\n")).unwrap();

    let mut one = Member::join(one.allow(AllowList::read(&list).unwrap()), "one").await;
    let config = one.seeds(two);
    let reason = denied(config.clone(), "two").await;
    assert!(reason.contains(&second.to_string()) && reason.contains("allow-list"), "{reason}");
    assert!(one.traffic().refused_streams.key > 0, "{:?}", one.traffic());
    assert_eq!(one.traffic().links, 0);

    fs::write(&list, format!("{first}\n{second}\n")).unwrap();
    let two = Member::join(config, "two").await;
    one.sees_up(&two.session.me).await;
    assert_works(&one, &two).await;

    // Removing a peer from the list disconnects it.
    fs::write(&list, format!("{first}\n")).unwrap();
    eventually("the link closes", || one.traffic().links == 0).await;
    eventually("the peer is gone", || one.sees().is_empty()).await;
}

#[tokio::test]
async fn removed_peer_is_disconnected_although_its_replacement_caused_the_reload() {
    let dir = tempfile::tempdir().unwrap();
    let peers = keys(dir.path(), &["one", "old", "new"]);
    let [(one, one_id), (old, old_id), (new, new_id)] = peers.try_into().unwrap();
    let list = dir.path().join("allow");
    fs::write(&list, format!("{one_id}\n{old_id}\n")).unwrap();
    let mut one = Member::join(one.allow(AllowList::read(&list).unwrap()), "one").await;
    let old = Member::join(one.seeds(old), "old").await;
    one.sees_up(&old.session.me).await;

    fs::write(&list, format!("{one_id}\n{new_id}\n")).unwrap();
    let new = Member::join(one.seeds(new), "new").await;
    one.sees_up(&new.session.me).await;

    eventually("only the new peer has a link", || one.traffic().links == 1).await;
}

#[tokio::test]
async fn reserved_name_is_usable_only_by_its_peer() {
    let dir = tempfile::tempdir().unwrap();
    let peers = keys(dir.path(), &["one", "two", "three"]);
    let names = ["one", "two", "three"].map(|name| Some(MemberName::new(name).unwrap()));
    let list = AllowList::of(peers.iter().map(|(_, id)| *id).zip(names));
    let mut configs = peers.into_iter().map(|(config, _)| config.allow(list.clone()));
    let one = Member::join(configs.next().unwrap(), "one").await;
    let two = one.seeds(configs.next().unwrap());
    let error = Member::try_join(two.clone(), "three").await.err().unwrap();
    assert!(matches!(error, MembershipError::NameTaken { .. }), "{error}");
    assert_works(&one, &Member::join(two, "two").await).await;
}

#[tokio::test]
async fn key_mismatch_is_reported_within_seconds() {
    let key = |byte: u8| pogo_backend::key::Key::from_bytes([byte; 32]);
    let one = Member::join(loopback().pre_shared_key(key(7)), "one").await;
    for config in [loopback().pre_shared_key(key(8)), loopback()] {
        let reason = timeout(Duration::from_secs(9), denied(one.seeds(config), "two")).await;
        let reason = reason.expect("timed out waiting for the rejection");
        assert!(reason.contains("another pre-shared key: see `psk`"), "{reason}");
    }
    let same = Member::join(one.seeds(loopback().pre_shared_key(key(7))), "two").await;
    assert_works(&one, &same).await;
}

#[tokio::test]
async fn member_using_another_peers_reserved_name_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let peers = keys(dir.path(), &["one", "two", "three"]);
    let [one, two, three] = peers.try_into().unwrap();
    let names = [("one", one.1), ("two", two.1), ("three", three.1)];
    let names = names.map(|(name, id)| (id, Some(MemberName::new(name).unwrap())));
    let list = AllowList::of(names);
    let mut one = Member::join(one.0.allow(list.clone()), "one").await;
    // The impostor has no allow-list, so its own join succeeds under the reserved name.
    let impostor = Member::join(one.seeds(three.0), "two").await;
    assert_works(&one, &impostor).await;
    assert!(one.sees().is_empty(), "{:?}", one.sees());
    let two = Member::join(one.seeds(two.0.allow(list)), "two").await;
    one.sees_up(&two.session.me).await;
}

#[tokio::test]
async fn replayed_connection_is_rejected_and_other_members_are_unaffected() {
    let (one, two) = pair(loopback()).await;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Proxy::recording(listener, socket(&one).parse().unwrap(), &Handle::current());
    let address = format!("/ip4/127.0.0.1/tcp/{}", proxy.address().port());
    let config = loopback().bootstrap([address]).unwrap();
    let three = Member::join(config, "three").await;
    assert_works(&one, &three).await;
    drop(three);
    eventually("the connection ends", || proxy.recorded().first().is_some_and(|it| it.is_closed))
        .await;
    let said = proxy.recorded().remove(0).bytes;
    assert!(said.len() > 1_000, "{} bytes", said.len());

    let before = one.traffic().refused_streams.total();
    let mut replay = TcpStream::connect(socket(&one)).await.unwrap();
    // The member may close the connection early.
    drop(replay.write_all(&said).await);
    eventually("the rejection is counted", || one.traffic().refused_streams.total() > before).await;
    assert_works(&one, &two).await;
}

#[tokio::test]
async fn five_hundred_silent_connections_from_one_address_harm_no_member() {
    let (one, two) = pair(loopback()).await;
    let mut unauthenticated = Vec::new();
    for _ in 0..500 {
        unauthenticated.push(TcpStream::connect(socket(&one)).await.unwrap());
    }
    eventually("most connections are rejected", || one.traffic().crowded_out >= 400).await;
    assert_works(&one, &two).await;
    drop(unauthenticated);
    // New connections are accepted again.
    let mut three = Member::join(two.seeds(loopback()), "three").await;
    three.sees_up(&one.session.me).await;
}

#[tokio::test]
async fn garbage_is_refused_and_counted() {
    let (one, two) = pair(loopback()).await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 5000], &[0; 64]] {
        let before = one.traffic().refused_streams.total();
        let mut stream = TcpStream::connect(socket(&one)).await.unwrap();
        drop(stream.write_all(garbage).await);
        drop(stream.shutdown().await);
        eventually("the rejection is counted", || one.traffic().refused_streams.total() > before)
            .await;
    }
    assert_works(&one, &two).await;
}
