//! Tests of the store client's leases, watches and requests.

use std::assert_matches;

use pogo_core::membership::{DownReason, Health, MemberStatus};

use super::*;

#[test]
fn renewals_extend_the_lease_deadline() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.events(b);
    fixture.run(60_000);
    assert!(fixture.events(b).is_empty(), "no member should be reported as failed");
    let renewed = fixture.store.renewed(fixture.now, a).unwrap();
    assert!(fixture.now.since(renewed) <= TTL / 4);
}

#[test]
fn idle_cluster_steps_only_for_renewals_and_expiry_checks() {
    let mut fixture = Fixture::new();
    fixture.join("a", 1);
    fixture.join("b", 2);
    fixture.run(1_000);
    let mut steps = 0;
    let until = fixture.now + TTL * 100;
    while fixture.store.next_step_at().is_some_and(|at| at <= until) {
        fixture.store.step();
        steps += 1;
    }
    // Each member renews four times per TTL. The remaining steps are lease expiry checks.
    assert!(steps <= 800 + 140, "{steps} steps");
}

#[test]
fn crash_is_detected_within_the_lease_ttl_plus_a_second() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(5_300);
    let gone = fixture.joined(a).unwrap();
    fixture.store.crash(a);
    fixture.events(b);
    fixture.run(u64::try_from(TTL.as_millis()).unwrap() * 3 / 4 - 10);
    assert!(fixture.events(b).is_empty(), "the lease has not expired yet");
    fixture.run(2_010);
    assert_eq!(fixture.events(b), [Event::MemberDown(gone, DownReason::Failed)]);
}

#[test]
fn leave_is_reported_at_once_and_deletes_owned_keys() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    let me = fixture.joined(a).unwrap();
    fixture.ask(a, owned("k", "1"));
    fixture.token(a, "c");
    fixture.events(b);
    assert!(matches!(fixture.ask(a, MembershipRequest::Leave), Answer::Done));
    fixture.run(0);
    assert_eq!(fixture.events(b), [Event::MemberDown(me, DownReason::Left)]);
    assert!(fixture.store.claims().is_empty());
    assert!(!fixture.store.is_open(a));
    let events = fixture.events(a);
    assert!(
        !events.contains(&Event::Evicted),
        "a member that left must not be evicted: {events:?}"
    );
}

#[test]
fn feed_sends_a_snapshot_and_then_every_change_in_order() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.ask(a, owned("k", "1"));
    fixture.put(a, "s", 1, Expect::Absent);
    let b = fixture.join("b", 2);
    let events = fixture.events(b);
    assert_eq!(events.first(), Some(&Event::Reset { rolled_back: false }));
    assert_eq!(events.last(), Some(&Event::Synced));
    assert!(events.contains(&Event::Shared(vec![(Key::new("s"), record(1))])));
    assert!(
        events.iter().any(|event| matches!(event, Event::Owned(by, _) if by.name == name("a")))
    );
    for value in ["2", "3", "4"] {
        fixture.ask(a, owned("k", value));
    }
    fixture.ask(a, MembershipRequest::SetStatus(MemberStatus::Active));
    let told: Vec<String> = fixture.events(b).iter().map(|event| format!("{event:?}")).collect();
    assert_eq!(told.len(), 4);
    assert!(told[0].contains("b\"2\"") && told[2].contains("b\"4\""), "{told:?}");
    assert!(told[3].contains("Active"));
}

#[test]
fn compare_and_set_has_one_winner_and_is_idempotent() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    assert_eq!(fixture.put(a, "s", 2, Expect::Absent), PutOutcome::Applied);
    assert_eq!(
        fixture.put(b, "s", 3, Expect::Absent),
        PutOutcome::Stale { current: Some(record(2)) }
    );
    assert_eq!(fixture.put(a, "s", 2, Expect::Absent), PutOutcome::Applied);
    let exactly = Expect::Exactly(record(2).stamp);
    assert_eq!(fixture.put(b, "s", 3, exactly), PutOutcome::Applied);
    assert_eq!(fixture.put(a, "s", 4, exactly), PutOutcome::Stale { current: Some(record(3)) });
    assert_eq!(
        fixture.put(a, "s", 2, Expect::Newer),
        PutOutcome::Stale { current: Some(record(3)) }
    );
}

