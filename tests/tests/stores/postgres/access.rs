//! Tests the schema's creation, privileges and TLS. Errors must give a remedy and never contain a password.

use std::fs;

use pogo_conformance::free_address;
use tokio::process::Command;

use super::{CLUSTER, MANUAL, PostgresServer, backend, server::PASSWORD, url};
use crate::{
    etcd::{Authority, Identity},
    members::{Member, all_work, refusal},
    redis::claim,
    support::{output, program},
    temp_dirs::temp_dir,
};

pub(super) async fn assert_refused(url: &str, remedy: &str) {
    let error = refusal(&*backend(url)).await;
    assert!(error.to_string().contains(remedy), "{url}: {error}");
    assert!(!format!("{error:?}").contains("donkey"), "the error contains the password: {error:?}");
}

pub(super) async fn pogo(arguments: &[&str]) -> String {
    let mut command = Command::new(program("pogo"));
    command.args(arguments);
    output(command).await.unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test]
async fn printed_schema_and_documented_privileges_are_sufficient() {
    let server = PostgresServer::start().await;
    server.sql("CREATE ROLE worker LOGIN").await;
    let url = format!("postgres://worker@{}/shop?schema=jobs&ttl=3s", server.endpoint());
    assert_refused(&url, "call `pogo::prepare` before `start`, add `new=yes`").await;
    assert_refused(&format!("{url}&new=yes"), "`pogo schema --schema jobs --cluster refused`")
        .await;

    server.sql(&pogo(&["schema", "--schema", "jobs", "--no-epoch"]).await).await;
    for grant in MANUAL.lines().filter(|it| it.starts_with("GRANT")) {
        assert_refused(&url, "ON ALL TABLES IN SCHEMA jobs TO \"worker\"").await;
        server.sql(&grant.replace("pogo", "jobs").replace("shop", "worker")).await;
    }
    assert_eq!(pogo(&["epoch", "--backend", &url]).await, "unknown");
    assert_eq!(pogo(&["epoch", "--backend", &url, "--bump", "--to", "7"]).await, "7");
    let members = [Member::join(&backend(&url), CLUSTER, "one").await];
    all_work(&members).await;
    assert_eq!(claim(&members[0], "one").await >> 48, 7);
    members[0].presence.leave().await.expect("leave failed");
}

#[tokio::test]
async fn connection_errors_give_a_remedy() {
    let server = PostgresServer::start().await;
    server.sql("CREATE ROLE limited LOGIN CONNECTION LIMIT 0; CREATE TABLE members ()").await;
    let closed = free_address().expect("a free port").to_string();
    for (url, remedy) in [
        (url(&closed, ""), "is PostgreSQL running there"),
        (server.url("dbname=other"), "`cluster=NAME`"),
        (server.url("user=guarded"), "POGO_POSTGRES_PASSWORD"),
        (server.url("").replace("shop@", "guarded:donkey@"), "`password_file`"),
        (server.url("user=limited"), "four connections"),
        (server.url("schema=public"), "a schema of its own"),
        (server.url("sslmode=require"), "`ssl = on`"),
        (server.url("options=-cdefault_transaction_read_only=on"), "free disk space"),
    ] {
        assert_refused(&url, remedy).await;
    }
}

#[tokio::test]
async fn tls_mismatch_ends_the_first_join_at_once() {
    let plain = PostgresServer::start().await;
    let untrusted = PostgresServer::start_with_tls(&Identity::self_signed("postgres")).await;
    let directory = temp_dir();
    let ca = directory.path().join("ca");
    fs::write(&ca, Authority::new("other").pem).unwrap();

    for server in [plain, untrusted] {
        let url = server.url(&format!("sslmode=verify-full&sslrootcert={}", ca.display()));
        let error = refusal(&*backend(&url)).await;
        assert!(!error.is_retryable(), "{error}");
    }
}

#[tokio::test]
async fn each_ssl_mode_checks_what_libpq_checks() {
    let authority = Authority::new("ours");
    let nameless = Identity::self_signed("postgres");
    let issued = PostgresServer::start_with_tls(&authority.issue("postgres")).await;
    let self_signed = PostgresServer::start_with_tls(&nameless).await;
    let directory = temp_dir();
    let file = |name: &str, content: &str| {
        let path = directory.path().join(name);
        fs::write(&path, content).expect("failed to write file");
        path.display().to_string()
    };
    let ca = file("ca", &authority.pem);
    let own = file("own", &nameless.cert);
    let password = file("password", PASSWORD);

    for mode in ["require", "verify-ca", "verify-full"] {
        assert_refused(&issued.url(&format!("sslmode={mode}&sslrootcert={own}")), "`sslrootcert`")
            .await;
    }
    assert_refused(
        &self_signed.url(&format!("sslmode=verify-full&sslrootcert={own}")),
        "subjectAltName, or set `sslmode=verify-ca`",
    )
    .await;
    for (name, server, query) in [
        ("full", &issued, format!("sslmode=verify-full&sslrootcert={ca}")),
        ("issuer", &self_signed, format!("sslmode=verify-ca&sslrootcert={own}")),
        ("default", &self_signed, String::new()),
        (
            "bound",
            &issued,
            format!("channel_binding=require&user=guarded&password_file={password}"),
        ),
    ] {
        let _member = Member::join(&backend(&server.url(&query)), CLUSTER, name).await;
        let query = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'pogo'";
        assert_eq!(server.sql(query).await, "t", "{name}");
    }
}
