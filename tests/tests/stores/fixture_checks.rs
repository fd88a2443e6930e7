//! Verifies the server and proxy fixtures that the other tests rely on.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, timeout},
};

use crate::{
    etcd::{Authority, EtcdCluster, EtcdServer, Restored, Settings},
    proxy::{Proxy, Route, Target},
    wait::eventually,
};

/// How long to wait before concluding that no response will arrive.
const SILENCE: Duration = Duration::from_millis(200);
const WITHIN: Duration = Duration::from_secs(10);

#[tokio::test]
async fn server_keeps_its_port_and_its_data_when_it_is_killed() {
    let server = EtcdServer::start().await;
    let endpoint = server.endpoint();
    server.put("a", "1").await;
    server.kill().await;
    server.start_again().await;
    assert_eq!(server.endpoint(), endpoint);
    assert_eq!(server.get("a").await, "1");
    let connected = TcpStream::connect(&endpoint).await;
    connected.expect("the proxy should reach the restarted server");
}

#[tokio::test]
async fn wipe_removes_all_data_and_restore_recovers_the_backup() {
    let server = EtcdServer::start().await;
    server.put("a", "old").await;
    server.back_up().await;
    server.put("a", "new").await;
    let revision = server.revision().await;
    server.restore().await;
    assert_eq!(server.get("a").await, "old");
    assert!(server.revision().await < revision, "the revision should decrease");
    server.wipe().await;
    assert_eq!(server.get("a").await, "");
}

#[tokio::test]
async fn compaction_keeps_the_latest_value() {
    let server = EtcdServer::start().await;
    server.put("a", "1").await;
    server.put("a", "2").await;
    server.compact().await;
    assert_eq!(server.get("a").await, "2");
}

#[tokio::test]
async fn stored_bytes_counts_matching_keys_and_their_values() {
    let server = EtcdServer::start().await;
    for (key, value) in [("x/1", "four"), ("x/22", "9 letters"), ("x/no", "none"), ("y", "none")] {
        server.put(key, value).await;
    }
    assert_eq!(server.stored_bytes("x/", |key| key != "x/no").await, 3 + 4 + 4 + 9);
}

#[tokio::test]
async fn server_counts_client_messages() {
    let server = EtcdServer::start().await;
    let before = server.messages().await.expect("failed to read metrics");
    server.put("a", "1").await;
    let after = server.messages().await.expect("failed to read metrics");
    assert_eq!((after.renewals, after.others), (0, before.others + 1));
}

#[tokio::test]
async fn fixture_can_administer_a_server_that_requires_auth_and_client_certificates() {
    let authority = Authority::new("the right one");
    let tls = Some(authority.server(true));
    let server = EtcdServer::start_with(Settings { tls, ..Settings::default() }).await;
    server.enable_login().await;
    server.put("/pogo/a", "1").await;
    server.kill().await;
    server.start_again().await;
    assert_eq!(server.get("/pogo/a").await, "1");
}

#[tokio::test]
async fn another_server_leads_when_the_leader_is_killed() {
    let cluster = EtcdCluster::start().await;
    let leader = cluster.leader().await;
    leader.put("a", "1").await;
    let leads = leader.endpoint();
    leader.kill().await;
    let next = cluster.leader().await;
    assert_ne!(next.endpoint(), leads);
    assert_eq!(next.get("a").await, "1");
    leader.start_again().await;
    assert_eq!(leader.get("a").await, "1", "the old leader should rejoin");
}

#[tokio::test]
async fn paused_server_does_not_respond_until_unpaused() {
    let server = EtcdServer::start().await;
    server.pause().await;
    assert!(!server.answers().await);
    server.unpause().await;
    server.ready().await;
}

#[tokio::test]
async fn server_with_a_hung_disk_responds_but_blocks_writes_until_released() {
    let server = EtcdServer::start().await;
    server.put("a", "1").await;
    server.hang_disk().await;
    assert!(server.is_leader().await.expect("the server should still respond"));
    let written = timeout(SILENCE * 5, server.put("a", "2")).await;
    written.expect_err("the write should block");
    server.release_disk();
    server.ready().await;
    server.put("a", "3").await;
    assert_eq!(server.get("a").await, "3");
    server.hang_disk().await;
    server.kill().await;
    server.start_again().await;
    assert_eq!(server.get("a").await, "3", "the data should survive");
}

#[tokio::test]
async fn another_server_leads_when_the_leaders_disk_hangs() {
    let cluster = EtcdCluster::start().await;
    let hung = cluster.hang_leader().await;
    let next = cluster.leader().await;
    assert_ne!(next.endpoint(), hung.endpoint());
    next.put("a", "1").await;
    hung.release_disk();
    hung.ready().await;
    assert_eq!(hung.get("a").await, "1", "the old leader should catch up");
}

#[tokio::test]
async fn restore_keeps_the_cluster_id_and_bumps_the_revision_only_if_requested() {
    let cluster = EtcdCluster::start().await;
    let source = cluster.leader().await;
    source.put("a", "old").await;
    source.back_up().await;
    for restored in Restored::ALL {
        source.put("a", "new").await;
        let id = source.cluster_id().await;
        let revision = source.revision().await;
        cluster.restore_as(&source, restored).await;
        for server in cluster.servers() {
            assert_eq!(server.get("a").await, "old", "{restored:?}");
            assert_eq!(server.cluster_id().await == id, restored.keeps_id, "{restored:?}");
            assert_eq!(server.revision().await > revision, restored.bumps_revision, "{restored:?}");
        }
    }
}

