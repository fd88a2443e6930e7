//! Tests a full etcd store, which rejects writes but still renews leases.

use std::time::Duration;

use futures_util::future::join_all;
use pogo::{ChildId, Health, Supervisor};

use crate::{
    etcd::{EtcdCluster, Settings},
    fenced_writers::{Table, writing},
    members::{TTL, WITHIN},
    supervisors::{accepted, health, owned_by, started, wait_for_members},
    wait::{eventually, throughout},
};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
const QUOTA: u64 = 16 << 20;
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_survive_reconnects_to_a_full_store() {
    let settings = Settings { quota_bytes: Some(QUOTA), ..Settings::default() };
    let cluster = EtcdCluster::start_with(settings).await;
    let (name, table) = ("full", Table::default());
    let routes = [cluster.route().await, cluster.route().await, cluster.route().await];
    let members = NAMES.iter().zip(&routes);
    let members = members.map(|(it, route)| started(writing(&route.endpoints(), name, it, &table)));
    let members: Vec<Supervisor> = join_all(members).await;
    let members: Vec<&Supervisor> = members.iter().collect();
    wait_for_members(&members).await;
    let ids: [ChildId; 9] = owned_by("any", &["any"]);
    accepted(members[0], &ids).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;
    let server = cluster.leader().await;
    let leases = server.leases().await;

    server.fill().await;
    for route in &routes {
        route.break_connections();
    }
    for member in &members {
        eventually("the member reports NOSPACE", WITHIN, || async {
            match health(member).await {
                Health::Degraded { reason } if reason.contains("NOSPACE") => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
    throughout("strict children keep running", TTL * 3, || table.runs_on(&ids)).await;
    assert_eq!(server.leases().await, leases, "no lease should expire");

    cluster.free_space().await;
    for member in &members {
        eventually("the member is healthy", RECOVERED_WITHIN, || async {
            let health = health(member).await;
            if health == Health::Healthy { Ok(()) } else { Err(health) }
        })
        .await;
    }
    let late = [ChildId::new("late").expect("valid id")];
    accepted(members[1], &late).await;
    eventually("the child writes", WITHIN, || async { table.takes_writes_of(&late) }).await;
    table.runs_on(&ids).expect("no child should stop");
}
