//! Tests that a restarted member finds its cluster before it serves alone.

use std::time::Duration;

use pogo_core::{membership::Event, node::MembershipRequest, time::Timestamp};

use super::{
    super::{DialError, Input, Target},
    net::{Net, addr, put, record},
    records,
};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts a process on a fixed port with the addresses of `saved`, and begins its join.
fn launch(net: &mut Net, host: usize, saved: &[usize]) {
    net.start(host);
    let it = &mut net.hosts[host];
    it.joined.clear();
    let saved = saved.iter().map(|host| addr(*host).to_string()).collect();
    it.engine.as_mut().unwrap().look_for_former_peers(saved, true);
    net.join(host, &format!("m{host}"));
}

/// Runs until the join of `host` is complete, and returns how long that took.
fn await_join(net: &mut Net, host: usize) -> Duration {
    let began = net.now;
    while net.hosts[host].joined.is_empty() {
        assert!(net.step(began + JOIN_TIMEOUT * 2), "no join: {:?}", net.hosts[host].failed);
    }
    net.now.since(began)
}

/// Forms a cluster with one record, in which host 0 has no seeds and is the seed of all others.
fn cluster(count: usize) -> Net {
    let mut net = Net::new(count);
    for host in 0..count {
        launch(&mut net, host, &[]);
        net.run(SECOND);
    }
    net.ask(0, put("spec/a", record(1, "v")));
    net
}

fn leave(net: &mut Net, host: usize) {
    net.ask(host, MembershipRequest::Leave);
    net.handle(host, Input::Drop(net.session(host)));
    net.kill(host);
    net.run(MS * 10);
}

fn saved(net: &Net, host: usize) -> Vec<usize> {
    let peers = net.hosts[host].engine.as_ref().unwrap().peers_to_save();
    let host_of = |it| (0..net.hosts.len()).find(|host| addr(*host) == it).unwrap();
    peers.into_iter().copied().map(host_of).collect()
}

fn count_dials(net: &mut Net, to: usize, during: Duration) -> usize {
    net.dials.clear();
    net.run(during);
    net.dials.iter().filter(|(_, _, it)| *it == to).count()
}

#[test]
fn member_without_seeds_rejoins_through_saved_addresses() {
    let mut net = cluster(3);
    leave(&mut net, 0);
    net.run(SECOND * 100);
    launch(&mut net, 0, &[1, 2]);
    assert!(await_join(&mut net, 0) < MS * 20);
    assert_eq!((net.sees(0).len(), records(&net, 0)), (3, vec!["spec/a".to_owned()]));
}

#[test]
fn member_with_an_unreachable_seed_rejoins_through_saved_addresses() {
    let mut net = cluster(3);
    leave(&mut net, 0);
    leave(&mut net, 1);
    net.cut(&[0], &[1]);
    launch(&mut net, 1, &[0, 2]);
    assert!(await_join(&mut net, 1) < SECOND);
    assert_eq!(net.sees(1).len(), 2);
}

#[test]
fn unreachable_former_peers_are_awaited_until_the_join_timeout_and_found_later() {
    let mut net = Net::new(2);
    // Host 1 has no seed, so only the saved address can connect the two.
    net.hosts[1].seeds.clear();
    launch(&mut net, 1, &[]);
    net.cut(&[0], &[1]);
    launch(&mut net, 0, &[1]);
    assert_eq!(await_join(&mut net, 0), JOIN_TIMEOUT);
    let events = net.told(0, Timestamp::ZERO);
    assert!(events.iter().any(|(_, it)| **it == Event::StrangerLost), "host 1 may be running");
    net.run(SECOND * 60);
    net.heal();
    net.run(SECOND * 11);
    assert_eq!(net.sees(0).len(), 2);
}

#[test]
fn stopped_former_peers_delay_the_start_by_one_second() {
    let mut net = Net::new(3);
    launch(&mut net, 0, &[1, 2]);
    assert_eq!(await_join(&mut net, 0), SECOND);
}

#[test]
fn another_cluster_at_a_saved_address_does_not_fail_the_join() {
    let mut net = Net::new(2);
    net.cut(&[0], &[1]);
    launch(&mut net, 0, &[1]);
    net.run(SECOND * 3);
    let error = DialError::Rejected("another key".to_owned());
    net.handle(0, Input::DialFailed { target: Target::Seed(0), error });
    assert_eq!(net.sees(0).len(), 1);
}

#[test]
fn members_that_restart_together_connect_before_either_serves() {
    let mut net = Net::new(2);
    launch(&mut net, 0, &[1]);
    net.run(MS * 500);
    launch(&mut net, 1, &[0]);
    assert!(await_join(&mut net, 0) < MS * 20);
    assert_eq!(net.hosts[0].engine.as_ref().unwrap().swim.live_peers().count(), 1);
}

#[test]
fn saved_addresses_are_not_redialled_once_the_cluster_is_found() {
    let mut net = cluster(3);
    leave(&mut net, 0);
    leave(&mut net, 2);
    launch(&mut net, 0, &[1, 2]);
    await_join(&mut net, 0);
    assert_eq!(count_dials(&mut net, 2, SECOND * 30), 0);
}

#[test]
fn first_start_waits_briefly_on_a_fixed_port_and_not_at_all_on_an_assigned_one() {
    let mut net = Net::new(1);
    launch(&mut net, 0, &[]);
    assert_eq!(await_join(&mut net, 0), MS * 150);

    let mut net = Net::new(1);
    net.start(0);
    net.hosts[0].engine.as_mut().unwrap().look_for_former_peers(Vec::new(), false);
    net.join(0, "m0");
    assert_eq!(await_join(&mut net, 0), Duration::ZERO);
}

#[test]
fn only_seed_is_found_by_its_peers_if_it_restarts_within_a_minute() {
    for stop in [leave, Net::kill] {
        let mut net = cluster(3);
        for downtime in [0, 333, 3_000, 7_777, 59_000] {
            stop(&mut net, 0);
            net.run(MS * downtime);
            launch(&mut net, 0, &[]);
            await_join(&mut net, 0);
            assert_eq!(records(&net, 0), ["spec/a"], "after {downtime} ms");
            net.run(SECOND);
        }
    }
}

#[test]
fn prompt_redials_are_limited_to_three_peers_and_one_minute() {
    let mut net = cluster(9);
    leave(&mut net, 0);
    net.run(SECOND * 5);
    let dials = count_dials(&mut net, 0, SECOND * 10);
    assert!(dials <= 10 * (3 * 20 + 5 * 2), "{dials} dials in 10 s");
    net.run(SECOND * 45);
    let dials = count_dials(&mut net, 0, SECOND * 10);
    assert!(dials <= 10 * 8 * 2, "{dials} dials in 10 s");
}

#[test]
fn live_peers_are_saved_before_departed_ones_and_a_lone_peer_saves_none() {
    let mut net = cluster(3);
    leave(&mut net, 1);
    assert_eq!(saved(&net, 0), [2, 1]);
    leave(&mut net, 2);
    assert!(saved(&net, 0).is_empty());
}

#[test]
fn at_most_sixteen_addresses_are_saved() {
    assert_eq!(saved(&Net::formed(18), 0).len(), 16);
}
