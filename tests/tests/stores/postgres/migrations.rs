//! The schema's creation and upgrade.

use std::{cell::Cell, future::ready, process::Command};

use pogo_conformance::free_address;
use pogo_core::{
    id::ClusterName,
    membership::{ExpelOutcome, MembershipError},
    record::Key,
    store::first_epoch,
    time::WallTime,
};
use pogo_membership_postgres::{Schema, migrate};

use super::{CLUSTER, PostgresServer, access::pogo, backend, create, quiet_member};
use crate::{
    holds::holds,
    members::{Member, WITHIN},
    redis::claim,
    strict::Process,
    support::program,
    wait::eventually,
};

const VERSION: &str = "SELECT pogo.schema_version()";

/// Starts a server with the schema of 0.6.0. The user `shop` has only the privileges that it needs for that.
pub(super) async fn start_with_first_version() -> std::sync::Arc<PostgresServer> {
    let server = PostgresServer::start().await;
    server.sql("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC").await;

    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../pogo-membership-postgres/src/sql/v1");
    for file in ["tables", "common", "generations", "members", "records", "feed", "maintenance"] {
        let sql = std::fs::read_to_string(format!("{directory}/{file}.sql"));
        server.sql(&sql.expect("failed to read file")).await;
    }

    for privilege in [
        "USAGE ON",
        "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN",
        "EXECUTE ON ALL ROUTINES IN",
    ] {
        server.sql(&format!("GRANT {privilege} SCHEMA pogo TO shop")).await;
    }
    server
}

/// Starts a server with the schema of 0.7.0, and the same privileges.
pub(super) async fn start_with_second_version() -> std::sync::Arc<PostgresServer> {
    // The line follows the comment that introduces the step.
    const THIRD_STEP: &str = ".\nIF installed < 3 THEN";
    let server = start_with_first_version().await;

    let migration = Schema::default().sql();
    assert!(migration.contains(THIRD_STEP));
    let migration = migration.replacen(THIRD_STEP, ".\nIF false THEN", 1);
    server.sql(&migration.replace(&format!("'SELECT {}'", Schema::VERSION), "'SELECT 2'")).await;
    server
}

/// Checks that both requests of `failover` fail with the remedy.
async fn assert_has_no_hold_counters(member: &Member) {
    let raised = holds(member).raise(1).await.unwrap_err();
    let expelled = holds(member).expel(&member.me, 1).await.unwrap_err();

    for error in [raised, expelled] {
        assert!(matches!(error, MembershipError::Unsupported { .. }), "{error}");
        assert!(error.to_string().contains("`pogo schema`"), "{error}");
    }
}

/// Reads and writes without a retry until `work` has ended, and returns its output.
pub(super) async fn under_load<T>(member: &Member, work: impl Future<Output = T>) -> T {
    let is_done = Cell::new(false);
    let load = async {
        for number in (0..u32::MAX).take_while(|_| !is_done.get()) {
            let key = format!("{}/{number}", member.me.name);
            create(member, &key).await.expect("no write should fail");
            let stored = member.records.get(&[Key::new(key)]).await.expect("no read should fail");
            assert!(stored[0].is_some());
        }
    };
    let work = async {
        let output = work.await;
        is_done.set(true);
        output
    };

    tokio::join!(load, work).1
}

#[tokio::test]
async fn migration_initializes_each_epoch_once() {
    const NOW: &str = "SELECT (extract(epoch FROM now()) * 1000)::bigint";
    const ODD_NAME: &str = r"pogo.zoë's\$migrate${version}";
    let server = PostgresServer::start().await;
    let url = format!("postgres://postgres@{}/shop", server.endpoint());
    let epoch_now =
        async || first_epoch(WallTime::from_millis(server.sql(NOW).await.parse().unwrap()));

    let default = pogo(&["schema"]).await;
    let named = pogo(&["schema", "--cluster", ODD_NAME]).await;
    assert_eq!(default, Schema::default().sql().trim_end());
    assert_eq!(named, Schema::default().sql_for(&[ClusterName::new(ODD_NAME).unwrap()]).trim_end());

    let earliest = epoch_now().await;
    tokio::join!(server.sql(&default), server.sql(&named));
    let expected = earliest..=epoch_now().await;
    assert_eq!(server.sql(VERSION).await, Schema::VERSION.to_string());

    for (cluster, migration) in [(CLUSTER, default), (ODD_NAME, named)] {
        let member = Member::join(&backend(&url), cluster, "one").await;
        server.sql(&migration).await;
        assert!(expected.contains(&(claim(&member, "one").await >> 48)));
    }
}

