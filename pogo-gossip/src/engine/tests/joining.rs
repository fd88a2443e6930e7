//! Tests joining: discovery, name conflicts and clock checks.

use std::{assert_matches, time::Duration};

use pogo_core::{
    id::MemberName,
    membership::{Event, MembershipError, NameChoice},
    node::MembershipRequest,
    time::Timestamp,
};

use super::{
    super::{Form, Input},
    net::{Net, addr, publish, put, record},
    records,
};
use crate::peer::Life;

#[test]
fn newcomer_sees_all_members_and_records_before_it_is_synced() {
    let mut net = Net::formed(3);
    net.ask(0, put("spec/a", record(1, "v")));
    net.ask(1, publish("report/a", Some("running")));
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    net.join(3, "m3");
    net.run(Duration::from_millis(100));
    let told = net.told(3, Timestamp::ZERO);
    let kinds: Vec<_> = told.iter().map(|(_, event)| event).collect();
    let synced = kinds.iter().position(|it| matches!(it, Event::Synced)).expect("no Synced event");
    let before = &kinds[..synced];
    assert!(matches!(before[0], Event::Reset { rolled_back: false }));
    assert_eq!(before.iter().filter(|it| matches!(it, Event::MemberUp(_))).count(), 4);
    assert!(before.iter().any(|it| matches!(it, Event::Shared(_))));
    assert!(before.iter().any(|it| matches!(it, Event::Owned(id, _) if id.name.as_str() == "m1")));
}

#[test]
fn joiner_requests_each_snapshot_page_once() {
    let mut net = Net::formed(1);
    let value = "v".repeat(50_000);
    for n in 0..60 {
        net.ask(0, put(&format!("spec/{n:02}"), record(1, &value)));
    }
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    net.join(1, "m1");
    net.run(Duration::from_millis(100));
    assert_eq!(records(&net, 1).len(), 60);
    assert_eq!(net.pulls, 12, "pages of 5 records");
}

#[test]
fn members_that_start_at_once_with_each_other_as_seeds_form_one_cluster() {
    let mut net = Net::new(5);
    for host in 0..5 {
        net.hosts[host].seeds = (0..5).collect();
        net.start(host);
    }
    for host in 0..5 {
        net.join(host, &format!("m{host}"));
    }
    net.run(Duration::from_secs(3));
    for host in 0..5 {
        assert_eq!(net.sees(host).len(), 5, "host {host} sees {:?}", net.sees(host));
    }
}

#[test]
fn first_member_without_seeds_joins_immediately() {
    let mut net = Net::new(1);
    let session = net.join(0, "m0");
    assert!(net.hosts[0].joined.contains_key(&session));
}

#[test]
fn with_the_waiver_silent_seeds_are_waited_for_and_then_found_later() {
    let mut net = Net::new(2);
    net.hosts[1].accepts_loss = true;
    net.join(1, "m1");
    net.run(Duration::from_secs(14));
    assert!(net.hosts[1].joined.is_empty(), "the join should wait for the seed");
    net.run(Duration::from_secs(2));
    assert_eq!(net.sees(1).len(), 1, "should form a cluster alone after 15 s");
    net.ask(1, put("spec/b", record(2, "of m1")));
    net.join(0, "m0");
    net.run(Duration::from_millis(10));
    net.ask(0, put("spec/a", record(1, "of m0")));
    net.run(Duration::from_secs(13));
    assert_eq!((net.sees(0).len(), net.sees(1).len()), (2, 2), "the clusters should merge");
    assert_eq!(records(&net, 0), ["spec/b"]);
    assert_eq!(records(&net, 1), ["spec/a"]);
}

#[test]
fn member_that_must_not_form_alone_waits_for_its_seed() {
    let mut net = Net::new(2);
    net.hosts[1].form = Form::Never;
    net.join(1, "m1");
    net.run(Duration::from_secs(60));
    assert!(net.hosts[1].joined.is_empty());
    net.join(0, "m0");
    net.run(Duration::from_secs(12));
    assert_eq!(net.sees(1).len(), 2);
}

/// A service's DNS name resolves only to its first replica until the others start.
#[test]
fn member_whose_seeds_resolve_only_to_itself_keeps_retrying() {
    for form in [Form::Alone, Form::Never] {
        let mut net = Net::new(2);
        net.hosts[1].seeds = vec![1];
        net.hosts[1].form = form;
        net.join(1, "m1");
        net.run(Duration::from_secs(60));
        assert_eq!(net.sees(1).len(), usize::from(form == Form::Alone));
        net.join(0, "m0");
        net.hosts[1].seeds = vec![0];
        net.run(Duration::from_secs(11));
        assert_eq!((net.sees(0).len(), net.sees(1).len()), (2, 2), "{form:?}");
    }
}

