//! Tests logins that take longer than a connection attempt.

use pogo_core::id::ClusterName;
use pogo_membership_etcd::Epoch;

use crate::{
    etcd::{EtcdServer, PASSWORD, USER},
    members::{WITHIN, config},
    wait::eventually,
};

#[tokio::test]
async fn retries_resume_one_slow_login() {
    let server = EtcdServer::start().await;
    server.enable_login().await;
    let route = server.route().await;
    let config = config(&route.endpoints()).credentials(USER, PASSWORD);
    let cluster = ClusterName::new("logins").unwrap();
    let connect = || Box::pin(Epoch::read(&config, &cluster));
    let before = server.logins().await;

    route.cut_off();
    let (first, second) = tokio::join!(connect(), connect());
    assert!(first.is_err() && second.is_err());
    route.reconnect();
    eventually("the login arrives", WITHIN, || async {
        (server.logins().await > before).then_some(()).ok_or(())
    })
    .await;
    eventually("a retry connects", WITHIN, connect).await;
    assert_eq!(server.logins().await, before + 1);

    eventually("another connection opens", WITHIN, connect).await;
    assert_eq!(server.logins().await, before + 1, "a slow login is reused");
}
