//! Tests failure detection from refused connections.

use std::{assert_matches, time::Duration};

use pogo_core::node::Answer;

use super::{
    super::Input,
    departures,
    net::{Net, addr, publish, put, record},
};
use crate::swim::{Body, Packet};

/// Checks that no member is declared failed and writes still replicate while host 1 refuses host 0.
fn nobody_dies_of_a_refusal(datagrams: bool) {
    let mut net = Net::formed(3);
    let at = net.now;
    net.refuse(0, 1, datagrams);
    net.run(Duration::from_secs(15));
    for round in 0..10 {
        let (took, answer) = net.ask(0, put(&format!("spec/{round}"), record(round + 1, "v")));
        assert_matches!(answer, Answer::Put(_));
        assert!(took <= Duration::from_millis(100), "{took:?}");
        net.ask(1, publish("report/x", Some(&round.to_string())));
        let written = net.now;
        net.run(Duration::from_millis(300));
        assert!(super::records(&net, 1).contains(&format!("spec/{round}")), "round {round}");
        assert_eq!(net.told(0, written).len(), 1, "round {round}");
    }
    for host in 0..3 {
        assert!(
            departures(&net, host, at).is_empty(),
            "host {host}: {:?}",
            departures(&net, host, at)
        );
    }
    net.refuse_no_more();
    net.run(Duration::from_secs(1));
    assert!(net.links(0) >= 2 && net.links(1) >= 2, "the links should be restored");
}

#[test]
fn member_that_refuses_tcp_from_one_peer_stays_alive() {
    nobody_dies_of_a_refusal(false);
}

#[test]
fn member_that_refuses_tcp_and_udp_from_one_peer_stays_alive() {
    nobody_dies_of_a_refusal(true);
}

#[test]
fn member_whose_proxy_refuses_is_left_to_the_failure_detector() {
    for (speaks_from, deaths) in [(addr(1), 1), (addr(9), 0)] {
        let mut net = Net::formed(2);
        let at = net.now;
        let from = net.hosts[1].engine.as_ref().unwrap().config.me;
        let packet = Packet { from, body: Body::Gossip, updates: Vec::new() };
        net.pause(1, true);
        net.run(Duration::from_millis(1));
        net.handle(0, Input::Datagram { from: speaks_from, packet });
        net.refuse(0, 1, true);
        net.run(Duration::from_millis(100));
        assert_eq!(departures(&net, 0, at).len(), deaths, "datagram source {speaks_from}");
    }
}

#[test]
fn witnesses_are_asked_once_per_closed_link() {
    let mut net = Net::formed(3);
    net.refuse(0, 1, true);
    net.run(Duration::from_secs(1));
    let asked = net.questions;
    assert!(asked > 0);
    net.run(Duration::from_secs(60));
    assert_eq!(net.questions, asked);
}

#[test]
fn crash_is_detected_immediately_even_if_one_peer_could_not_dial_the_member() {
    let mut net = Net::formed(4);
    net.refuse(0, 1, true);
    net.run(Duration::from_secs(5));
    let at = net.now;
    net.kill(1);
    net.run(Duration::from_millis(5));
    for host in [0, 2, 3] {
        assert_eq!(departures(&net, host, at).len(), 1, "host {host}");
    }
}

#[test]
fn simultaneous_crashes_are_detected_immediately() {
    for gone in [vec![1, 2], vec![2, 3, 4]] {
        let mut net = Net::formed(5);
        let at = net.now;
        for host in &gone {
            net.kill(*host);
        }
        net.run(Duration::from_millis(5));
        for host in (0..5).filter(|it| !gone.contains(it)) {
            assert_eq!(departures(&net, host, at).len(), gone.len(), "host {host}");
        }
    }
}

#[test]
fn dials_of_a_dead_address_back_off() {
    let mut net = Net::formed(3);
    net.kill(2);
    let dead = net.now;
    let dials = |net: &Net, from: u64, to: u64| {
        let within = |at: Duration| at >= Duration::from_secs(from) && at < Duration::from_secs(to);
        net.dials.iter().filter(|(at, by, _)| *by == 0 && within(at.since(dead))).count()
    };
    net.run(Duration::from_secs(3_600));
    // Redials are at most half a detection window apart until the records expire, then 10 s (R12).
    println!("{} {} {}", dials(&net, 0, 10), dials(&net, 10, 600), dials(&net, 610, 3_600));
    assert!(dials(&net, 0, 10) <= 35, "{}", dials(&net, 0, 10));
    assert!(dials(&net, 10, 600) <= 590 * 4, "{}", dials(&net, 10, 600));
    assert!((290..=300).contains(&dials(&net, 610, 3_600)), "{}", dials(&net, 610, 3_600));
}

#[test]
fn dials_of_a_flapping_peer_back_off() {
    let mut net = Net::formed(2);
    let began = net.now;
    net.closes = Some(1);
    net.lose_link(0);
    net.run(Duration::from_secs(10));
    let dials = net.dials.iter().filter(|(at, by, _)| *at >= began && *by == 0).count();
    assert!((10..=35).contains(&dials), "{dials}");
}
