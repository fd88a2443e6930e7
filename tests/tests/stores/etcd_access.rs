//! Tests etcd authentication and TLS. Errors must give a remedy and never contain a password.

use std::sync::Arc;

use pogo_conformance::free_address;
use pogo_core::membership::MembershipError;
use pogo_membership_etcd::{EtcdConfig, EtcdMembership, Tls};

use crate::{
    etcd::{Authority, EtcdServer, PASSWORD, Settings, UNPRIVILEGED_USER, USER},
    members::{Member, TTL, all_recover, assert_no_member_lost, config, refusal},
};

async fn with_login() -> Arc<EtcdServer> {
    let server = EtcdServer::start().await;
    server.enable_login().await;
    server
}

fn process(config: EtcdConfig) -> Arc<EtcdMembership> {
    Arc::new(EtcdMembership::new(config))
}

/// Attempts to join and returns the error.
async fn refused(config: EtcdConfig) -> MembershipError {
    refusal(&EtcdMembership::new(config)).await
}

/// Returns the reason of a `Denied` error, and panics on any other error.
fn denied_reason(error: MembershipError) -> String {
    match error {
        MembershipError::Denied { reason, .. } => reason,
        other => panic!("expected Denied: {other:?}"),
    }
}

/// Returns the reason of an `Unavailable` error, and panics on any other error.
fn unavailable_reason(error: MembershipError) -> String {
    match error {
        MembershipError::Unavailable { reason, .. } => reason,
        other => panic!("expected Unavailable: {other:?}"),
    }
}

#[tokio::test]
async fn wrong_password_error_names_the_user_and_hides_the_password() {
    let server = with_login().await;
    let config = config(&[server.endpoint()]).credentials(USER, "incorrect-donkey");
    let error = refused(config).await;
    assert!(
        !format!("{error} {error:?}").contains("donkey"),
        "the error contains the password: {error:?}"
    );
    let reason = denied_reason(error);
    assert!(reason.contains(USER) && reason.contains("password"), "{reason}");
}

#[tokio::test]
async fn unknown_user_error_names_the_user() {
    let server = with_login().await;
    let reason =
        denied_reason(refused(config(&[server.endpoint()]).credentials("nobody", PASSWORD)).await);
    assert!(reason.contains("nobody") && !reason.contains(PASSWORD), "{reason}");
}

#[tokio::test]
async fn missing_permission_error_explains_how_to_grant_it() {
    let server = with_login().await;
    let reason = denied_reason(
        refused(config(&[server.endpoint()]).credentials(UNPRIVILEGED_USER, PASSWORD)).await,
    );
    assert!(reason.contains(UNPRIVILEGED_USER) && reason.contains("grant-permission"), "{reason}");
}

#[tokio::test]
async fn missing_credentials_error_asks_for_a_user() {
    let server = with_login().await;
    let reason = denied_reason(refused(config(&[server.endpoint()])).await);
    assert!(reason.contains("`user`"), "{reason}");
}

#[tokio::test]
async fn credentials_are_rejected_if_authentication_is_disabled() {
    let server = EtcdServer::start().await;
    let reason =
        denied_reason(refused(config(&[server.endpoint()]).credentials(USER, PASSWORD)).await);
    assert!(reason.contains("`user`") && !reason.contains(PASSWORD), "{reason}");
}

#[tokio::test]
async fn auth_token_is_renewed_after_a_server_restart() {
    let server = with_login().await;
    let config = |endpoints: &[String]| config(endpoints).credentials(USER, PASSWORD);
    let one = server.route().await;
    let two = server.route().await;
    let one = process(config(&one.endpoints()));
    let two = process(config(&two.endpoints()));
    let members =
        [Member::join(&one, "login", "one").await, Member::join(&two, "login", "two").await];
    // etcd keeps simple auth tokens only in memory, so a restart invalidates them.
    server.kill().await;
    server.start_again().await;
    all_recover(&members).await;
}

#[tokio::test]
async fn writes_are_denied_until_revoked_permissions_are_restored() {
    let server = with_login().await;
    let store = process(config(&[server.endpoint()]).credentials(USER, PASSWORD));
    let members = [Member::join(&store, "rights", "one").await];
    server.set_rights(false).await;
    let refused = members[0].records.put(vec![members[0].record("spec/a", "1")]).await;
    let error = refused.expect_err("the write should be denied");
    let is_denied = matches!(error, MembershipError::Denied { .. });
    assert!(is_denied && error.to_string().contains(USER), "{error:?}");
    server.set_rights(true).await;
    all_recover(&members).await;
}