#[test]
fn batch_sees_its_own_writes() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let batch = vec![put("s", 2, Expect::Absent), put("s", 1, Expect::Newer)];
    let Answer::Put(outcomes) = fixture.ask(a, MembershipRequest::Put(batch)) else { panic!() };
    assert_eq!(outcomes[1], PutOutcome::Stale { current: Some(record(2)) });
}

#[test]
fn lost_reply_is_ambiguous_and_the_retry_is_idempotent() {
    let mut fixture = Fixture::with(StoreConfig { lost_replies: 0, ..StoreConfig::default() });
    let a = fixture.join("a", 1);
    fixture.store.config.lost_replies = 1_000;
    let lost = fixture.ask(a, MembershipRequest::Acquire(vec![Key::new("c")]));
    assert_matches!(lost, Answer::Failed(MembershipError::Ambiguous { .. }));
    assert_eq!(fixture.store.claims().len(), 1, "the request was applied");
    fixture.store.config.lost_replies = 0;
    let token = fixture.token(a, "c");
    assert_eq!(fixture.token(a, "c"), token, "a retry must return the same token");
}

#[test]
fn lock_release_notifies_only_waiting_members() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    let c = fixture.join("c", 3);
    fixture.token(a, "c");
    assert!(matches!(fixture.acquire(b, "c"), Ok(ClaimOutcome::HeldBy { .. })));
    fixture.events(b);
    fixture.events(c);
    fixture.ask(a, MembershipRequest::Release(vec![Key::new("c")]));
    assert_eq!(fixture.events(b), [Event::ClaimFree(vec![Key::new("c")])]);
    assert!(fixture.events(c).is_empty());
}

#[test]
fn outage_fails_requests_but_evicts_no_member() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(3_000);
    fixture.events(a);
    fixture.store.set_outage(fixture.now, true);
    fixture.run(60_000);
    let events = fixture.events(a);
    assert!(matches!(events[..], [Event::Health(Health::Degraded { .. })]), "{events:?}");
    let refused = fixture.ask(a, MembershipRequest::Get(Vec::new()));
    assert!(matches!(refused, Answer::Failed(MembershipError::Unavailable { .. })));
    let before = fixture.store.renewed(fixture.now, a);
    assert!(fixture.now.since(before.unwrap()) > TTL, "the lease must not be renewed in an outage");
    fixture.store.set_outage(fixture.now, false);
    fixture.run(10_000);
    assert_eq!(fixture.events(a), [Event::Health(Health::Healthy)]);
    assert!(fixture.store.is_open(b));
    assert!(fixture.store.renewed(fixture.now, a) > before);
}

#[test]
fn request_in_flight_during_a_disconnect_is_ambiguous() {
    let mut fixture =
        Fixture::with(StoreConfig { latency: Duration::from_millis(10), ..StoreConfig::default() });
    let a = fixture.ask_to_join(NameChoice::Exactly(name("a")), 1);
    fixture.run(500);
    let id = fixture.send(a, MembershipRequest::Put(vec![put("s", 1, Expect::Absent)]));
    fixture.store.set_outage(fixture.now, true);
    fixture.run(0);
    let answer = fixture.answer(a, id);
    assert!(matches!(answer, Some(Answer::Failed(MembershipError::Ambiguous { .. }))));
    fixture.store.set_outage(fixture.now, false);
    fixture.run(5_000);
    assert_eq!(
        fixture.store.record(&Key::new("s")),
        None,
        "a request on a broken connection must not be applied later"
    );
}

#[test]
fn isolated_member_is_evicted_if_it_reconnects_too_late() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(1_000);
    fixture.events(a);
    fixture.store.set_cut_off(fixture.now, &name("a"), true);
    fixture.run(1_000);
    fixture.store.set_cut_off(fixture.now, &name("a"), false);
    fixture.run(2_000);
    fixture.events(a);
    assert!(fixture.store.is_open(a), "one second of isolation must not evict");
    fixture.store.set_cut_off(fixture.now, &name("a"), true);
    fixture.events(b);
    fixture.run(6_000);
    assert!(matches!(fixture.events(b)[..], [Event::MemberDown(..)]));
    fixture.store.set_cut_off(fixture.now, &name("a"), false);
    fixture.run(1_000);
    assert_eq!(fixture.events(a).last(), Some(&Event::Evicted));
    fixture.join("a", 1);
}

