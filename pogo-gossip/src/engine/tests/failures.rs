//! Tests crashes, partitions and recovery.

use std::time::Duration;

use pogo_core::{
    membership::{DownReason, Event},
    node::MembershipRequest,
    time::Timestamp,
};

use super::{
    departures,
    net::{Net, publish, put, record},
    records,
};

#[test]
fn all_peers_detect_a_killed_process_immediately() {
    let mut net = Net::formed(5);
    let at = net.now;
    net.kill(3);
    net.run(Duration::from_millis(5));
    for host in [0, 1, 2, 4] {
        let departures = departures(&net, host, at);
        assert_eq!(departures.len(), 1, "host {host}: {departures:?}");
        assert_eq!((departures[0].1.as_str(), departures[0].2), ("m3", DownReason::Failed));
        assert!(departures[0].0 < Duration::from_millis(2), "{:?}", departures[0].0);
        let detections = &net.hosts[host].detections;
        assert!(detections.len() == 1 && detections[0] < departures[0].0, "{detections:?}");
    }
}

#[test]
fn silent_peer_is_declared_failed_within_the_detection_window() {
    let mut net = Net::formed(4);
    let at = net.now;
    net.cut(&[3], &[0, 1, 2]);
    net.run(Duration::from_secs(2));
    for host in 0..3 {
        let departures = departures(&net, host, at);
        assert_eq!(departures.len(), 1, "host {host}: {departures:?}");
        assert!(departures[0].0 <= Duration::from_secs(1), "{:?}", departures[0].0);
        let detections = &net.hosts[host].detections;
        assert!(detections.len() == 1 && detections[0] <= departures[0].0, "{detections:?}");
        assert!(!detections[0].is_zero(), "the peer should be suspected first");
    }
    // An isolated peer first assumes that it is slow itself (Lifeguard), so it takes longer.
    net.run(Duration::from_secs(3));
    assert_eq!(net.sees(3).len(), 1);
}

#[test]
fn briefly_paused_process_is_not_declared_failed() {
    let mut net = Net::formed(3);
    let at = net.now;
    net.pause(2, true);
    net.run(Duration::from_millis(250));
    net.pause(2, false);
    net.run(Duration::from_secs(5));
    for host in 0..3 {
        assert!(departures(&net, host, at).is_empty(), "host {host}");
    }
}

#[test]
fn graceful_leave_is_reported_once_on_every_peer() {
    let mut net = Net::formed(3);
    let at = net.now;
    let session = net.session(1);
    let (took, _) = net.ask(1, MembershipRequest::Leave);
    assert!(took < Duration::from_millis(5), "{took:?}");
    net.handle(1, super::super::Input::Drop(session));
    net.kill(1);
    net.run(Duration::from_secs(3));
    for host in [0, 2] {
        let departures = departures(&net, host, at);
        assert_eq!(departures.len(), 1, "{departures:?}");
        assert_eq!(departures[0].2, DownReason::Left);
    }
}

/// The two `Hello` messages cross, and each declares its receiver dead.
#[test]
fn peers_that_declared_each_other_failed_recover_on_reconnect() {
    let mut net = Net::formed(2);
    net.cut(&[0], &[1]);
    net.run(Duration::from_secs(5));
    assert_eq!((net.sees(0).len(), net.sees(1).len()), (1, 1));
    net.heal();
    net.run(Duration::from_millis(1_200));
    assert_eq!((net.sees(0).len(), net.sees(1).len()), (2, 2));
}

#[test]
fn healed_partition_restores_members_with_current_records() {
    let mut net = Net::formed(4);
    net.ask(0, publish("report/x", Some("before")));
    net.ask(2, publish("report/z", Some("before")));
    net.cut(&[0, 1], &[2, 3]);
    net.run(Duration::from_secs(3));
    assert_eq!((net.sees(0).len(), net.sees(2).len()), (2, 2));
    net.ask(0, publish("report/x", Some("during")));
    net.ask(0, put("spec/a", record(1, "v")));
    net.ask(2, publish("report/z", None));
    net.ask(3, put("spec/b", record(2, "v")));
    let at = net.now;
    net.heal();
    // Allow pending dials to time out. Waiting for the old links to retransmit would take 2 s.
    net.run(Duration::from_millis(1_200));
    for host in 0..4 {
        assert_eq!(net.sees(host).len(), 4, "host {host}");
    }
    net.run(Duration::from_secs(3));
    // After healing, each side must see only the other's current reports.
    let heard = |host: usize, of: &str| -> Vec<String> {
        let told = net.told(host, at).into_iter();
        let owned = told.filter_map(|(_, event)| {
            let Event::Owned(id, updates) = event else { return None };
            (id.name.as_str() == of).then(|| updates.clone())
        });
        let values = owned.flatten().map(|it| {
            format!("{}={:?}", it.key, it.value.map(|it| String::from_utf8(it.to_vec()).unwrap()))
        });
        values.collect()
    };
    assert_eq!(heard(2, "m0"), ["report/x=Some(\"during\")"]);
    assert!(heard(0, "m2").is_empty(), "{:?}", heard(0, "m2"));
    assert!(records(&net, 0).contains(&"spec/b".to_owned()));
    assert!(records(&net, 2).contains(&"spec/a".to_owned()));
}

#[test]
fn long_pause_causes_one_failure_and_one_rejoin() {
    let mut net = Net::formed(3);
    let at = net.now;
    net.pause(2, true);
    net.run(Duration::from_secs(30));
    net.pause(2, false);
    net.run(Duration::from_secs(5));
    for host in 0..2 {
        assert_eq!(departures(&net, host, at).len(), 1, "{:?}", departures(&net, host, at));
        assert_eq!(net.sees(host).len(), 3);
        let ups = net.told(host, at).into_iter();
        let ups = ups
            .filter(|(_, it)| matches!(it, Event::MemberUp(info) if info.id.name.as_str() == "m2"));
        assert_eq!(ups.count(), 1);
    }
    assert_eq!(net.sees(2).len(), 3);
}

#[test]
fn broken_links_reconnect_without_losing_records() {
    let mut net = Net::formed(3);
    for round in 0..20_u64 {
        net.ask(0, put(&format!("spec/{round}"), record(round + 1, "v")));
        net.ask(1, publish("report/x", Some(&round.to_string())));
        net.run(Duration::from_millis(round * 7 % 50));
    }
    net.run(Duration::from_secs(3));
    for host in 1..3 {
        assert_eq!(records(&net, host).len(), 20, "host {host}");
    }
    assert!(departures(&net, 0, Timestamp::ZERO).is_empty());
}