#[tokio::test]
async fn full_servers_reject_writes_until_space_is_freed() {
    let settings = Settings { quota_bytes: Some(16 << 20), ..Settings::default() };
    let cluster = EtcdCluster::start_with(settings).await;
    let [one, two, ..] = cluster.servers() else { panic!("expected three servers") };
    one.put("a", "1").await;
    one.fill().await;
    let refused =
        two.etcdctl(&["put", "a", "2"]).await.expect_err("a full store should reject writes");
    assert!(refused.contains("space"), "{refused}");
    assert_eq!(two.get("a").await, "1");
    cluster.free_space().await;
    two.put("a", "3").await;
    assert_eq!(one.get("a").await, "3");
}

#[tokio::test]
async fn expired_auth_token_is_rejected() {
    let token_ttl = Some(Duration::from_secs(3));
    let server = EtcdServer::start_with(Settings { token_ttl, ..Settings::default() }).await;
    server.enable_login().await;
    let login = server.log_in().await;
    server.serves(&login).await.expect("a fresh token should be accepted");
    let refused = eventually("the token is rejected", WITHIN, || async {
        server.serves(&login).await.map_or_else(Ok, Err)
    });
    let refused = refused.await;
    assert!(refused.contains("invalid auth token"), "{refused}");
    server.serves(&server.log_in().await).await.expect("a new token should be accepted");
}

#[tokio::test]
async fn servers_keep_their_data_if_all_are_killed_and_restarted() {
    let cluster = EtcdCluster::start().await;
    cluster.leader().await.put("a", "1").await;
    cluster.kill().await;
    cluster.launch().await;
    cluster.ready().await;
    assert_eq!(cluster.leader().await.get("a").await, "1");
}

/// Starts a TCP echo server.
async fn echo() -> Target {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let target = Target::default();
    target.set(listener.local_addr().ok());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
    target
}

#[tokio::test]
async fn proxy_holds_bytes_and_keeps_connections_open_until_they_are_broken() {
    let target = echo().await;
    let proxy = Proxy::before(&target).await;
    let mut stream = TcpStream::connect(proxy.address()).await.expect("connect failed");
    let mut answer = [0; 1];
    stream.write_all(b"a").await.expect("write failed");
    stream.read_exact(&mut answer).await.expect("read failed");

    proxy.set_held(true);
    stream.write_all(b"b").await.expect("the connection should stay open");
    assert!(
        timeout(SILENCE, stream.read_exact(&mut answer)).await.is_err(),
        "no bytes should pass"
    );
    let mut later = TcpStream::connect(proxy.address()).await.expect("connect failed");
    later.write_all(b"c").await.expect("write failed");
    assert!(timeout(SILENCE, later.read_exact(&mut answer)).await.is_err(), "no bytes should pass");

    proxy.set_held(false);
    timeout(WITHIN, stream.read_exact(&mut answer))
        .await
        .expect("read timed out")
        .expect("read failed");
    assert_eq!(&answer, b"b");
    timeout(WITHIN, later.read_exact(&mut answer))
        .await
        .expect("read timed out")
        .expect("read failed");
    assert_eq!(&answer, b"c");

    proxy.break_connections();
    let read = timeout(WITHIN, stream.read(&mut answer)).await.expect("read timed out");
    assert!(matches!(read, Ok(0) | Err(_)), "the connection should be closed: {read:?}");
}

#[tokio::test]
async fn blackholed_connections_are_silent_and_new_ones_work() {
    let target = echo().await;
    let proxy = Proxy::before(&target).await;
    let mut stream = TcpStream::connect(proxy.address()).await.expect("connect failed");
    let mut answer = [0; 1];
    stream.write_all(b"a").await.expect("write failed");
    stream.read_exact(&mut answer).await.expect("read failed");
    proxy.blackhole_connections();
    stream.write_all(b"b").await.expect("the connection should stay open");
    let mut later = TcpStream::connect(proxy.address()).await.expect("connect failed");
    later.write_all(b"c").await.expect("write failed");
    timeout(WITHIN, later.read_exact(&mut answer))
        .await
        .expect("read timed out")
        .expect("read failed");
    assert!(
        timeout(SILENCE, stream.read_exact(&mut answer)).await.is_err(),
        "no bytes should pass"
    );
}

#[tokio::test]
async fn proxy_enforces_its_rate_limit() {
    let target = echo().await;
    let route = Route::to([&target]).await;
    route.set_rate_limit(1_000_000);
    let address = route.endpoints().pop().expect("one endpoint");
    let mut stream = TcpStream::connect(address).await.expect("connect failed");
    let (mut from, mut to) = stream.split();
    let begun = Instant::now();
    let mut bytes = vec![0; 1_000_000];
    let all = vec![1; 1_000_000];
    let (sent, read) = tokio::join!(to.write_all(&all), from.read_exact(&mut bytes));
    sent.expect("write failed");
    read.expect("read failed");
    assert!(begun.elapsed() > Duration::from_millis(900), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn held_bytes_are_discarded_when_the_connection_breaks() {
    let target = echo().await;
    for _ in 0..20 {
        let route = Route::to([&target]).await;
        let address = route.endpoints().pop().expect("one endpoint");
        let mut stream = TcpStream::connect(address).await.expect("connect failed");
        let mut answer = [0; 1];
        stream.write_all(b"a").await.expect("write failed");
        stream.read_exact(&mut answer).await.expect("read failed");
        route.cut_off();
        stream.write_all(b"b").await.expect("the connection should stay open");
        route.break_connections();
        route.reconnect();
        let read = timeout(WITHIN, stream.read(&mut answer)).await.expect("read timed out");
        assert!(matches!(read, Ok(0) | Err(_)), "{read:?}, {answer:?}");
    }
}
