//! The schema's creation and upgrade.

use std::cell::Cell;

use pogo_backend::store::first_epoch;
use pogo_conformance::free_address;
use pogo_core::{id::ClusterName, membership::ExpelOutcome, record::Key, time::WallTime};
use pogo_membership_postgres::{Schema, migrate};

use super::{
    CLUSTER, PostgresServer, access::pogo, backend, create, quiet_member, rows::shard,
    visibility::dump,
};
use crate::{
    holds::holds,
    members::{Member, WITHIN, refusal},
    redis::claim,
    wait::eventually,
};

const VERSION: &str = "SELECT pogo.schema_version()";

/// Starts a server with version 1 of the schema. The user `shop` has only the privileges that it needs for that.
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

/// Starts a server with version 2 of the schema, and the same privileges.
async fn start_with_second_version() -> std::sync::Arc<PostgresServer> {
    // The line follows the comment that introduces the step.
    const THIRD_STEP: &str = ".\nIF installed < 3 THEN";
    let server = start_with_first_version().await;

    let migration = Schema::default().sql();
    assert!(migration.contains(THIRD_STEP));
    let migration = migration.replacen(THIRD_STEP, ".\nIF false THEN", 1);
    server.sql(&migration.replace(&format!("'SELECT {}'", Schema::VERSION), "'SELECT 2'")).await;
    server
}

/// Joins a member that stands for one of 0.8.0, which runs on every version of the schema.
///
/// Records and claims need only the procedures of version 1, so it is enough to report the current version during the join,
/// and to supply the one function that the join's checks call.
async fn member_on_old_schema(server: &PostgresServer, name: &str) -> Member {
    const ADD_CHECK: &str = "CREATE FUNCTION pogo.check_request_v3(text) RETURNS boolean LANGUAGE sql AS 'SELECT true'; \
        GRANT EXECUTE ON FUNCTION pogo.check_request_v3 TO PUBLIC";
    let report = |version: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION pogo.schema_version() RETURNS integer LANGUAGE sql STABLE AS 'SELECT {version}'"
        )
    };
    let installed = server.try_sql(VERSION).await;

    server.sql(&report(&Schema::VERSION.to_string())).await;
    server.sql(ADD_CHECK).await;
    let member = quiet_member(&server.endpoint(), name).await;
    server.sql("DROP FUNCTION pogo.check_request_v3").await;

    let remove = |_missing| "DROP FUNCTION pogo.schema_version".to_owned();
    server.sql(&installed.map_or_else(remove, |version| report(&version))).await;
    member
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
    let member = member_on_old_schema(&server, "one").await;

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
    let member = member_on_old_schema(&server, "before").await;
    for key in ["secret/1", "secret/2"] {
        member.writes(key, "secret").await;
        member.publishes(key, b"secret").await;
        claim(&member, key).await;
    }
    server.sql("ANALYZE").await;
    assert_eq!(server.sql(HAS_SAMPLES).await, "t");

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
    let member = member_on_old_schema(&server, "member").await;
    let guardian = member_on_old_schema(&server, "guardian").await;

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
async fn member_waits_for_the_migration_after_a_restore_of_an_old_schema() {
    let server = start_with_second_version().await;
    server.back_up().await;
    server.sql(&Schema::default().sql()).await;
    let member = quiet_member(&server.endpoint(), "one").await;

    server.restore().await;
    let refusal = async || create(&member, "refused").await.err().map(|error| error.to_string());
    eventually("the member names the remedy", WITHIN, || async {
        let reason = refusal().await;
        if reason.as_ref().is_some_and(|text| text.contains("has version 2")) {
            Ok(())
        } else {
            Err(reason)
        }
    })
    .await;

    server.sql(&Schema::default().sql()).await;
    member.sees("the end of its session", |observed| observed.evicted).await;
}

#[tokio::test]
async fn upgrade_behind_a_dump_gives_up_without_blocking_members() {
    let server = start_with_first_version().await;
    let member = member_on_old_schema(&server, "one").await;
    let dump = server.admin().await;
    dump.batch_execute("BEGIN; LOCK pogo.records IN ACCESS SHARE MODE").await.unwrap();

    let error = under_load(&member, server.try_sql(&Schema::default().sql())).await.unwrap_err();

    assert!(error.contains("nothing was changed"), "{error}");
    server.try_sql(VERSION).await.expect_err("the schema should still have version 1");
}

#[tokio::test]
async fn member_refuses_an_old_schema_and_leaves_its_upgrade_to_the_owner() {
    for (server, version) in
        [(start_with_first_version().await, 1), (start_with_second_version().await, 2)]
    {
        let before = server.try_sql(VERSION).await.ok();

        let error = refusal(&*backend(&server.url("user=postgres"))).await;

        assert!(!error.is_retryable(), "{error}");
        for part in
            [&format!("has version {version}"), "`pogo::prepare`", "`pogo schema --schema pogo"]
        {
            assert!(error.to_string().contains(part), "{error}");
        }
        assert_eq!(server.try_sql(VERSION).await.ok(), before);
    }
}

#[tokio::test]
async fn upgrade_from_each_version_keeps_records_and_rows() {
    const ROW: &str = "INSERT INTO pogo.entity_rows (tag, scope, shard, kind, id, value) \
        SELECT 1, id, 0, 'wallet', 'wallet/ada', 'state' FROM pogo.scopes";

    for (server, rows) in
        [(start_with_first_version().await, 0), (start_with_second_version().await, 1)]
    {
        let before = member_on_old_schema(&server, "before").await;
        let record = before.record("key", "value");
        before.applies(vec![record.clone()]).await;
        if rows > 0 {
            shard(&before).await.unwrap();
            server.sql(ROW).await;
        }

        migrate(&server.url("user=postgres")).await.unwrap();

        let after = quiet_member(&server.endpoint(), "after").await;
        assert_eq!(after.records.get(&[record.key]).await.unwrap(), [Some(record.record)]);
        assert_eq!(dump(&after).await.unwrap(), rows);
    }
}

#[tokio::test]
async fn migration_makes_the_requests_of_version_3_cheaper() {
    const REPAIR_CONDITION: &str = r"prosrc ~ 'BEGIN\s+COMMIT;.*check_request_v3'";
    // Another transaction has another virtual id.
    const CONTINUES: &str = "DO $$ DECLARE \
        id text := (SELECT virtualtransaction FROM pg_locks WHERE pid = pg_backend_pid() LIMIT 1); BEGIN \
        CALL pogo.begin_v1(NULL); \
        ASSERT id = (SELECT virtualtransaction FROM pg_locks WHERE pid = pg_backend_pid() LIMIT 1); END $$";
    const METHODS: &str = "SELECT pg_column_compression(value) FROM pogo.records \
        WHERE key IN ('after', 'before') ORDER BY key";
    let server = PostgresServer::start().await;
    let migration = Schema::default().sql();
    let large = "compressible ".repeat(1_000);

    server.sql(&format!("SET ROLE shop; {}", migration.replace(REPAIR_CONDITION, "false"))).await;
    let member = quiet_member(&server.endpoint(), "one").await;
    member.writes("before", &large).await;
    server.try_sql(CONTINUES).await.expect_err("version 3 begins a second transaction");

    under_load(&member, server.sql(&migration)).await;

    server.sql(CONTINUES).await;
    member.writes("after", &large).await;
    assert_eq!(server.sql(METHODS).await, "lz4\npglz");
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