#[test]
fn member_without_access_is_denied_with_the_reason() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.store.set_denied(fixture.now, &name("a"), true);
    fixture.events(a);
    for _ in 0..2 {
        let answer = fixture.ask(a, MembershipRequest::Get(Vec::new()));
        assert_matches!(answer, Answer::Failed(MembershipError::Denied { .. }));
    }
    assert!(matches!(fixture.events(a)[..], [Event::Health(Health::Degraded { .. })]));
    fixture.store.set_denied(fixture.now, &name("a"), false);
    fixture.run(1_000);
    assert!(matches!(fixture.ask(a, MembershipRequest::Get(Vec::new())), Answer::Got(_)));
}

#[test]
fn requests_are_answered_after_access_is_revoked() {
    let mut fixture =
        Fixture::with(StoreConfig { latency: Duration::from_millis(40), ..StoreConfig::default() });
    let a = fixture.ask_to_join(NameChoice::Exactly(name("a")), 1);
    fixture.run(1_000);
    fixture.store.set_denied(fixture.now, &name("a"), true);
    let mut asked = Vec::new();
    for _ in 0..200 {
        asked.push(fixture.send(a, MembershipRequest::Get(Vec::new())));
        fixture.run(1);
    }
    fixture.run(5_000);
    assert!(asked.iter().all(|id| fixture.answer(a, *id).is_some()));
}

#[test]
fn watcher_behind_a_compaction_reads_a_snapshot_without_false_leaves() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(100);
    fixture.store.set_stale(fixture.now, &name("b"), Duration::from_secs(1));
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.put(a, "t", 1, Expect::Absent);
    fixture.store.compact();
    fixture.events(b);
    fixture.run(3_000);
    let events = fixture.events(b);
    assert_eq!(events.first(), Some(&Event::Reset { rolled_back: false }));
    assert_eq!(events.last(), Some(&Event::Synced));
    assert!(!events.iter().any(|event| matches!(event, Event::MemberDown(..))));
}

#[test]
fn delayed_watch_catches_up_when_the_fault_ends() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.store.set_stale(fixture.now, &name("b"), Duration::from_secs(9));
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.put(a, "t", 1, Expect::Absent);
    fixture.events(b);
    fixture.run(1_000);
    assert!(fixture.events(b).is_empty());
    fixture.store.set_stale(fixture.now, &name("b"), Duration::ZERO);
    fixture.run(0);
    assert_eq!(fixture.events(b).len(), 2);
}

/// Regression: a watch event stayed in flight long after the store's slowdown had ended.
#[test]
fn events_in_flight_speed_up_when_the_store_recovers() {
    let config = StoreConfig { delay: Duration::from_millis(1), ..StoreConfig::default() };
    let mut fixture = Fixture::with(config);
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(100);
    fixture.store.set_slow(fixture.now, 100_000);
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.events(b);
    fixture.run(100);
    assert!(fixture.events(b).is_empty());
    fixture.store.set_slow(fixture.now, 1);
    fixture.run(10);
    assert_eq!(fixture.events(b).len(), 1);
}

/// Regression: a delayed renewal caused quorum loss after the store had recovered.
#[test]
fn lease_is_renewed_as_soon_as_a_slow_store_recovers() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.store.timing.latency = Duration::from_millis(2);
    fixture.store.set_slow(fixture.now, 100_000);
    fixture.run(u64::try_from(TTL.as_millis()).unwrap() / 2);
    assert!(
        fixture.now.since(fixture.store.renewed(fixture.now, a).unwrap()) > TTL / 4,
        "the renewal should be delayed"
    );
    fixture.store.set_slow(fixture.now, 1);
    let then = fixture.now;
    fixture.run(200);
    assert!(fixture.store.renewed(fixture.now, a).unwrap() >= then);
}

