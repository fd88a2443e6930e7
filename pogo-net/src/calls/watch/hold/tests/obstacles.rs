use pogo_core::{
    membership::{Event, Health, MemberStatus, holds::Holds},
    time::Timestamp,
};

use super::{cluster::TTL, *};
use crate::calls::watch::hold::Obstacle;

#[track_caller]
fn assert_reports(cluster: &Cluster, expected: Option<Obstacle>) {
    assert_eq!(cluster.context(0).status().unwrap().obstacle, expected.map(Obstacle::describe));
}

fn has_hold(cluster: &Cluster) -> bool {
    cluster.context(0).deadline().get() != Timestamp::MAX
}

fn report_store_error(cluster: &Cluster, member: usize) {
    let event = Event::Health(Health::Healthy);
    cluster.context(member).view.send_if_modified(|view| view.observe(&event));
}

#[tokio::test(start_paused = true)]
async fn peer_that_appears_soon_takes_effect_at_once() {
    let mut cluster = cluster(&[2]).await;
    cluster.run_for(TTL).await;
    assert_reports(&cluster, Some(Obstacle::NoPeer));

    cluster.join(1, 0);
    cluster.run_for(F / 4).await;
    assert_reports(&cluster, None);

    cluster.kill(0);
    assert_expels(&mut cluster, 1, 0, F).await;
}

#[tokio::test(start_paused = true)]
async fn peer_that_appears_late_waits_for_the_lease_in_hand() {
    for (guarded_for, failover) in [(F, TTL.saturating_sub(F)), (TTL, F)] {
        let mut cluster = cluster(&[2]).await;
        cluster.run_for(TTL * 2).await;
        assert!(!has_hold(&cluster));

        cluster.join(1, 0);
        cluster.run_for(guarded_for).await;
        assert_reports(&cluster, (failover > F).then_some(Obstacle::LongHold));

        cluster.kill(0);
        assert_expels(&mut cluster, 1, 0, failover).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_obstacle_is_reported_and_leaves_only_the_lease() {
    let with_quorum = cluster(&[2, 0]).await;
    with_quorum.context(1).view.send_modify(|view| view.uses_quorum = true);

    for (mut cluster, obstacle) in [
        (with_quorum, Obstacle::QuorumChildren),
        (Cluster::start(&[2, 0], |it| it.rejecting = [1].into()).await, Obstacle::Unreachable),
        (
            Cluster::start(&[2, 0], |it| it.without_counters = [0].into()).await,
            Obstacle::NoCounters,
        ),
        (
            Cluster::start(&[2, 0], |it| it.without_counters = [1].into()).await,
            Obstacle::NoCounters,
        ),
    ] {
        cluster.run_for(TTL * 2).await;
        assert_reports(&cluster, Some(obstacle));
        assert!(!has_hold(&cluster), "{obstacle:?}");

        let dials = cluster.state().dials;
        assert_undisturbed(&mut cluster).await;
        assert!(cluster.state().dials - dials <= 3, "{obstacle:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unreachable_or_draining_peer_is_skipped() {
    let mut cluster =
        Cluster::start(&[2, 0, 0, 0, 0], |faults| faults.rejecting = [1].into()).await;
    cluster.set_status(3, MemberStatus::Draining);
    cluster.leave(2);
    assert_undisturbed(&mut cluster).await;
    // Each search begins with the unreachable peer. The first then finds member 2, and the second member 4.
    assert_eq!(cluster.state().dials, 4);

    cluster.kill(0);
    assert_expels(&mut cluster, 4, 0, F).await;
}

#[tokio::test(start_paused = true)]
async fn guardian_expels_nobody_after_a_store_error() {
    let mut cluster = cluster(&[2, 0]).await;
    cluster.kill(0);
    report_store_error(&cluster, 1);

    cluster.run_for(TTL * 2).await;
    assert_eq!(cluster.expulsions(), []);
}

#[tokio::test(start_paused = true)]
async fn guardian_expels_nobody_after_a_reconnection_that_its_feed_has_not_shown() {
    let mut cluster = cluster(&[2, 0]).await;
    cluster.kill(0);
    cluster.inject(|faults| _ = faults.reconnected.insert(1, Instant::now()));

    cluster.run_for(TTL * 2).await;
    assert_eq!(cluster.expulsions(), []);
}

#[tokio::test(start_paused = true)]
async fn pause_after_a_store_error_lasts_for_the_ttl_of_the_member() {
    let mut cluster = cluster(&[2, 0]).await;
    cluster.context(1).view.send_modify(|view| view.ttl = F / 2);
    cluster.kill(0);
    report_store_error(&cluster, 1);

    cluster.run_for(TTL * 2).await;
    assert_eq!(cluster.expulsions(), []);
}

#[tokio::test(start_paused = true)]
async fn guardian_with_a_store_error_answers_until_it_is_replaced() {
    let mut cluster = cluster(&[2, 0, 0]).await;
    cluster.inject(|faults| faults.is_store_stalled = true);
    report_store_error(&cluster, 1);
    assert_undisturbed(&mut cluster).await;
    assert_reports(&cluster, Some(Obstacle::StoreError));

    cluster.inject(|faults| faults.is_store_stalled = false);
    cluster.run_for(F).await;
    cluster.kill(0);
    assert_expels(&mut cluster, 2, 0, F).await;
}

#[tokio::test(start_paused = true)]
async fn store_error_of_an_earlier_session_is_no_obstacle() {
    let mut cluster = cluster(&[2, 0]).await;
    report_store_error(&cluster, 1);
    cluster.run_for(F).await;
    assert_reports(&cluster, Some(Obstacle::StoreError));

    cluster.context(1).view.send_modify(|view| {
        view.begin_session();
        view.observe(&Event::Synced);
    });
    cluster.run_for(F * 2).await;
    cluster.kill(0);
    assert_expels(&mut cluster, 1, 0, F).await;
}
