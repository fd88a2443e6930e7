//! Tests that failed peers have a bounded cost, and that partitions still heal.

use std::time::Duration;

use super::net::Net;

const SECOND: Duration = Duration::from_secs(1);
const DEPARTED: usize = 150;

/// Starts a member on a new host and returns the host.
fn add_member(net: &mut Net) -> usize {
    let host = net.hosts.len();
    net.hosts.push(Net::new(2).hosts.pop().unwrap());
    net.join(host, &format!("m{host}"));
    net.run(SECOND / 20);
    host
}

fn churn(net: &mut Net, members: usize) {
    for _ in 0..members {
        let host = add_member(net);
        net.kill(host);
        net.run(SECOND / 20);
    }
}

/// Returns the dials that `host` makes and the bytes that it receives in ten seconds.
fn idle_cost(net: &mut Net, host: usize) -> (usize, u32) {
    net.dials.clear();
    net.bandwidth = Some(u32::MAX);
    net.hosts[host].received = 0;
    net.run(SECOND * 10);
    (net.dials.iter().filter(|(_, from, _)| *from == host).count(), net.hosts[host].received)
}

#[test]
fn cost_does_not_grow_with_the_number_of_failed_peers() {
    let mut net = Net::formed(2);
    let (_, bytes_before) = idle_cost(&mut net, 0);
    churn(&mut net, DEPARTED);
    net.run(SECOND * 2);
    let (dials, bytes) = idle_cost(&mut net, 0);
    assert!(dials <= 120, "{dials} dials");
    assert!(bytes <= bytes_before * 2, "{bytes_before} bytes before, {bytes} after");
    let replicas = net.hosts[0].engine.as_ref().unwrap().owned.progress().len();
    assert_eq!(replicas, 2 + 16);

    let newcomer = add_member(&mut net);
    let (dials, _) = idle_cost(&mut net, newcomer);
    assert!(dials <= 30, "a new process made {dials} dials");
}

#[test]
fn new_partition_heals_promptly_after_many_failures() {
    let mut net = Net::formed(3);
    churn(&mut net, 30);
    // Without the seed, only redials of failed peers can heal the partition.
    net.kill(0);
    net.cut(&[1], &[2]);
    net.run(SECOND * 10);
    assert_eq!(net.sees(1).len(), 1);
    net.heal();
    net.run(SECOND);
    assert_eq!((net.sees(1).len(), net.sees(2).len()), (2, 2));
}

#[test]
fn long_partition_heals_within_one_rotation() {
    let mut net = Net::formed(3);
    let others: Vec<usize> = (0..33).filter(|host| *host != 2).collect();
    net.cut(&[2], &others);
    net.run(SECOND * 5);
    churn(&mut net, 30);
    net.kill(0);
    net.run(SECOND * 700);
    net.heal();
    // Host 2 cannot dial, so host 1 must find it among all its failed peers.
    net.pause(2, true);
    net.dials.clear();
    net.run(SECOND * 17);
    assert!(net.dials.iter().any(|(_, from, to)| (*from, *to) == (1, 2)));
    net.pause(2, false);
    net.run(SECOND * 11);
    assert_eq!((net.sees(1).len(), net.sees(2).len()), (2, 2));
}
