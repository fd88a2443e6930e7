//! Tests an etcd leader with a hung disk. It keeps acknowledging lease renewals after a new leader
//! is elected.
//!
//! When it recovers, it revokes leases whose renewals it missed. Before etcd 3.4.31 and 3.5.13,
//! that includes healthy leases.

use std::time::Duration;

use pogo::monitor::Health;
use tokio::time::timeout;

use crate::{
    etcd::{EtcdCluster, EtcdServer},
    fenced_writers::{Table, writing},
    members::{Member, TTL, WITHIN, process},
    supervisors::{accepted, health, owned_by, started, wait_for_members},
    wait::{eventually, throughout},
};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
/// Recovery timeout. A leader change restarts all lease TTLs, and failover follows their expiry.
const RECOVERED_WITHIN: Duration = Duration::from_secs(45);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_child_runs_once_while_its_member_uses_a_leader_with_a_hung_disk() {
    let cluster = EtcdCluster::start().await;
    let name = "hung-disk";
    let table = Table::default();
    let leader = cluster.leader().await;
    let route = cluster.route().await;
    // Block the other servers so that `ash` connects to the leader.
    let others = (0..cluster.servers().len()).filter(|at| *at != cluster.position(&leader));
    let others: Vec<usize> = others.collect();
    for other in &others {
        route.set_held(*other, true);
    }
    let ash = started(writing(&route.endpoints(), name, "ash", &table)).await;
    for other in others {
        route.set_held(other, false);
    }
    let [birch, cedar] =
        ["birch", "cedar"].map(|it| started(writing(&cluster.endpoints(), name, it, &table)));
    let (birch, cedar) = tokio::join!(birch, cedar);
    let members = [&ash, &birch, &cedar];
    wait_for_members(&members).await;
    let children: [_; 5] = owned_by("ash", &NAMES);
    accepted(&birch, &children).await;
    let all_write = || async { table.takes_writes_of(&children) };
    eventually("all children write", WITHIN, all_write).await;

    let hung = cluster.hang_leader().await;
    assert_eq!(hung.endpoint(), leader.endpoint(), "ash should be using the hung server");
    throughout("no child runs twice", TTL * 4, || {
        table.assert_strict();
        Ok::<_, ()>(())
    })
    .await;
    hung.release_disk();
    hung.ready().await;
    for member in members {
        eventually("the member is healthy", RECOVERED_WITHIN, || async {
            let health = health(member).await;
            if health == Health::Healthy { Ok(()) } else { Err(health) }
        })
        .await;
    }
    wait_for_members(&members).await;
    eventually("all children write again", RECOVERED_WITHIN, all_write).await;
    table.assert_strict();
    for child in &children {
        table.assert_deadlines_respected(child);
    }
}

/// The member makes no other requests, so only the read that verifies each renewal can detect the
/// fault.
#[tokio::test]
async fn renewals_by_a_leader_whose_disk_hangs_do_not_count() {
    let server = EtcdServer::start().await;
    let member = Member::join(&process(&[server.endpoint()]), "unproved", "ash").await;
    server.hang_disk().await;
    // The server blocks only when it syncs, so trigger a write.
    timeout(TTL, server.put("another/application", "1")).await.expect_err("the write should block");
    eventually("the lease deadline passes", WITHIN, || async {
        let deadline = member.presence.lease_deadline().expect("member should have a lease");
        if deadline < member.now() { Ok(()) } else { Err(deadline.since(member.now())) }
    })
    .await;
    server.release_disk();
}
