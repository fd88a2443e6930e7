//! Tests Redis authentication, TLS and server checks. Errors must give a remedy and never contain a
//! password.

use pogo_conformance::free_address;
use pogo_membership_redis::{RedisConfig, RedisMembership, Servers, Tls};

use super::{PASSWORD, RedisServer, Settings, USER, config, process};
use crate::{
    etcd::{Authority, Identity},
    members::{Member, refusal},
};

/// The manual page that contains the required ACL rules.
const RIGHTS: &str = include_str!("../../../../docs/backends/redis.md");

async fn refused(config: RedisConfig) -> String {
    let error = refusal(&RedisMembership::new(config)).await;
    let text = format!("{error} {error:?}");
    assert!(!text.contains("donkey"), "the error contains the password: {text}");
    error.to_string()
}

/// Starts a server with a user that has the ACL rules `rights`.
async fn with_user(rights: &str) -> std::sync::Arc<RedisServer> {
    let lines = vec![
        format!("user {USER} on \">{PASSWORD}\" {rights}"),
        // The fixture administers the server as the default user.
        "user default on nopass ~* &* +@all".to_owned(),
    ];
    RedisServer::start_with(Settings { lines, ..Settings::default() }).await
}

#[tokio::test]
async fn documented_acl_permissions_are_sufficient() {
    let line = RIGHTS
        .lines()
        .find(|line| line.starts_with("ACL SETUSER"))
        .expect("no ACL line in the manual");
    let rights = line.split_once("~{").expect("no key pattern").1;
    let server = with_user(&format!("~{{{}", rights.replace("shop", "rights"))).await;
    let config = config(&[server.endpoint()]).credentials(USER, PASSWORD);
    let backend = std::sync::Arc::new(RedisMembership::new(config));
    let one = Member::join(&backend, "rights", "one").await;
    one.writes("key", "value").await;
    one.publishes("report", b"text").await;
    let claims = one.claims.as_ref().expect("Redis has claims");
    let key = [pogo_core::record::Key::new("claim")];
    claims.acquire(&key).await.expect("acquire failed");
    claims.release(&key).await.expect("release failed");
    let garbage = one.record("garbage", "value");
    one.applies(vec![garbage.clone()]).await;
    one.records.collect(vec![(garbage.key, garbage.record.stamp)]).await.expect("collect failed");
    one.records.dump(None, None).await.expect("dump failed");
    one.presence.leave().await.expect("leave failed");
    assert_eq!(server.admin(&["acl", "log"]).await, "", "no command should have been denied");

    // These commands have no key, so the user's key pattern does not restrict them.
    for command in ["scan 0", "randomkey", "dbsize", "script flush", "function flush"] {
        let arguments: Vec<_> =
            ["acl", "dryrun", USER].into_iter().chain(command.split(' ')).collect();
        assert!(server.admin(&arguments).await.contains("no permissions"), "{command}");
    }
}

#[tokio::test]
async fn authentication_and_permission_errors_give_a_remedy() {
    let server = with_user("~{pogo:* -@all +ping").await;
    let to = || config(&[server.endpoint()]);
    let wrong = refused(to().credentials(USER, "incorrect-donkey")).await;
    assert!(wrong.contains(USER) && wrong.contains("`password_file`"), "{wrong}");
    let rights = refused(to().credentials(USER, PASSWORD)).await;
    assert!(rights.contains(USER) && rights.contains("ACL SETUSER"), "{rights}");
}

#[tokio::test]
async fn missing_password_error_asks_for_one() {
    let lines = vec!["user other on >other ~* +@all".to_owned()];
    let server = RedisServer::start_with(Settings { lines, ..Settings::default() }).await;
    server.admin(&["acl", "setuser", "default", "resetpass", ">secret"]).await;
    let text = refused(config(&[server.endpoint()])).await;
    assert!(text.contains("POGO_REDIS_PASSWORD"), "{text}");
}

#[tokio::test]
async fn server_with_an_eviction_policy_is_rejected() {
    let server = RedisServer::start().await;
    server.admin(&["config", "set", "maxmemory-policy", "allkeys-lru"]).await;
    let text = refused(config(&[server.endpoint()])).await;
    assert!(text.contains("allkeys-lru") && text.contains("noeviction"), "{text}");
}

#[tokio::test]
async fn server_that_denies_info_and_config_is_accepted() {
    let server = with_user("~{pogo:* +@all -info -config").await;
    let config = config(&[server.endpoint()]).credentials(USER, PASSWORD);
    let backend = std::sync::Arc::new(RedisMembership::new(config));
    Member::join(&backend, "silent", "one").await;
}

