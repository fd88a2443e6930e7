//! Tests the `Membership` contract over real sockets.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use pogo_backend::Backends;
use pogo_conformance::free_address;
use pogo_core::{
    membership::{DownReason, Event, Membership, MembershipError, OwnedUpdate},
    record::Key as RecordKey,
};
use pogo_membership_gossip::{GossipConfig, GossipMembership, GossipOnly, timing::Timing};
use tokio::{net::TcpListener, time::timeout};

use super::{Member, WITHIN, assert_works, eventually, joining, keyed, loopback, pair, seeded};

fn owned(key: &str, value: &'static [u8]) -> OwnedUpdate {
    OwnedUpdate { key: RecordKey::new(key), value: Some(Bytes::from_static(value)) }
}

#[tokio::test]
async fn three_members_share_records_and_see_what_each_publishes() {
    let (mut one, mut two) = pair(keyed()).await;
    let mut three = Member::join(seeded(keyed(), two.addr()), "member-three").await;
    one.sees_up(&three).await;
    three.sees_up(&one).await;
    two.sees_up(&three).await;

    assert_works(&one, &two).await;
    assert_works(&two, &three).await;

    let update = owned("r/a", b"running");
    three.session.presence.publish(vec![update.clone()]).await.unwrap();
    for member in [&mut one, &mut two] {
        let event = Event::Owned(three.session.me.clone(), vec![update.clone()]);
        member.wait_for_event("owned record", |it| *it == event).await;
        let id = three.session.me.clone();
        let keys = [update.key.clone()];
        let read = member.session.presence.owned(&id, &keys).await.unwrap();
        assert_eq!(read, std::slice::from_ref(&update.value));
    }
    assert_eq!(one.session.presence.lease_deadline(), None);
}

#[tokio::test]
async fn quorum_probes_report_contacts_while_enabled() {
    let (one, two) = pair(keyed()).await;
    let presence = &one.session.presence;
    assert_eq!(presence.contacts(), []);
    presence.probe_all(true);
    let other = two.session.me.boot;
    let asked = || presence.contacts().iter().find(|(boot, _)| *boot == other).map(|it| it.1);
    eventually("a round trip", || asked().is_some()).await;
    let first = asked();
    eventually("another round trip", || asked() > first).await;
    drop(two);
    eventually("the member's departure", || asked().is_none()).await;
}

#[tokio::test]
async fn leave_is_reported_as_left_and_drop_as_failed() {
    let (mut one, two) = pair(keyed()).await;
    two.session.presence.leave().await.unwrap();
    one.sees_down(&two.session, DownReason::Left).await;
    drop(two);

    let three = Member::join(seeded(keyed(), one.addr()), "member-three").await;
    one.sees_up(&three).await;
    let Member { session, .. } = three;
    let me = session.me.clone();
    drop(session);
    let down = Event::MemberDown(me, DownReason::Failed);
    one.wait_for_event("a crash", |event| *event == down).await;
}

#[tokio::test]
async fn sessions_of_one_backend_share_an_endpoint() {
    let backend = GossipMembership::isolated(keyed()).unwrap();
    let mut one = Member::join_by(backend.clone(), "one").await.unwrap();
    let two = Member::join_by(backend.clone(), "member-two").await.unwrap();
    assert_eq!(backend.endpoints().len(), 1);
    one.sees_up(&two).await;
    assert_works(&one, &two).await;
    drop((one, two));
    assert_eq!(backend.endpoints(), []);
}

#[tokio::test]
async fn dropping_the_last_session_handle_closes_the_sockets() {
    let addr = free_address().unwrap();
    let backend = GossipMembership::isolated(GossipConfig::new(addr)).unwrap();
    let one = Member::join_by(backend.clone(), "one").await.unwrap();
    let two = Member::join_by(backend.clone(), "member-two").await.unwrap();
    let records = Arc::clone(&two.session.records);
    drop((one, two));
    assert_eq!(backend.endpoints().len(), 1);
    assert!(TcpListener::bind(addr).await.is_err(), "the port should still be bound");
    drop(records);
    assert_eq!(backend.endpoints(), []);
    // Rebind the same address as soon as the old transport has closed.
    let again = GossipMembership::isolated(GossipConfig::new(addr)).unwrap();
    timeout(WITHIN, async {
        while let Err(error) = Member::join_by(again.clone(), "again").await {
            assert!(matches!(error, MembershipError::Misconfigured { .. }), "{error}");
        }
    })
    .await
    .expect("the port is free again");
}

#[tokio::test]
async fn rejoining_backend_rebinds_its_port_immediately() {
    let addr = free_address().unwrap();
    let config = GossipConfig::new(addr).key(super::key(7));
    let mut one = Member::join(config.clone(), "one").await;
    let mut two = Member::join(seeded(keyed(), addr), "member-two").await;
    one.sees_up(&two).await;
    two.sees_up(&one).await;
    drop(one);
    let fixed = GossipMembership::isolated(config).unwrap();
    timeout(WITHIN, async { while Member::join_by(fixed.clone(), "one").await.is_err() {} })
        .await
        .expect("the port is free");
    for _ in 0..5 {
        let member = Member::join_by(fixed.clone(), "one").await.unwrap();
        assert_eq!(member.addr(), addr);
    }
}

