//! Tests the `Membership` contract over libp2p.

use bytes::Bytes;
use futures_util::future::join_all;
use pogo_conformance::free_address;
use pogo_core::{
    membership::{DownReason, Event, Membership, OwnedUpdate},
    record::Key,
};
use pogo_membership_libp2p::{Libp2pConfig, Libp2pMembership, Timing};
use pogo_test_support::{by_tier, record_latency};
use tokio::time::Instant;

use super::members::{Member, WITHIN, assert_works, eventually, joining, loopback, pair};

/// Sizes for the large-cluster test: members, children per member, and updates in the burst.
const MANY: usize = 30;

fn report(key: String, value: &'static [u8]) -> OwnedUpdate {
    OwnedUpdate { key: Key::new(key), value: Some(Bytes::from_static(value)) }
}

#[tokio::test]
async fn members_share_records_over_tcp_and_over_quic() {
    let tcp = Libp2pConfig::new("/ip4/127.0.0.1/tcp/0").unwrap();
    let quic = Libp2pConfig::new("/ip4/127.0.0.1/udp/0/quic-v1").unwrap();
    for config in [tcp, quic, loopback()] {
        let mut one = Member::join(config.clone(), "one").await;
        let address = one.endpoint().addresses.remove(0);
        let mut two = Member::join(config.bootstrap([address]).unwrap(), "two").await;
        one.sees_up(&two.session.me).await;
        two.sees_up(&one.session.me).await;
        assert_works(&one, &two).await;
    }
}

#[tokio::test]
async fn members_discover_each_other_through_one_seed() {
    let (one, two) = pair(loopback()).await;
    let mut three = Member::join(two.seeds(loopback()), "three").await;
    three.sees_up(&one.session.me).await;
    eventually("a link to each", || [&one, &two, &three].iter().all(|it| it.traffic().links >= 2))
        .await;
    assert_works(&one, &three).await;
    let told = three.session.presence.addresses().await;
    let expected = (one.session.me.boot, one.endpoint().identity.to_string());
    assert!(told.contains(&expected), "{told:?}");
}

#[tokio::test]
async fn leave_is_reported_as_left_and_drop_as_failed() {
    let (mut one, two) = pair(loopback()).await;
    let gone = two.session.me.clone();
    two.session.presence.leave().await.unwrap();
    one.wait_for_event("a leave", |it| *it == Event::MemberDown(gone.clone(), DownReason::Left))
        .await;
    drop(two);
    let three = Member::join(one.seeds(loopback()), "three").await;
    let gone = three.session.me.clone();
    drop(three);
    one.wait_for_event("a crash", |it| *it == Event::MemberDown(gone.clone(), DownReason::Failed))
        .await;
}

#[tokio::test]
async fn member_keeps_its_identity_and_its_port_over_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, two) = pair(loopback()).await;
    drop(two);
    let config = Libp2pConfig::new(&free_address().unwrap().to_string()).unwrap();
    let config = one.seeds(config.key_file(dir.path().join("two.key")));
    let two = Member::join(config.clone(), "two").await;
    let identity = two.endpoint().identity;
    let addr = two.addr();
    let first = two.session.me.clone();
    drop(two);
    let two = Member::join(config, "two").await;
    assert_eq!((two.endpoint().identity, two.addr()), (identity, addr));
    one.sees_up(&two.session.me).await;
    assert!(two.session.me.incarnation > first.incarnation);
    assert_works(&one, &two).await;
}

#[tokio::test]
async fn member_whose_only_seed_is_itself_forms_a_cluster_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_address().unwrap().port();
    let config = Libp2pConfig::new(&format!("127.0.0.1:{port}"))
        .unwrap()
        .key_file(dir.path().join("one.key"))
        .bootstrap([format!("localhost:{port}")])
        .unwrap();
    let began = Instant::now();
    let alone = Member::join(config, "one").await;
    record_latency("joining with itself as the only seed", began.elapsed(), WITHIN / 2);
    assert_eq!(alone.traffic().links, 0);
}

#[tokio::test]
async fn sessions_of_one_backend_share_an_endpoint_and_a_port_in_use_is_rejected() {
    let backend = Libp2pMembership::isolated(loopback()).unwrap();
    let one = Member::join_by(backend.clone(), "one").await.unwrap();
    let two = Member::join_by(backend.clone(), "two").await.unwrap();
    assert_eq!(backend.endpoints().len(), 1);
    assert_works(&one, &two).await;

    let other = Libp2pConfig::new(&one.addr()).unwrap();
    let other = Libp2pMembership::isolated(other).unwrap();
    let error = other.join(joining("pogo", "three")).await.unwrap_err().to_string();
    assert!(error.contains("cannot listen on") && error.contains("in use"), "{error}");
    drop((one, two));
    eventually("the endpoint ends", || backend.endpoints().is_empty()).await;
}

/// Timings are printed but not asserted; the benchmarks cover performance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thirty_members_see_each_other_all_their_children_and_every_change() {
    let (children, burst) = by_tier((100, 1_000), (1_000, 10_000));
    let began = Instant::now();
    // Use longer timeouts so that CPU load causes no false failures.
    let config = loopback().timing(Timing::LAN);
    let first = Member::join(config.clone(), "m0").await;
    let join = |number| {
        let config = first.seeds(config.clone());
        tokio::spawn(async move { Member::join(config, &format!("m{number}")).await })
    };
    let others: Vec<_> = (1..MANY).map(join).collect();
    let mut members = vec![first];
    members.extend(join_all(others).await.into_iter().map(Result::unwrap));
    for member in &mut members {
        eventually("a full view", || member.sees().len() == MANY - 1).await;
    }
    println!("{MANY} members: full view after {:?}", began.elapsed());

    let began = Instant::now();
    for member in &members {
        let name = &member.session.me.name;
        let reports = (0..children).map(|child| report(format!("r/{name}/{child}"), b"running"));
        member.session.presence.publish(reports.collect()).await.unwrap();
    }
    let reports = |member: &Member| {
        let batch = |event: &Event| if let Event::Owned(_, it) = event { it.len() } else { 0 };
        member.seen.iter().map(batch).sum::<usize>()
    };
    for member in &mut members {
        let all = (MANY - 1) * children;
        eventually("every child", || {
            member.sees();
            reports(member) >= all
        })
        .await;
        assert_eq!(reports(member), all, "each report should arrive once");
    }
    println!("{children} children of each seen by all after {:?}", began.elapsed());

    let began = Instant::now();
    let (writer, readers) = members.split_first_mut().unwrap();
    let presence = &writer.session.presence;
    let publish = |change| presence.publish(vec![report(format!("r/{change}"), b"")]);
    // Ignore acknowledgement timeouts, because this test checks only delivery.
    drop(join_all((0..burst).map(publish)).await);
    for reader in readers {
        let all = (MANY - 1) * children + burst;
        eventually("every change", || {
            reader.sees();
            reports(reader) >= all
        })
        .await;
        assert_eq!(reports(reader), all, "each report should arrive once");
    }
    println!("{burst} changes of one seen by all after {:?}", began.elapsed());
}
