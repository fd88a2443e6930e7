//! Tests etcd servers that are partitioned from each other but reachable by clients. Requires
//! containers.

use pogo_core::membership::DownReason;

use crate::{
    etcd::EtcdCluster,
    members::{Member, Observed, WITHIN, process},
    wait::eventually,
};

#[tokio::test]
async fn partitioned_server_stops_serving_and_catches_up_after_healing() {
    let cluster = EtcdCluster::start().await;
    let alone = cluster.followers().await.pop().expect("no follower");
    alone.set_partitioned(true).await;
    eventually("the server has no leader", WITHIN, || async {
        if alone.answers().await { Err("it answers") } else { Ok(()) }
    })
    .await;
    cluster.leader().await.put("a", "1").await;
    alone.set_partitioned(false).await;
    alone.ready().await;
    assert_eq!(alone.get("a").await, "1");
}

#[tokio::test]
async fn minority_is_degraded_and_the_majority_continues() {
    let cluster = EtcdCluster::start().await;
    let alone = cluster.followers().await.pop().expect("no follower");
    let routes = [cluster.route().await, cluster.route().await, alone.route().await];
    let members = Member::several("minority", routes).await;
    let [one, two, three] = &members;
    alone.set_partitioned(true).await;
    three.sees("that its server has no leader", Observed::is_degraded).await;
    for member in [one, two] {
        let gone = [(three.me.name.clone(), DownReason::Failed)];
        member.sees("that the third one is gone", |observed| observed.down == gone).await;
        member.writes(&format!("during/{}", member.me.name), "it works").await;
    }
    assert!(
        three.observed().down.is_empty(),
        "a partitioned member should see no failures: {three:?}"
    );
    alone.set_partitioned(false).await;
    three.sees("its own eviction", |observed| observed.evicted || observed.ended).await;
    let route = alone.route().await;
    let back = process(&route.endpoints());
    let back = Member::join(&back, "minority", "back").await;
    one.sees("the newcomer", |observed| observed.up.contains_key(&back.me.name)).await;
    assert_eq!(one.observed().down.len(), 1, "no other member should fail");
}
