//! Tests that members pick up rotated passwords and certificates without losing their sessions.

use std::fs;

use tempfile::{TempDir, tempdir};

use crate::{
    each_store::{Setup, Store, on_each_store, open},
    etcd::Authority,
    members::{Member, all_work, joining, refusal},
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

    fn url(&self, store: Store, endpoints: &[String], user: &str) -> String {
        let dir = self.0.path().display();
        let login = format!("ttl=30s&user={user}&password_file={dir}/password");
        let url = store.url(endpoints, "rotation", &login);

        match store {
            Store::Etcd | Store::Redis => {
                let url = url.replace("://", "s://");
                format!("{url}&ca={dir}/ca&cert={dir}/cert&key={dir}/key")
            }
            Store::Postgres => format!("{url}&sslmode=verify-full&sslrootcert={dir}/ca"),
        }
    }
}

async fn member_reconnects_with_rotated_files(store: Store) {
    let outdated = Authority::new("outdated");
    let current = Authority::new("current");
    let server = store.start_with(Setup::Secured(&current)).await;
    let user = server.set_password("first").await;
    let route = server.route().await;
    let remedy = if store == Store::Postgres { "`sslrootcert`" } else { "`ca`" };

    // A join reads the files again.
    let files = Files::new("first", &outdated);
    let backend = open(&files.url(store, &route.endpoints(), user));
    let error = refusal(&*backend).await.to_string();
    assert!(error.contains(remedy), "{error}");
    files.rotate("first", &current);
    let member = Member::join_with(&backend, joining("rotation", "a")).await;

    // The feed connects after the join. It would be denied while the file is ahead of the server.
    member.writes("before", "").await;
    member.sees("its write", |it| !it.shared.is_empty()).await;

    // On etcd, this invalidates the member's token. A write in that moment must not be given up.
    files.rotate("second", &current);
    server.set_password("second").await;
    if let Err(error) = member.records.put(vec![member.record("key", "value")]).await {
        assert!(error.is_retryable(), "{error}");
    }
    member.writes("between", "").await;

    // A session outlasts the time in which the files do not match the server.
    files.rotate("second", &outdated);
    route.break_connections();
    member.sees("the lockout", |it| it.reasons.iter().any(|reason| reason.contains(remedy))).await;
    server.set_password("third").await;
    files.rotate("third", &current);
    all_work(&[member]).await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    member_reconnects_with_rotated_files,
}