/// Starts a TLS server, which requires client certificates if `mutual` is true.
async fn encrypted(authority: &Authority, mutual: bool) -> Arc<EtcdServer> {
    let tls = Some(authority.server(mutual));
    EtcdServer::start_with(Settings { tls, ..Settings::default() }).await
}

#[tokio::test]
async fn members_connect_over_tls_with_credentials() {
    let authority = Authority::new("the right one");
    let server = encrypted(&authority, false).await;
    server.enable_login().await;
    let config = || {
        let tls = Tls::new().ca_pem(authority.pem.clone());
        config(&[server.endpoint()]).credentials(USER, PASSWORD).tls(tls)
    };
    let one = process(config());
    let two = process(config());
    let members = [Member::join(&one, "tls", "one").await, Member::join(&two, "tls", "two").await];
    all_recover(&members).await;
}

#[tokio::test]
async fn untrusted_server_certificate_error_names_the_ca_setting() {
    let server = encrypted(&Authority::new("the right one"), false).await;
    let wrong = Authority::new("another one");
    let tls = Tls::new().ca_pem(wrong.pem.clone());
    let reason = unavailable_reason(refused(config(&[server.endpoint()]).tls(tls)).await);
    assert!(reason.contains("`ca`"), "{reason}");
}

#[tokio::test]
async fn certificate_for_another_name_is_refused() {
    let authority = Authority::new("the right one");
    let server = encrypted(&authority, false).await;
    let tls = Tls::new().ca_pem(authority.pem.clone()).domain("elsewhere.example");
    let reason = unavailable_reason(refused(config(&[server.endpoint()]).tls(tls)).await);
    assert!(reason.contains("certificate is for another name"), "{reason}");
}

#[tokio::test]
async fn missing_client_certificate_error_asks_for_one() {
    let authority = Authority::new("the right one");
    let server = encrypted(&authority, true).await;
    let tls = Tls::new().ca_pem(authority.pem.clone());
    let reason = unavailable_reason(refused(config(&[server.endpoint()]).tls(tls)).await);
    assert!(reason.contains("`cert`") && reason.contains("`key`"), "{reason}");
}

#[tokio::test]
async fn untrusted_client_certificate_is_rejected() {
    let authority = Authority::new("the right one");
    let server = encrypted(&authority, true).await;
    let untrusted = Authority::new("another one").issue("stranger");
    let tls = Tls::new().ca_pem(authority.pem.clone()).identity_pem(untrusted.cert, untrusted.key);
    let reason = unavailable_reason(refused(config(&[server.endpoint()]).tls(tls)).await);
    assert!(reason.contains("`cert`"), "{reason}");
}

#[tokio::test]
async fn tls_mismatch_error_names_the_url_scheme() {
    let authority = Authority::new("the right one");
    let encrypted = encrypted(&authority, false).await;
    let plain = EtcdServer::start().await;
    let tls = Tls::new().ca_pem(authority.pem.clone());
    for config in [config(&[encrypted.endpoint()]), config(&[plain.endpoint()]).tls(tls)] {
        let reason = unavailable_reason(refused(config).await);
        assert!(reason.contains("etcds://"), "{reason}");
    }
}

#[tokio::test]
async fn unreachable_host_is_named_in_the_error() {
    let nobody = free_address().expect("a free port");
    let reason = unavailable_reason(refused(config(&[nobody.to_string()])).await);
    assert!(reason.contains(&nobody.to_string()) && reason.contains("etcd running"), "{reason}");
}

#[tokio::test]
async fn record_above_the_server_limit_is_rejected_and_the_member_stays_healthy() {
    let settings = Settings { max_request_bytes: Some(64 * 1024), ..Settings::default() };
    let server = EtcdServer::start_with(settings).await;
    let store = process(config(&[server.endpoint()]));
    let members = [Member::join(&store, "large", "one").await];
    let [member] = &members;
    let large = "x".repeat(200 * 1024);
    let refused = member.records.put(vec![member.record("spec/large", &large)]).await;
    let Err(MembershipError::TooLarge { len, max }) = refused else { panic!("{refused:?}") };
    assert!(len > max && len >= large.len(), "{len} should exceed {max}");
    assert_no_member_lost(&members, TTL / 2).await;
    assert!(member.observed().reasons.is_empty(), "the member should stay healthy: {member:?}");
    all_recover(&members).await;
}

#[tokio::test]
async fn grpc_proxy_is_refused_before_anything_is_written() {
    let (server, _proxy) = EtcdServer::start_behind_grpc_proxy().await;
    let error = refused(config(&[server.endpoint()])).await;
    assert!(!error.is_retryable() && error.to_string().contains("grpc-proxy"), "{error}");
    assert_eq!(server.keys("/pogo/").await, [""; 0]);
}
