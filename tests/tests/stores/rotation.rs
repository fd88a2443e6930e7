//! Tests that members pick up rotated passwords and certificates without losing their sessions.

use std::{fs, sync::Arc};

use pogo_membership_etcd::{EtcdConfig, EtcdMembership};
use pogo_membership_redis::{RedisConfig, RedisMembership};
use tempfile::{TempDir, tempdir};

use crate::{
    etcd::{self, Authority, EtcdServer},
    members::{Member, all_work, refusal},
    redis::{self, RedisServer},
};

/// A member's password and TLS files.
struct Files(TempDir);

impl Files {
    fn new(password: &str, authority: &Authority) -> Self {
        let files = Self(tempdir().expect("failed to create directory"));
        files.rotate(password, authority);
        files
    }

    fn rotate(&self, password: &str, authority: &Authority) {
        let me = authority.issue("member");
        for (name, content) in
            [("password", password), ("ca", &authority.pem), ("cert", &me.cert), ("key", &me.key)]
        {
            fs::write(self.0.path().join(name), content).expect("failed to write file");
        }
    }

    fn url(&self, scheme: &str, endpoint: &str, user: &str) -> String {
        let dir = self.0.path().display();
        let tls = format!("ca={dir}/ca&cert={dir}/cert&key={dir}/key");
        format!("{scheme}://{endpoint}?ttl=30s&user={user}&password_file={dir}/password&{tls}")
    }
}

#[tokio::test]
async fn redis_member_reconnects_with_rotated_files() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let tls = Some((old.issue("redis"), old.pem.clone()));
    let lines = vec!["user ann on >first ~* +@all".to_owned()];
    let server =
        RedisServer::start_with(redis::Settings { tls, lines, ..Default::default() }).await;
    let route = server.route().await;
    let files = Files::new("first", &old);
    let url = files.url("rediss", &route.endpoints()[0], "ann");
    let (config, _) = RedisConfig::from_url(&url).expect("a valid URL");
    let member = Member::join(&Arc::new(RedisMembership::new(config)), "rotation", "a").await;

    server.admin(&["acl", "setuser", "ann", "resetpass", ">second"]).await;
    server.rotate_certificates(&new.issue("redis"), &new.pem).await;
    route.break_connections();
    member.sees("the lockout", |it| it.reasons.iter().any(|reason| reason.contains("`ca`"))).await;
    files.rotate("second", &new);
    all_work(&[member]).await;
}

#[tokio::test]
async fn etcd_member_reconnects_with_rotated_files() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let tls = Some(new.server(true));
    let server = EtcdServer::start_with(etcd::Settings { tls, ..Default::default() }).await;
    server.enable_login().await;
    let files = Files::new(etcd::PASSWORD, &old);
    let url = files.url("etcds", &server.endpoint(), etcd::USER);
    let backend = Arc::new(EtcdMembership::new(EtcdConfig::from_url(&url).expect("a valid URL").0));
    assert!(refusal(&*backend).await.to_string().contains("`ca`"));
    files.rotate(etcd::PASSWORD, &new);
    let member = Member::join(&backend, "rotation", "a").await;
    // The feed connects after the join. It would be denied while the file is ahead of the server.
    member.writes("before", "").await;
    member.sees("its write", |it| !it.shared.is_empty()).await;

    files.rotate("second", &new);
    server.change_password("second").await;
    // The change invalidates the member's token. A write in that moment must not be given up.
    if let Err(error) = member.records.put(vec![member.record("key", "value")]).await {
        assert!(error.is_retryable(), "{error}");
    }
    all_work(&[member]).await;
}