#[tokio::test]
async fn members_migrate_from_rust_at_the_same_time() {
    let server = PostgresServer::start().await;
    let hosts = format!("{},{}", free_address().unwrap(), server.endpoint());
    let url = format!("postgres://shop@{hosts}/shop?schema=jobs&cluster={CLUSTER}");

    tokio::try_join!(migrate(&url), migrate(&url)).unwrap();

    assert_eq!(server.sql("SELECT jobs.schema_version()").await, Schema::VERSION.to_string());
    let member = Member::join(&backend(&url), CLUSTER, "one").await;
    assert!(claim(&member, "one").await >> 48 > 0, "the cluster should have an epoch");
}

#[tokio::test]
async fn migration_from_rust_fails_until_a_cluster_in_use_has_an_epoch() {
    let server = PostgresServer::start().await;
    let url = |cluster| format!("postgres://shop@{}/shop?cluster={cluster}", server.endpoint());
    migrate(&url("production")).await.unwrap();
    let _member = Member::join(&backend(&url("staging")), "staging", "one").await;

    let error = migrate(&url("staging")).await.unwrap_err().to_string();
    assert!(error.contains("\"staging\"") && error.contains("--bump --to N"), "{error}");
    migrate(&url("production")).await.unwrap();

    pogo(&["epoch", "--backend", &url("staging"), "--bump", "--to", "1"]).await;
    migrate(&url("staging")).await.unwrap();
}

#[tokio::test]
async fn migration_from_rust_needs_the_owner_only_for_an_upgrade() {
    let server = start_with_first_version().await;
    let url = |user| format!("postgres://{user}@{}/shop", server.endpoint());

    // This format is printed if `main` returns the error.
    let error = format!("{:?}", migrate(&url("shop")).await.unwrap_err());
    assert!(error.starts_with("cannot migrate"), "{error}");
    assert!(error.contains("may not create or upgrade") && error.contains("owner"), "{error}");

    migrate(&url("postgres")).await.unwrap();
    assert_eq!(server.sql(VERSION).await, Schema::VERSION.to_string());
    migrate(&url("shop")).await.unwrap();
}

#[tokio::test]
async fn concurrent_migrations_succeed_at_every_isolation_level() {
    const IS_WAITING: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    let migration = Schema::default().sql();

    for (server, level) in [
        (PostgresServer::start().await, "REPEATABLE READ"),
        (start_with_first_version().await, "SERIALIZABLE"),
    ] {
        let uncommitted = format!("BEGIN ISOLATION LEVEL {level}; {migration}");
        let first = server.admin().await;
        first.batch_execute(&uncommitted).await.unwrap();

        let second = format!("{uncommitted} COMMIT");
        let commit_first = async {
            server.shows(IS_WAITING, "1").await;
            first.batch_execute("COMMIT").await.unwrap();
        };
        tokio::join!(server.sql(&second), commit_first);

        assert_eq!(server.sql(VERSION).await, Schema::VERSION.to_string());
    }
}

#[tokio::test]
async fn upgrade_shows_no_role_more_than_before() {
    const SETTINGS: &str = "CREATE ROLE analyst; CREATE ROLE auditor; GRANT USAGE ON SCHEMA pogo TO analyst, auditor; \
        GRANT SELECT ON pogo.entities, pogo.records, pogo.scopes TO analyst, auditor; \
        ALTER VIEW pogo.entities SET (security_barrier = true); \
        ALTER TABLE pogo.records ENABLE ROW LEVEL SECURITY; \
        CREATE POLICY members ON pogo.records TO shop USING (true); \
        CREATE POLICY wallets ON pogo.records FOR SELECT TO analyst, auditor USING (kind = 'wallet'); \
        CREATE POLICY keys ON pogo.records AS RESTRICTIVE TO auditor USING (key <> 'state/wallet/ada'); \
        ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON ROUTINES TO PUBLIC";
    const ROWS: &str = "INSERT INTO pogo.entity_rows (tag, scope, shard, kind, id, value) \
        VALUES (1, 1, 0, 'wallet', 'wallet/ada', ''), (1, 1, 0, 'login', 'login/ada', '')";
    const OPTIONS: &str = "SELECT reloptions FROM pg_class WHERE oid = 'pogo.entities'::regclass";
    const MAY_EXECUTE: &str = "SELECT count(*) FROM pg_proc \
        WHERE pronamespace = 'pogo'::regnamespace AND has_function_privilege('analyst', oid, 'EXECUTE')";
    let server = start_with_first_version().await;
    server.sql(SETTINGS).await;
    let member = quiet_member(&server.endpoint(), "one").await;

    under_load(&member, server.sql(&Schema::default().sql())).await;

    server.sql(ROWS).await;
    for (role, kinds) in [("shop", "login\nwallet"), ("analyst", "wallet"), ("auditor", "")] {
        let query = format!("SET ROLE {role}; SELECT kind FROM pogo.entity_rows ORDER BY kind");
        assert_eq!(server.sql(&query).await, kinds, "{role}");
    }
    assert_eq!(server.sql(OPTIONS).await, "{security_barrier=true}");
    assert_eq!(server.sql(MAY_EXECUTE).await, "0");
    create(&member, "last").await.unwrap();
}

