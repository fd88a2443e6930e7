//! Tests real processes under repeated partitions (Horde's netsplit scenario) and partial link
//! failures.

use std::{thread, time::Duration};

use pogo_test_support::{by_tier, record_latency};

use crate::{cluster::Cluster, lan::Lan, run_intervals::now, wait::throughout};

/// Failure detection window of `preset=local`.
const DETECTION: Duration = Duration::from_secs(1);
/// Time beyond failure detection that a duplicate may run after a partition heals (R8). These
/// children stop instantly.
const SETTLING: Duration = Duration::from_secs(1);
/// Extra time for a libp2p dial that began during the partition to time out.
#[cfg(feature = "libp2p")]
const DIAL: Duration = Duration::from_millis(1100);

/// Partitions and heals the cluster `rounds` times, isolating a different minority each time.
fn partition_and_heal(mut cluster: Cluster, detection: Duration, cut_off: usize, rounds: usize) {
    let members = cluster.all().len();
    let all = cluster.all();
    let mut splits = Vec::new();
    let mut heals = Vec::new();
    for round in 0..rounds {
        let before = cluster.settled();
        let mut turned = all.clone();
        turned.rotate_left(round % members);
        let (minority, majority) = turned.split_at(cut_off);

        let cut = now();
        cluster.lan.partition(&[majority, minority]);
        for side in [majority, minority] {
            cluster.runs_all_on(side);
        }
        splits.push(cluster.spans.last_change().saturating_sub(cut));
        let healed = now();
        for side in [majority, minority] {
            let duplicated = cluster.spans.duplicated(side, cut, healed);
            assert!(duplicated.is_empty(), "round {round}: duplicates on {side:?}: {duplicated:?}");
        }

        cluster.lan.heal();
        let after = cluster.settled();
        let took = cluster.spans.last_change().saturating_sub(healed);
        heals.push(took);
        record_latency("duplicates end after a partition", took, detection + SETTLING);
        assert_eq!(after, before, "round {round}: the original instances should survive");
        let lost = cluster.spans.lost(cut);
        assert!(lost.is_empty(), "round {round}: children had downtime: {lost:?}");
        cluster.wait_for_members();
    }
    println!("{members} members, {cut_off} cut off, {rounds} times");
    println!("  both sides ran all children after {}", spread(splits));
    println!("  one instance of each was left after {}", spread(heals));
}

/// Formats the minimum, median, 90th percentile and maximum of `times`.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |part: usize| times[(times.len() - 1) * part / 100].as_millis();
    format!("min {} median {} p90 {} max {} ms", at(0), at(50), at(90), at(100))
}

#[test]
fn same_instances_survive_repeated_partitions_of_one_from_three() {
    // An isolated member is slow to declare its peers failed, so run the clusters in parallel.
    thread::scope(|scope| {
        for _ in 0..by_tier(1, 4) {
            scope.spawn(|| partition_and_heal(Cluster::new(3, 30), DETECTION, 1, by_tier(3, 5)));
        }
    });
}

#[test]
fn same_instances_survive_repeated_partitions_of_two_from_five() {
    partition_and_heal(Cluster::new(5, 30), DETECTION, 2, by_tier(5, 20));
}

#[cfg(feature = "libp2p")]
#[test]
fn same_instances_survive_repeated_partitions_of_one_from_three_on_libp2p() {
    let cluster = Cluster::over("libp2p", "psk", 3, 30);
    partition_and_heal(
        cluster,
        pogo::libp2p::Libp2pConfig::LOCAL.detection + DIAL,
        1,
        by_tier(3, 10),
    );
}

#[test]
fn partitions_near_the_detection_window_lose_no_children() {
    let mut cluster = Cluster::new(3, 30);
    for cut_for in [0, 100, 300, 600, 800, 900, 1000, 1100, 1200, 1500] {
        let before = cluster.settled();
        let cut = now();
        cluster.lan.partition(&[&[0, 1], &[2]]);
        throughout("nothing is lost", Duration::from_millis(cut_for), || {
            cluster.spans.read();
            let lost = cluster.spans.lost(cut);
            if lost.is_empty() { Ok(()) } else { Err(format!("{lost:?}")) }
        });
        let healed = now();
        cluster.lan.heal();
        let after = cluster.settled();
        cluster.wait_for_members();
        assert_eq!(after, before, "{cut_for} ms partition: the original instances should survive");
        let lost = cluster.spans.lost(cut);
        assert!(lost.is_empty(), "{cut_for} ms partition: children had downtime: {lost:?}");
        let changed = cluster.spans.last_change();
        if cut_for <= 300 {
            assert!(changed < cut, "a {cut_for} ms partition should change nothing");
        }
        let took = changed.saturating_sub(healed);
        record_latency("duplicates end after a short partition", took, DETECTION + SETTLING);
    }
}

/// Drops packets for each `(to, from)` pair for several detection windows. Asserts that no member
/// is declared failed and no child restarts.
fn assert_packet_loss_causes_no_failover(machines: &[(usize, usize)], protocol: Option<&str>) {
    let mut cluster = Cluster::new(3, 30);
    let all = cluster.all();
    let before = cluster.settled();
    let lose = |(to, from): &(usize, usize)| {
        cluster.lan.machine(*to).drop_packets_from(Lan::address(*from), protocol)
    };
    let lossy: Vec<_> = machines.iter().map(lose).collect();
    throughout("no member is declared failed", by_tier(5, 10) * DETECTION, || {
        cluster.each_sees(&all)
    });
    assert_eq!(cluster.settled(), before);
    drop(lossy);
}

#[test]
fn member_that_is_reachable_only_indirectly_is_not_declared_failed() {
    assert_packet_loss_causes_no_failover(&[(0, 1)], None);
}

#[test]
fn members_fall_back_to_tcp_if_udp_is_blocked() {
    assert_packet_loss_causes_no_failover(
        &[(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)],
        Some("udp"),
    );
}
