use std::time::Duration;

use pogo_backend::store::lock;
use pogo_core::membership::{DownReason, Event, Health};
use tokio::time::Instant;

use super::{Ring, TTL, id, pass};
use crate::calls::watch::{challenge::ANSWER_TIME, view::IMMUNITY};

#[tokio::test(start_paused = true)]
async fn silent_member_is_expelled_by_all_its_watchers() {
    for (size, watchers) in [(2, [1].as_slice()), (3, &[1, 2]), (5, &[3, 4])] {
        let ring = Ring::new(size);
        let began = Instant::now();

        assert!(ring.expels(watchers).await);
        assert_eq!(began.elapsed(), ANSWER_TIME);
        assert!(lock(&ring.store).records.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_two_watchers_expels_only_after_the_other_has_left() {
    let ring = Ring::new(3);
    assert!(!ring.expels(&[1]).await);

    let leave = async {
        pass(TTL / 2).await;
        lock(&ring.store).emit(&Event::MemberDown(id(2), DownReason::Left));
    };
    assert!(tokio::join!(ring.expels(&[1]), leave).0);
}

#[tokio::test(start_paused = true)]
async fn answer_counts_even_if_no_feed_has_delivered_it() {
    let ring = Ring::new(3);
    lock(&ring.store).lagging = Some(0);
    ring.answer_after(0, Duration::ZERO);

    assert!(!ring.expels(&[1, 2]).await);

    pass(ANSWER_TIME).await;
    assert!(lock(&ring.store).records.is_empty());
}

#[tokio::test(start_paused = true)]
async fn slow_round_trip_extends_the_time_for_an_answer() {
    let ring = Ring::new(2);
    lock(&ring.store).latency = ANSWER_TIME;
    ring.answer_after(0, ANSWER_TIME * 4);

    assert!(!ring.expels(&[1]).await);
}

#[tokio::test(start_paused = true)]
async fn late_answer_withdraws_a_vote() {
    let ring = Ring::new(3);
    let began = Instant::now();
    ring.answer_after(0, ANSWER_TIME * 2);

    assert!(!ring.expels(&[1]).await);
    assert_eq!(began.elapsed(), ANSWER_TIME * 2);
}

#[tokio::test(start_paused = true)]
async fn store_error_ends_the_attempt_and_its_challenge_is_withdrawn_later() {
    let ring = Ring::new(2);
    let outage = async {
        pass(ANSWER_TIME / 2).await;
        lock(&ring.store).is_down = true;
    };
    assert!(!tokio::join!(ring.expels(&[1]), outage).0);

    pass(TTL / 4).await;
    lock(&ring.store).is_down = false;
    pass(TTL / 4).await;

    assert!(lock(&ring.store).records.is_empty());
    assert!(!ring.expels(&[1]).await);
}

#[tokio::test(start_paused = true)]
async fn watcher_waits_one_lease_period_after_an_outage() {
    let ring = Ring::new(2);
    lock(&ring.store).emit(&Event::Health(Health::Degraded { reason: String::new() }));
    pass(TTL * 2).await;
    assert!(!ring.expels(&[1]).await);

    lock(&ring.store).emit(&Event::Health(Health::Healthy));
    pass(TTL / 2).await;
    assert!(!ring.expels(&[1]).await);

    pass(TTL / 2).await;
    assert!(ring.expels(&[1]).await);
}

#[tokio::test(start_paused = true)]
async fn process_is_expelled_at_most_once_a_minute() {
    let ring = Ring::new(2);
    assert!(ring.expels(&[1]).await);
    lock(&ring.store).add(id(0), Some(true));

    pass(IMMUNITY / 2).await;
    assert!(!ring.expels(&[1]).await);

    pass(IMMUNITY / 2).await;
    assert!(ring.expels(&[1]).await);
}

#[tokio::test(start_paused = true)]
async fn quorum_child_that_appears_during_a_challenge_prevents_the_expulsion() {
    let ring = Ring::new(2);
    let declare = async {
        pass(ANSWER_TIME / 2).await;
        ring.view(1).send_modify(|view| view.uses_quorum = true);
    };

    assert!(!tokio::join!(ring.expels(&[1]), declare).0);
}

#[tokio::test(start_paused = true)]
async fn member_outside_the_ring_does_not_prevent_an_expulsion() {
    let ring = Ring::new(2);
    lock(&ring.store).add(id(8), Some(false));
    lock(&ring.store).add(id(9), None);

    assert!(ring.expels(&[1]).await);
}
