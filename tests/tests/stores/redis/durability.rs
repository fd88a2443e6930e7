//! Tests that a member that stores state acknowledges only writes that are synced and replicated.

use std::{assert_matches, sync::Arc, time::Duration};

use pogo::{Builder, ChildContext, StartError, Supervisor, entity::Entity, monitor::Health};
use tokio::{process::Command, sync::mpsc, time::timeout};

use super::{REDIS, RedisServer, Settings, sentinel::wait_for_replication};
use crate::{
    entities::wallet::Wallet,
    first_start::{bank, deposit},
    members::WITHIN,
    server_host::{Subnet, Traffic},
    support::program,
    wait::eventually,
};

const META: &str = "{pogo:shop}:v1:bank:meta";
/// The user in the manual of 0.8.0, who can run neither `CONFIG GET` nor `WAITAOF`.
const RELEASED_USER: &str = "user shop on >secret ~{pogo:shop}* -@all +@string +@hash +@set +@sortedset +@list +@stream \
    -@dangerous +del +unlink +exists +persist +eval +evalsha +script|load +select +time +wait +info +role +cluster|slots";

fn url(server: &RedisServer, parameters: &str) -> String {
    format!("redis://{}/shop?new=yes&ttl=60s{parameters}", server.endpoint())
}

async fn server_with(line: &str) -> Arc<RedisServer> {
    RedisServer::start_with(Settings { lines: vec![line.to_owned()], ..Settings::default() }).await
}

/// Starts a primary and its replica, which both have the settings `lines`.
async fn replicated(lines: &[&str]) -> (Arc<RedisServer>, Arc<RedisServer>) {
    let lines = lines.iter().map(ToString::to_string).collect();
    let (primary, replica) =
        RedisServer::start_pair(Settings { lines, ..Settings::default() }).await;

    let [host, port] = primary.host_and_port().await;
    replica.admin(&["replicaof", &host, &port]).await;
    wait_for_replication(&replica).await;
    (primary, replica)
}

/// Returns a member without state, and the channel on which its singleton reports each start.
fn with_singleton(url: &str) -> (Builder, mpsc::UnboundedReceiver<()>) {
    let (started, starts) = mpsc::unbounded_channel();
    let builder =
        Supervisor::builder("bank").backend(url).singleton("relay", move |cx: ChildContext| {
            let started = started.clone();
            async move {
                started.send(())?;
                cx.stopping().await;
                pogo::Exit::Ok(())
            }
        });
    (builder, starts)
}