#[tokio::test]
async fn replica_is_rejected_and_a_listed_primary_is_used() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let text = refused(config(&[replica.endpoint()])).await;
    assert!(text.contains("replica") && text.contains("redis+sentinel://"), "{text}");
    // Given several endpoints, the backend picks the one that accepts writes.
    let both = process(&[replica.endpoint(), primary.endpoint()]);
    Member::join(&both, "both", "one").await;
}

#[tokio::test]
async fn writable_replica_is_rejected_even_if_the_user_may_not_ask_for_its_role() {
    let (_primary, replica) = RedisServer::start_with_replica().await;
    replica.admin(&["config", "set", "replica-read-only", "no"]).await;
    for permission in ["+role", "-role"] {
        replica.admin(&["acl", "setuser", "default", permission]).await;
        let text = refused(config(&[replica.endpoint()])).await;
        assert!(text.contains("is a replica"), "{text}");
    }
}

#[tokio::test]
async fn server_without_wait_gets_an_error_that_names_the_parameter() {
    let lines = vec!["rename-command WAIT \"\"".to_owned()];
    let server = RedisServer::start_with(Settings { lines, ..Settings::default() }).await;
    let text = refused(config(&[server.endpoint()]).replicas(1)).await;
    assert!(text.contains("set `replicas=0`"), "{text}");
}

#[tokio::test]
async fn unreachable_host_is_named_in_the_error() {
    let closed = free_address().expect("a free port");
    let text = refused(config(&[closed.to_string()])).await;
    assert!(
        text.contains(&closed.to_string()) && text.contains("is Redis running there"),
        "{text}"
    );
}

#[tokio::test]
async fn tls_misconfiguration_errors_give_a_remedy() {
    let authority = Authority::new("ours");
    let tls = Some((authority.issue("redis"), authority.pem.clone()));
    let server = RedisServer::start_with(Settings { tls, ..Settings::default() }).await;
    let text = refused(config(&[server.endpoint()])).await;
    assert!(text.contains("rediss://"), "{text}");
    let me = authority.issue("member");
    let strange = Tls::new().ca_pem(Authority::new("strange").pem).identity_pem(me.cert, me.key);
    let text = refused(config(&[server.endpoint()]).tls(strange)).await;
    assert!(text.contains("`ca`"), "{text}");
    let plain = RedisServer::start().await;
    let text = refused(config(&[plain.endpoint()]).tls(Tls::new().ca_pem(authority.pem))).await;
    assert!(text.contains("`redis://`"), "{text}");
}

#[tokio::test]
async fn self_signed_certificate_needs_ca_or_an_explicit_opt_out() {
    let identity = Identity::self_signed("redis");
    let tls = Some((identity.clone(), identity.cert.clone()));
    let lines = vec!["tls-auth-clients no".to_owned()];
    let server = RedisServer::start_with(Settings { tls, lines, ..Settings::default() }).await;
    let with = |tls: Tls| config(&[server.endpoint()]).tls(tls);
    let trusted = Tls::new().ca_pem(identity.cert);
    for (tls, remedy) in [
        (Tls::new(), "`ca`"),
        (Tls::new().ca_pem(Identity::self_signed("redis").cert), "`ca`"),
        (trusted.clone().domain("elsewhere.example"), "`domain`"),
    ] {
        let text = refused(with(tls)).await;
        assert!(text.contains(remedy), "{text}");
    }
    let url = format!("valkeys://{}?verify=no", server.endpoint());
    let (unverified, _) = RedisConfig::from_url(&url).expect("a valid URL");
    for (name, config) in [("trusting", with(trusted)), ("unverified", unverified)] {
        Member::join(&std::sync::Arc::new(RedisMembership::new(config)), "tls", name).await;
    }
}

#[tokio::test]
async fn slot_owner_is_found_through_any_cluster_node() {
    let lines = vec!["cluster-enabled yes".to_owned()];
    let (has, asks) = RedisServer::start_pair(Settings { lines, ..Settings::default() }).await;
    has.admin(&["cluster", "addslotsrange", "0", "16383"]).await;
    has.serves_cluster().await;
    asks.meets(&has).await;
    Member::join(&process(&[asks.endpoint()]), "cluster", "plain").await;
    let nodes = RedisConfig::new([asks.endpoint()], Servers::Cluster).expect("valid address");
    let backend = std::sync::Arc::new(RedisMembership::new(nodes.new_store()));
    let one = Member::join(&backend, "cluster", "one").await;
    one.writes("key", "value").await;
}