/// The failed member may have restarted at another address without knowing any peers.
#[test]
fn member_resolves_its_seeds_again_after_a_peer_fails() {
    let mut net = Net::formed(3);
    let mut elsewhere = Net::new(1).hosts.pop().unwrap();
    elsewhere.seeds = vec![];
    net.hosts.push(elsewhere);
    net.join(3, "m3");
    net.hosts[1].seeds = vec![3];
    net.run(Duration::from_secs(60));
    assert_eq!(net.sees(1).len(), 3, "seeds should not be resolved until a peer fails");
    net.kill(2);
    net.run(Duration::from_secs(11));
    for host in [0, 1, 3] {
        assert_eq!(net.sees(host).len(), 3, "host {host}");
    }
}

#[test]
fn rediscovery_leaks_no_links() {
    let mut net = Net::formed(4);
    net.kill(3);
    net.run(Duration::from_secs(1));
    let links: Vec<_> = (0..3).map(|host| net.links(host)).collect();
    net.run(Duration::from_secs(300));
    assert_eq!((0..3).map(|host| net.links(host)).collect::<Vec<_>>(), links);
}

#[test]
fn join_with_the_name_of_a_live_member_is_rejected() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    let session = net.join(2, "m0");
    net.run(Duration::from_secs(3));
    let error = net.hosts[2].failed.get(&session).expect("the join should fail");
    assert!(matches!(error, MembershipError::NameTaken { name } if name.as_str() == "m0"));
    assert_eq!(net.sees(0).len(), 2);
}

#[test]
fn concurrent_joiners_that_allow_a_suffix_get_distinct_names() {
    let mut net = Net::new(4);
    let name = NameChoice::Suffixed(MemberName::new("host").unwrap());
    for host in 0..4 {
        net.hosts[host].seeds = (0..4).collect();
        net.start(host);
    }
    for host in 0..4 {
        net.join_as(host, name.clone());
    }
    net.run(Duration::from_secs(5));
    let all = net.sees(0);
    assert_eq!(all.len(), 4, "{all:?}");
    assert!(all.contains("host") && all.contains("host-2"), "{all:?}");
    for host in 1..4 {
        assert_eq!(net.sees(host), all);
    }
}

#[test]
fn restart_at_the_same_address_replaces_the_old_process() {
    let mut net = Net::formed(3);
    net.ask(2, publish("report/old", Some("running")));
    net.kill(2);
    net.join(2, "m2");
    net.run(Duration::from_millis(100));
    for host in 0..3 {
        assert_eq!(net.sees(host).len(), 3, "host {host}");
        assert!(!net.hosts[2].events.iter().any(|(_, _, event)| {
            matches!(event, Event::Owned(_, updates) if updates.iter().any(|it| it.key.as_str() == "report/old"))
        }), "old reports should be removed");
    }
}

#[test]
fn name_of_a_silent_member_is_free_after_the_detection_window() {
    let mut net = Net::formed(3);
    net.cut(&[2], &[0, 1]);
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    net.cut(&[2], &[3]);
    let session = net.join(3, "m2");
    net.run(Duration::from_secs(3));
    assert!(net.hosts[3].joined.contains_key(&session), "{:?}", net.hosts[3].failed);
    net.heal();
    net.run(Duration::from_secs(5));
    let evicted = net.told(2, Timestamp::ZERO);
    assert!(
        evicted.iter().any(|(_, it)| matches!(it, Event::Evicted)),
        "the older incarnation should be evicted"
    );
    for host in [0, 1, 3] {
        assert_eq!(net.sees(host).len(), 3, "host {host}");
    }
}

#[test]
fn join_is_rejected_if_the_clock_is_far_ahead_but_not_if_behind() {
    for (ahead, refused) in [(3_600, true), (61, true), (59, false)] {
        let mut net = Net::new(2);
        net.join(0, "m0");
        net.hosts[1].ahead = Duration::from_secs(ahead);
        let session = net.join(1, "m1");
        net.run(Duration::from_secs(1));
        let error = net.hosts[1].failed.get(&session);
        let is_refused = matches!(error, Some(MembershipError::ClockAhead { .. }));
        assert_eq!(is_refused, refused, "{ahead} s ahead: {error:?}");
    }
    let mut net = Net::new(2);
    net.hosts[0].ahead = Duration::from_secs(3_600);
    net.join(0, "m0");
    net.join(1, "m1");
    net.run(Duration::from_secs(1));
    assert_eq!(net.sees(1).len(), 2, "a member with a slow clock should join");
}