/// Returns the URL of a user with the ACL of 0.8.0, after a member has stored a deposit without any check, as that release did.
async fn cluster_of_the_last_release(server: &RedisServer, parameters: &str) -> String {
    let url = url(server, parameters).replace("://", "://shop:secret@");
    let member = bank(&format!("{url}&accept_loss=yes")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
    member.shutdown().await;
    url
}

async fn restart(server: &RedisServer) {
    server.kill().await;
    server.start_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_do_not_replace_the_sync_of_the_primary() {
    for line in ["appendonly no", "appendfsync everysec"] {
        let (primary, _replica) = replicated(&[line]).await;

        for parameters in ["", "&replicas=1", "&accept_best_effort_claims=yes"] {
            let error = bank(&url(&primary, parameters)).start().await.unwrap_err();
            assert_matches!(error, StartError::MayLoseState { .. }, "{line}{parameters}");
            assert!(error.to_string().contains("even if it has replicas"), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_member_acknowledges_nothing_on_a_server_that_no_longer_syncs() {
    let server = server_with("appendfsync everysec").await;
    server.admin(&["config", "set", "appendfsync", "always"]).await;
    let member = bank(&url(&server, "")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);

    restart(&server).await;
    eventually("the member names the setting", WITHIN, || async {
        match member.health().await.unwrap() {
            Health::Degraded { reason } if reason.contains("`appendfsync always`") => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let wallet = Wallet::named(&member, "ann").unwrap();
    wallet.write(Wallet::deposit, ()).key("2").within(Duration::from_secs(1)).await.unwrap_err();

    server.admin(&["config", "set", "appendfsync", "always"]).await;
    let deposits = eventually("the member continues", WITHIN, || async {
        wallet.write(Wallet::deposit, ()).key("2").await.map_err(|error| error.to_string())
    });
    assert_eq!(deposits.await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_with_the_acl_of_the_last_release_runs_until_a_restart_has_no_witness() {
    let server = server_with(RELEASED_USER).await;
    let url = cluster_of_the_last_release(&server, "").await;

    let witness = bank(&url).start().await.unwrap();
    assert_eq!(deposit(&witness).await, 2);
    restart(&server).await;
    assert_eq!(deposit(&witness).await, 3);
    witness.shutdown().await;
    bank(&url).start().await.unwrap().shutdown().await;

    restart(&server).await;
    for _ in 0..2 {
        let error = bank(&url).start().await.unwrap_err().to_string();
        assert!(error.contains("the server has restarted"), "{error}");
    }

    server.admin(&["acl", "setuser", "shop", "+config|get"]).await;
    assert_eq!(deposit(&bank(&url).start().await.unwrap()).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn promoted_replica_is_not_taken_for_a_restarted_server() {
    let (primary, replica) = replicated(&[RELEASED_USER]).await;
    let url = cluster_of_the_last_release(&primary, "&replicas=1").await;
    let member = bank(&url).start().await.unwrap();
    assert_eq!(deposit(&member).await, 2);
    member.shutdown().await;

    replica.admin(&["replicaof", "no", "one"]).await;
    let url =
        url.replace(&primary.endpoint(), &replica.endpoint()).replace("replicas=1", "replicas=0");
    assert_eq!(deposit(&bank(&url).start().await.unwrap()).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_is_refused_if_the_server_hides_its_sync_policy() {
    let server = server_with(RELEASED_USER).await;
    let url = url(&server, "").replace("://", "://shop:secret@");

    for _ in 0..2 {
        let error = bank(&url).start().await.unwrap_err().to_string();
        assert!(error.contains("cannot tell whether the server syncs"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn singleton_needs_no_waiver_on_one_server_that_syncs() {
    for parameters in ["", "&accept_loss=yes"] {
        let server = RedisServer::start().await;
        let (builder, mut starts) = with_singleton(&url(&server, parameters));

        let member = builder.start().await.unwrap();
        timeout(WITHIN, starts.recv()).await.unwrap().unwrap();
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn singleton_needs_its_own_waiver_if_the_server_can_lose_a_claim() {
    let unsynced = server_with("appendfsync everysec").await;
    let (primary, _replica) = RedisServer::start_with_replica().await;

    for (server, parameters) in [
        (&unsynced, ""),
        (&unsynced, "&accept_loss=yes"),
        (&primary, "&replicas=0"),
        (&primary, "&replicas=1"),
        (&primary, ""),
    ] {
        let (builder, mut starts) = with_singleton(&url(server, parameters));
        let error = builder.start().await.unwrap_err();
        assert_matches!(error, StartError::ClaimsTooWeak { .. }, "{parameters}");
        starts.try_recv().unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn url_that_refuses_a_loss_overrides_the_variable() {
    let server = server_with("appendonly no").await;
    let mut agent = Command::new(program("pogo"));
    agent.args(["agent", "--http", "127.0.0.1:0", "--backend", &url(&server, "&accept_loss=no")]);

    let exit = agent.env("POGO_ACCEPT_LOSS", "yes").kill_on_drop(true).output();
    let message = String::from_utf8(timeout(WITHIN, exit).await.unwrap().unwrap().stderr).unwrap();
    assert!(message.contains("`appendonly yes`"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_may_lose_writes_needs_the_waiver() {
    for (line, remedy) in [
        ("appendonly no", "`appendonly yes`"),
        ("appendfsync everysec", "`appendfsync always`"),
        ("no-appendfsync-on-rewrite yes", "`no-appendfsync-on-rewrite`"),
        ("user default on nopass ~* +@all -info", "`+info`"),
    ] {
        let server = server_with(line).await;

        let error = bank(&url(&server, "")).start().await.unwrap_err();
        assert!(matches!(error, StartError::MayLoseState { .. }), "{line}: {error}");
        assert!(error.to_string().contains(remedy), "{line}: {error}");

        let member = bank(&url(&server, "&accept_loss=yes")).start().await.unwrap();
        assert_eq!(deposit(&member).await, 1, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_cannot_read_the_settings_waits_for_each_sync_or_is_refused() {
    const USER: &str = "user default on nopass ~* +@all -config";
    let lone = server_with(USER).await;
    // The member waits for the sync of the next second.
    let (primary, _replica) = replicated(&[USER, "appendfsync everysec"]).await;
    let has_waitaof = lone.redis_cli(&["waitaof", "0", "0", "0"]).await.is_ok();

    for (server, commands) in [(lone, &["waitaof"][..]), (primary, &["waitaof", "wait"])] {
        let started = bank(&url(&server, "")).start().await;
        if !has_waitaof {
            let error = started.unwrap_err().to_string();
            assert!(error.contains("`+config|get` before Redis 7.2"), "{error}");
            continue;
        }

        let member = started.unwrap();
        member.ready().await.unwrap();
        for command in commands {
            let before = calls(&server, command).await;
            deposit(&member).await;
            assert!(calls(&server, command).await > before, "{command}");
        }
    }
}

/// Returns how often the server has executed `command`.
async fn calls(server: &RedisServer, command: &str) -> u32 {
    let statistics = server.admin(&["info", "commandstats"]).await;
    let (_, calls) = statistics.split_once(&format!("cmdstat_{command}:calls=")).unwrap();
    calls.split_once(',').unwrap().0.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn write_waits_for_a_replica_that_is_gone_until_an_operator_lowers_the_number() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = bank(&url(&primary, "&name=a")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
    assert_eq!(primary.admin(&["hget", META, "replicas"]).await, "1");

    replica.admin(&["replicaof", "no", "one"]).await;
    let wallet = Wallet::named(&member, "ann").unwrap();
    wallet.write(Wallet::deposit, ()).key("2").within(Duration::from_secs(1)).await.unwrap_err();
    let joiner = bank(&url(&primary, "&name=b")).join_timeout(Duration::from_secs(5));
    let error = joiner.start().await.unwrap_err();
    assert!(error.to_string().contains("too few replicas"), "{error}");

    let _operator = bank(&url(&primary, "&name=c&replicas=0")).weight(0).start().await.unwrap();
    let deposits = eventually("the first member follows the new number", WITHIN * 2, || async {
        wallet.write(Wallet::deposit, ()).key("2").await.map_err(|error| error.to_string())
    });
    assert_eq!(deposits.await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn url_with_too_many_replicas_stops_only_its_own_member() {
    let server = RedisServer::start().await;
    let member = bank(&url(&server, "&name=a")).start().await.unwrap();

    let mistaken = bank(&url(&server, "&name=b&replicas=1")).join_timeout(Duration::from_secs(3));
    mistaken.start().await.unwrap_err();

    assert_eq!(server.admin(&["hget", META, "replicas"]).await, "0");
    assert_eq!(deposit(&member).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn running_member_notices_a_new_replica() {
    let (primary, replica) = RedisServer::start_pair(Settings::default()).await;
    let member = bank(&url(&primary, "")).start().await.unwrap();
    assert_eq!(primary.admin(&["hget", META, "replicas"]).await, "0");

    let [host, port] = primary.host_and_port().await;
    replica.admin(&["replicaof", &host, &port]).await;
    wait_for_replication(&replica).await;

    eventually("the number is raised", WITHIN, || async {
        let number = primary.admin(&["hget", META, "replicas"]).await;
        if number == "1" { Ok(()) } else { Err(number) }
    })
    .await;
    assert_eq!(deposit(&member).await, 1);
}

/// Starts a Redis Cluster with one primary and two replicas.
async fn shard() -> [Arc<RedisServer>; 3] {
    let lines = vec!["cluster-enabled yes".to_owned()];
    let settings = Settings { lines, ..Settings::default() };
    let subnet = Subnet::private(&REDIS, Traffic::All).await;
    let start = || RedisServer::start_on(subnet.clone(), settings.clone());
    let (primary, first, second) = tokio::join!(start(), start(), start());

    primary.admin(&["cluster", "addslotsrange", "0", "16383"]).await;
    let id = primary.admin(&["cluster", "myid"]).await;
    for replica in [&first, &second] {
        replica.meets(&primary).await;
        replica.admin(&["cluster", "replicate", &id]).await;
    }

    eventually("the primary counts both replicas", WITHIN, || async {
        let info = primary.admin(&["info", "replication"]).await;
        let nodes = primary.admin(&["cluster", "nodes"]).await;
        let counts = [info.matches("state=online").count(), nodes.matches("slave").count()];
        if counts == [2, 2] { Ok(()) } else { Err(counts) }
    })
    .await;
    primary.serves_cluster().await;
    [primary, first, second]
}

#[tokio::test(flavor = "multi_thread")]
async fn write_to_a_redis_cluster_waits_for_each_replica_until_that_leaves_the_shard() {
    let [primary, _first, second] = shard().await;
    let id = second.admin(&["cluster", "myid"]).await;
    let member = bank(&url(&primary, "")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);

    // The other replica would complete a majority.
    second.kill().await;
    let wallet = Wallet::named(&member, "ann").unwrap();
    wallet.write(Wallet::deposit, ()).key("2").within(Duration::from_secs(1)).await.unwrap_err();
    let joiner = bank(&url(&primary, "&name=b")).join_timeout(Duration::from_secs(5));
    let error = joiner.start().await.unwrap_err();
    assert!(error.to_string().contains("1 of `replicas=2`"), "{error}");

    primary.admin(&["cluster", "forget", &id]).await;
    let deposits = eventually("the member follows the shard", WITHIN * 2, || async {
        wallet.write(Wallet::deposit, ()).key("2").await.map_err(|error| error.to_string())
    });
    assert_eq!(deposits.await, 2);
}
