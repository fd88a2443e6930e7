//! Tests wall clock jumps in a running cluster (R2).

use std::{assert_matches, time::Duration};

use pogo_core::{
    membership::{MembershipError, PutOutcome},
    node::Answer,
};

use super::net::{Net, put, record};

const HOUR: Duration = Duration::from_secs(3_600);
/// Upper bound on opening a link plus one round trip.
const SOON: Duration = Duration::from_millis(2);

/// Forms a cluster whose clocks start ahead, so that tests can also step them back.
fn formed(count: usize) -> Net {
    let mut net = Net::new(count);
    for host in 0..count {
        net.hosts[host].ahead = HOUR * 10;
        net.join(host, &format!("m{host}"));
        net.run(Duration::from_millis(300));
    }
    assert_eq!(net.sees(0).len(), count);
    net
}

fn step_ahead(net: &mut Net, hosts: impl IntoIterator<Item = usize>) {
    for host in hosts {
        net.hosts[host].ahead += HOUR;
    }
}

fn step_back(net: &mut Net, hosts: impl IntoIterator<Item = usize>) {
    for host in hosts {
        net.hosts[host].ahead -= HOUR;
    }
}

/// Writes a record on `host` and returns the latency if the write was accepted.
fn write(net: &mut Net, host: usize) -> Result<Duration, MembershipError> {
    let (took, answer) = net.ask(host, put("spec/a", record(net.now.as_nanos(), "v")));
    if let Answer::Failed(error) = answer {
        return Err(error);
    }
    assert_matches!(&answer, Answer::Put(it) if it[..] == [PutOutcome::Applied]);
    Ok(took)
}

fn is_ahead(written: &Result<Duration, MembershipError>) -> bool {
    matches!(written, Err(MembershipError::ClockAhead { ahead_ms }) if *ahead_ms >= 3_599_000)
}

#[test]
fn writes_succeed_if_all_clocks_jump_together() {
    let mut net = formed(3);
    let links = net.links(0);
    for _ in 0..2 {
        step_ahead(&mut net, 0..3);
        for host in 0..3 {
            let took = write(&mut net, host).expect("write should succeed if clocks agree");
            assert!(took < SOON, "{took:?}");
        }
    }
    net.run(Duration::from_millis(10));
    assert_eq!(net.links(0), links, "links for clock sampling should be closed");
    step_back(&mut net, 0..3);
    write(&mut net, 1).expect("write should succeed after all clocks step back");
    step_ahead(&mut net, [1]);
    assert!(is_ahead(&write(&mut net, 1)), "a fast clock should be rejected again");
}

#[test]
fn member_with_a_fast_clock_cannot_write_until_the_clocks_agree() {
    let mut net = formed(3);
    step_ahead(&mut net, [1]);
    assert!(is_ahead(&write(&mut net, 1)));
    assert!(write(&mut net, 0).is_ok(), "other members should still write");
    step_back(&mut net, [1]);
    assert!(write(&mut net, 1).is_ok(), "write should succeed right after the correction");

    step_ahead(&mut net, [1]);
    assert!(is_ahead(&write(&mut net, 1)));
    step_ahead(&mut net, [0, 2]);
    net.run(Duration::from_secs(1));
    assert!(write(&mut net, 1).is_ok());
}

#[test]
fn corrected_slow_clock_is_accepted() {
    let mut net = formed(2);
    step_back(&mut net, [1]);
    assert!(write(&mut net, 1).is_ok());
    step_ahead(&mut net, [1]);
    assert!(write(&mut net, 1).is_ok());
}

#[test]
fn only_five_peer_clocks_are_sampled() {
    let mut net = formed(20);
    let before = net.links(0);
    step_ahead(&mut net, 0..20);
    let call = net.request(0, put("spec/a", record(1, "v")));
    let mut most = before;
    while !net.hosts[0].answers.contains_key(&call) {
        net.run(Duration::from_micros(100));
        most = most.max(net.links(0));
    }
    assert!(matches!(&net.hosts[0].answers[&call].1, Answer::Put(_)));
    assert_eq!(most - before, 5);
}

#[test]
fn clock_sampling_times_out() {
    let mut net = formed(2);
    net.pause(1, true);
    step_ahead(&mut net, [0]);
    let asked = net.now;
    assert!(is_ahead(&write(&mut net, 0)), "the earlier clock samples should apply");
    assert_eq!(net.now.since(asked), Duration::from_secs(1));
    net.run(Duration::from_secs(3));
    assert_eq!(net.sees(0).len(), 1);
    assert!(write(&mut net, 0).is_ok(), "a member without peers should write");
}

/// A retried join must use fresh clock readings. Stale ones would exclude the member forever.
#[test]
fn join_rejected_for_clock_skew_succeeds_once_the_clocks_agree() {
    let mut net = Net::new(3);
    net.join(0, "m0");
    net.join(1, "m1");
    net.run(Duration::from_secs(1));
    step_ahead(&mut net, [2]);
    let refused = net.join(2, "m2");
    net.run(Duration::from_secs(1));
    let error = net.hosts[2].failed.get(&refused);
    assert_matches!(error, Some(MembershipError::ClockAhead { .. }));
    step_ahead(&mut net, [0, 1]);
    for _ in 0..2 {
        net.join(2, "m2");
        net.run(Duration::from_secs(1));
    }
    assert_eq!(net.sees(2).len(), 3, "{:?}", net.hosts[2].failed);
}