#[test]
fn writes_are_rejected_if_the_clock_jumps_ahead_after_the_join() {
    let mut net = Net::formed(2);
    net.hosts[1].ahead = Duration::from_secs(7_200);
    let (_, answer) = net.ask(1, put("spec/a", record(1, "v")));
    let pogo_core::node::Answer::Failed(error) = answer else { panic!("{answer:?}") };
    assert!(matches!(error, MembershipError::ClockAhead { .. }), "{error}");
    net.run(Duration::from_millis(50));
    assert!(records(&net, 0).is_empty());
}

/// A restarted seed knows no peers, so the remaining members must redial it even though it left.
#[test]
fn remaining_members_reconnect_to_a_seed_that_left_and_restarted() {
    let mut net = Net::formed(3);
    net.ask(0, MembershipRequest::Leave);
    let session = net.session(0);
    net.handle(0, Input::Drop(session));
    net.run(Duration::from_secs(5));
    net.kill(0);
    net.run(Duration::from_secs(5));
    assert_eq!(net.sees(1).len(), 2);
    net.join(0, "m0");
    net.run(Duration::from_secs(2));
    for host in 0..3 {
        assert_eq!(net.sees(host).len(), 3, "host {host}");
    }
}

/// Each new member first connects to the other new member, which has no records yet.
#[test]
fn concurrent_joiners_receive_existing_records_before_synced() {
    let mut net = Net::formed(3);
    net.ask(0, put("spec/a", record(1, "v")));
    for (host, other) in [(1, 2), (2, 1)] {
        net.kill(host);
        net.run(Duration::from_secs(1));
        net.hosts[host].seeds = vec![other, 0];
        net.hosts[host].events.clear();
    }
    for host in 1..3 {
        net.start(host);
    }
    for host in 1..3 {
        net.join(host, &format!("m{host}"));
    }
    net.run(Duration::from_millis(100));
    for host in 1..3 {
        let told = net.told(host, Timestamp::ZERO);
        let synced = told.iter().position(|(_, it)| matches!(it, Event::Synced));
        let before = &told[..synced.expect("no Synced event")];
        assert!(before.iter().any(|(_, it)| matches!(it, Event::Shared(_))), "host {host}");
        let ups = before.iter().filter(|(_, it)| matches!(it, Event::MemberUp(_)));
        assert!(ups.count() >= 2, "host {host}");
    }
}

#[test]
fn member_can_write_if_its_only_peer_has_a_slow_clock() {
    let mut net = Net::new(2);
    net.hosts[0].ahead = Duration::from_secs(3_600);
    net.join(0, "m0");
    net.join(1, "m1");
    net.run(Duration::from_secs(1));
    let (_, answer) = net.ask(0, put("spec/a", record(1, "v")));
    assert_matches!(answer, pogo_core::node::Answer::Put(_));
}

/// Without a leave, peers would redial every rejected process for minutes.
#[test]
fn peers_mark_a_process_as_left_after_its_join_fails() {
    let mut net = Net::formed(2);
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    let session = net.join(2, "m0");
    net.run(Duration::from_secs(1));
    assert!(net.hosts[2].failed.contains_key(&session));
    net.handle(2, Input::Drop(session));
    net.run(Duration::from_millis(10));
    let lives = |host: usize| -> Vec<Life> {
        let engine = net.hosts[host].engine.as_ref().unwrap();
        engine.peers().filter(|it| it.addr == addr(2)).map(|it| it.life).collect()
    };
    assert_eq!((lives(0), lives(1)), (vec![Life::Left], vec![Life::Left]));
}

/// Leaving is final for a peer id, so a new session on the same engine would be isolated.
#[test]
fn engine_rejects_new_sessions_after_leaving() {
    let mut net = Net::formed(2);
    let left = net.session(1);
    net.ask(1, MembershipRequest::Leave);
    net.handle(1, Input::Drop(left));
    let again = net.join(1, "m1");
    assert!(matches!(net.hosts[1].failed.get(&again), Some(MembershipError::SessionEnded)));
}

/// New peers learn of dead peers from older ones. If they passed that on, entries would never
/// expire.
#[test]
fn dead_peer_expires_even_though_new_members_learn_of_it() {
    let mut net = Net::formed(2);
    net.handle(1, Input::Drop(net.session(1)));
    net.kill(1);
    net.hosts[1].seeds = vec![1];
    for number in 0..8_usize {
        let mut host = Net::new(2).hosts.pop().unwrap();
        host.seeds = vec![0, number + 1];
        net.hosts.push(host);
        net.join(number + 2, &format!("n{number}"));
        net.run(Duration::from_secs(300));
    }
    for (number, host) in net.hosts.iter().enumerate() {
        let Some(engine) = &host.engine else { continue };
        assert!(engine.peers().all(|it| it.addr != addr(1)), "host {number}");
    }
}