#[tokio::test]
async fn one_address_serves_one_cluster_with_one_set_of_settings() {
    let fixed = GossipConfig::new(free_address().unwrap()).key(super::key(7));
    let shared = |config: &GossipConfig| GossipMembership::new(config.clone()).unwrap();
    let held = shared(&fixed).join(joining("pogo", "one")).await.unwrap();

    let other_timing = fixed.clone().timing(Timing::WAN);
    let error = shared(&other_timing).join(joining("pogo", "two")).await.unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("already listens on")
            && text.contains("with other settings")
            && text.contains("the same URL"),
        "{text}"
    );

    let error = shared(&fixed).join(joining("other", "two")).await.unwrap_err();
    assert!(error.to_string().contains("give cluster \"other\" another port"), "{error}");

    // A backend with equal settings shares the endpoint, where the name is already taken.
    let error = shared(&fixed).join(joining("pogo", "one")).await.unwrap_err();
    assert!(matches!(error, MembershipError::NameTaken { .. }), "{error}");
    assert!(pogo_membership_gossip::endpoints().iter().any(|it| it.traffic.links == 0));
    drop(held);
}

#[tokio::test]
async fn cancelled_join_releases_its_endpoint() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = seeded(loopback(), silent.local_addr().unwrap());
    let backend = GossipMembership::isolated(config).unwrap();
    assert!(backend.waits_for_others());
    let join = backend.join(joining("pogo", "one"));
    assert!(
        timeout(Duration::from_millis(300), join).await.is_err(),
        "the join should still be pending"
    );
    eventually("the endpoint ends", || backend.endpoints().is_empty()).await;
}

#[tokio::test]
async fn peer_with_silent_seeds_forms_a_cluster_after_the_join_timeout_only_with_the_waiver() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("gossip://127.0.0.1:0?seeds={}", silent.local_addr().unwrap());
    let join = |cluster: &str, parameters: &str| {
        let backend = GossipOnly::open(&format!("{url}{parameters}")).unwrap().membership;
        let mut join = joining(cluster, "one");
        join.within = Duration::from_millis(500);
        async move { backend.join(join).await.unwrap() }
    };

    // The protected join begins first, so its timeout has passed when the other one ends.
    let session = tokio::select! {
        biased;
        _ = join("protected", "") => panic!("a timeout has founded a cluster"),
        session = timeout(WITHIN, join("waived", "&accept_loss=yes")) => session,
    };
    assert_eq!(session.expect("join timed out").me.name.as_str(), "one");
}

/// An endpoint leaves with its last session, so a concurrent join must get a new endpoint.
#[tokio::test]
async fn join_that_races_with_the_end_of_the_last_session_is_visible_to_peers() {
    let mut one = Member::join(loopback(), "one").await;
    let backend = GossipMembership::isolated(seeded(loopback(), one.addr())).unwrap();
    for round in 0..20 {
        let two = Member::join_by(backend.clone(), &format!("two-{round}")).await.unwrap();
        two.session.presence.leave().await.unwrap();
        let gone = std::thread::spawn(move || drop(two));
        let three = Member::join_by(backend.clone(), &format!("three-{round}")).await.unwrap();
        gone.join().unwrap();
        one.sees_up(&three).await;
        three.session.presence.leave().await.unwrap();
    }
}

#[tokio::test]
async fn initial_sync_may_exceed_the_send_queue_limit() {
    static REPORT: [u8; 4096] = [7; 4096];
    let config = || loopback().timing(Timing::WAN);
    let one = Member::join(config(), "one").await;
    let reports: Vec<_> = (0..6_000).map(|n| owned(&format!("r/{n}"), &REPORT)).collect();
    one.session.presence.publish(reports).await.unwrap();
    let mut two = Member::join(seeded(config(), one.addr()), "member-two").await;
    two.wait_for_event(
        "all reports",
        |it| matches!(it, Event::Owned(_, all) if all.len() == 6_000),
    )
    .await;
    assert_eq!(one.traffic().overflows, 0);
}

#[tokio::test]
async fn joining_member_receives_compressed_records() {
    let one = Member::join(keyed(), "member-one").await;
    let update = owned("r/a", vec![7; 200_000].leak());
    one.session.presence.publish(vec![update.clone()]).await.unwrap();
    let mut two = Member::join(seeded(keyed(), one.addr()), "member-two").await;
    let event = Event::Owned(one.session.me.clone(), vec![update]);
    two.wait_for_event("owned record", |it| *it == event).await;
    assert!(two.traffic().bytes_received < 50_000, "{:?}", two.traffic());
}

#[test]
fn request_and_drain_timeouts_follow_the_preset() {
    for (timing, seconds) in
        [(Timing::LOCAL, (5, 10)), (Timing::LAN, (10, 10)), (Timing::WAN, (30, 30))]
    {
        let it = GossipMembership::isolated(loopback().timing(timing)).unwrap().capabilities();
        assert_eq!((it.request_timeout.as_secs(), it.drain_timeout.as_secs()), seconds);
    }
}