#[tokio::test]
async fn upgrade_disturbs_no_member_and_drops_the_samples_of_values() {
    const HAS_SAMPLES: &str = "SELECT count(*) > 0 FROM pg_stats \
        WHERE schemaname = 'pogo' AND pg_stats::text LIKE '%' || encode('secret', 'hex') || '%'";
    let server = start_with_first_version().await;
    let member = quiet_member(&server.endpoint(), "before").await;
    for key in ["secret/1", "secret/2"] {
        member.writes(key, "secret").await;
        member.publishes(key, b"secret").await;
        claim(&member, key).await;
    }
    server.sql("ANALYZE").await;
    assert_eq!(server.sql(HAS_SAMPLES).await, "t");
    let expulsion = member.presence.expel(&member.me).await;
    assert!(matches!(expulsion, Err(MembershipError::Unsupported { .. })), "{expulsion:?}");
    assert_has_no_hold_counters(&member).await;

    under_load(&member, server.sql(&Schema::default().sql())).await;
    server.sql("ANALYZE").await;
    assert_eq!(server.sql(HAS_SAMPLES).await, "f");

    let later = quiet_member(&server.endpoint(), "after").await;
    claim(&later, "is not paused").await;
    assert_eq!(later.presence.expel(&member.me).await.unwrap(), ExpelOutcome::HoldsClaim);
    create(&member, "last").await.unwrap();
    assert_eq!(member.observed().reasons, [""; 0]);
}

#[tokio::test]
async fn upgrade_of_version_2_locks_only_the_leases_and_needs_no_restart() {
    const VIEWS_AND_GRANTS: &str = "SELECT relname, relfilenode, relacl, (SELECT xmin FROM pg_rewrite WHERE ev_class = c.oid) \
        FROM pg_class c WHERE relnamespace = 'pogo'::regnamespace ORDER BY 1";
    let server = start_with_second_version().await;
    let member = quiet_member(&server.endpoint(), "member").await;
    let guardian = quiet_member(&server.endpoint(), "guardian").await;
    assert_has_no_hold_counters(&member).await;

    let before = server.sql(VIEWS_AND_GRANTS).await;
    let report = server.admin().await;
    report.batch_execute("BEGIN; SELECT FROM pogo.entities").await.unwrap();
    under_load(&member, server.sql(&Schema::default().sql())).await;
    assert_eq!(server.sql(VIEWS_AND_GRANTS).await, before);

    holds(&member).raise(1).await.unwrap();
    assert_eq!(holds(&guardian).expel(&member.me, 0).await.unwrap(), ExpelOutcome::Renewed);
    assert_eq!(member.observed().reasons, [""; 0]);
    assert_eq!(holds(&guardian).expel(&member.me, 1).await.unwrap(), ExpelOutcome::Expelled);
}

#[tokio::test]
async fn session_ends_if_a_restore_has_lost_the_migration_with_its_counter() {
    let server = start_with_second_version().await;
    let member = quiet_member(&server.endpoint(), "member").await;
    server.back_up().await;
    server.sql(&Schema::default().sql()).await;
    holds(&member).raise(1).await.unwrap();

    server.restore().await;

    member.sees("the end of its session", |observed| observed.evicted).await;
}

#[tokio::test]
async fn upgrade_behind_a_dump_gives_up_without_blocking_members() {
    let server = start_with_first_version().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    let dump = server.admin().await;
    dump.batch_execute("BEGIN; LOCK pogo.records IN ACCESS SHARE MODE").await.unwrap();

    let error = under_load(&member, server.try_sql(&Schema::default().sql())).await.unwrap_err();

    assert!(error.contains("nothing was changed"), "{error}");
    server.try_sql(VERSION).await.expect_err("the schema should still have version 1");
}

#[tokio::test]
async fn member_names_what_an_upgrade_adds_and_leaves_it_to_the_owner() {
    let server = start_with_first_version().await;
    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" agent --http 127.0.0.1:0 --backend \"$1\" 2>&1"]);
    let agent = Process::spawn(command.arg(program("pogo")).arg(server.url("user=postgres")));

    eventually("the agent warns", WITHIN, || {
        ready(agent.last("adds protection against").ok_or_else(|| agent.since(None)))
    })
    .await;
    server.try_sql(VERSION).await.expect_err("the schema should still have version 1");
}

#[tokio::test]
async fn newer_schema_is_used_and_not_downgraded() {
    const NEWER: &str = "CREATE OR REPLACE FUNCTION pogo.schema_version() RETURNS integer LANGUAGE sql AS 'SELECT 99'";
    let server = PostgresServer::start().await;
    let migration = Schema::default().sql();

    server.sql(&format!("SET ROLE shop; {migration} {NEWER}; {migration}")).await;
    quiet_member(&server.endpoint(), "one").await;

    assert_eq!(server.sql(VERSION).await, "99");
}