#[test]
fn gap_is_followed_by_a_snapshot_and_claims_that_became_free() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.token(a, "c");
    assert!(matches!(fixture.acquire(b, "c"), Ok(ClaimOutcome::HeldBy { .. })));
    fixture.store.set_stale(fixture.now, &name("b"), Duration::from_secs(9));
    fixture.ask(a, MembershipRequest::Release(vec![Key::new("c")]));
    fixture.events(b);
    fixture.store.lose_events(fixture.now, &name("b"));
    fixture.run(0);
    let events = fixture.events(b);
    assert_eq!(events.first(), Some(&Event::Reset { rolled_back: false }));
    assert!(events.contains(&Event::ClaimFree(vec![Key::new("c")])));
    assert_eq!(events.last(), Some(&Event::Synced));
}

#[test]
fn synced_waits_for_the_clients_own_writes() {
    let mut fixture = Fixture::with(StoreConfig {
        latency: Duration::from_millis(20),
        delay: Duration::from_millis(40),
        ..StoreConfig::default()
    });
    let a = fixture.ask_to_join(NameChoice::Exactly(name("a")), 1);
    fixture.run(1_000);
    for n in 1..200 {
        fixture.events(a);
        fixture.store.lose_events(fixture.now, &name("a"));
        let key = format!("s{n}");
        let id = fixture.send(a, MembershipRequest::Put(vec![put(&key, n, Expect::Absent)]));
        let mut known = false;
        for _ in 0..500 {
            fixture.run(1);
            let told = fixture.told.get(&a).cloned().unwrap_or_default();
            let position = |wanted: &dyn Fn(&Told) -> bool| told.iter().position(wanted);
            let synced = position(&|it| matches!(it, Told::Event(Event::Synced)));
            let applied = position(&|it| matches!(it, Told::Answer(of, _) if *of == id));
            let heard = position(
                &|it| matches!(it, Told::Event(Event::Shared(all)) if all.iter().any(|(k, _)| k.as_str() == key)),
            );
            if let (Some(synced), Some(applied)) = (synced, applied) {
                known = applied > synced || heard.is_some_and(|heard| heard < synced);
                break;
            }
        }
        assert!(known, "write {n} was acknowledged and is not in the snapshot");
        fixture.run(500);
    }
}

#[test]
fn value_above_the_limit_is_refused_and_changes_nothing() {
    let mut fixture = Fixture::with(StoreConfig { max_value_bytes: 1, ..StoreConfig::default() });
    let a = fixture.join("a", 1);
    let answer = fixture.ask(a, MembershipRequest::Put(vec![put("s", 10, Expect::Newer)]));
    assert!(matches!(answer, Answer::Failed(MembershipError::TooLarge { len: 2, max: 1 })));
    assert_eq!(fixture.store.record(&Key::new("s")), None);
}

#[test]
fn process_paused_past_its_lease_is_evicted_on_resume() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.run(500);
    fixture.store.set_paused(fixture.now, a, true);
    fixture.events(b);
    fixture.run(6_000);
    assert!(matches!(fixture.events(b)[..], [Event::MemberDown(..)]));
    fixture.events(a);
    fixture.store.set_paused(fixture.now, a, false);
    fixture.run(0);
    assert_eq!(fixture.events(a), [Event::Evicted]);
}

#[test]
fn lease_granted_during_a_pause_is_renewed_only_after_resume() {
    for millis in [6_000, 500] {
        let mut fixture = Fixture::new();
        let b = fixture.join("b", 2);
        fixture.run(500);
        let a = fixture.ask_to_join(NameChoice::Exactly(name("a")), 1);
        fixture.store.set_paused(fixture.now, a, true);
        fixture.run(millis);
        let is_gone = millis > 1_000;
        let events = fixture.events(b);
        assert!(
            events
                .iter()
                .any(|event| matches!(event, Event::MemberUp(info) if info.id.name == name("a")))
        );
        assert_eq!(matches!(events.last(), Some(Event::MemberDown(..))), is_gone);
        fixture.store.set_paused(fixture.now, a, false);
        fixture.run(6_000);
        assert_eq!(fixture.events(a).last() == Some(&Event::Evicted), is_gone);
    }
}
