//! Tests etcd servers that are partitioned from each other but reachable by clients. Requires
//! containers.

use pogo_core::membership::DownReason;

use crate::{
    etcd::EtcdCluster,
    members::{Member, Observed, WITHIN, process},
    wait::eventually,
};

#[tokio::test]
async fn server_that_is_cut_off_from_the_others_serves_nobody() {
    let cluster = EtcdCluster::start().await;
    let alone = cluster.followers().await.pop().expect("two follow");
    alone.set_partitioned(true).await;
    eventually("it has no leader", WITHIN, || async {
        if alone.answers().await { Err("it answers") } else { Ok(()) }
    })
    .await;
    cluster.leader().await.put("a", "1").await;
    alone.set_partitioned(false).await;
    alone.ready().await;
    assert_eq!(alone.get("a").await, "1");
}

#[tokio::test]
async fn minority_is_degraded_and_the_majority_goes_on_without_it() {
    let cluster = EtcdCluster::start().await;
    let alone = cluster.followers().await.pop().expect("two follow");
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
    assert!(three.observed().down.is_empty(), "it cannot know of anybody's end: {three:?}");
    alone.set_partitioned(false).await;
    three.sees("that it was given up", |observed| observed.evicted || observed.ended).await;
    let route = alone.route().await;
    let back = process(&route.endpoints());
    let back = Member::join(&back, "minority", "back").await;
    one.sees("the newcomer", |observed| observed.up.contains_key(&back.me.name)).await;
    assert_eq!(one.observed().down.len(), 1, "nobody else was lost");
}
