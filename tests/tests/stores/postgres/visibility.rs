//! Every request checks its server and sees every row, or else fails.

use pogo_core::membership::MembershipError;
use pogo_membership_postgres::{Schema, migrate};

use super::{
    CLUSTER, PostgresServer,
    access::assert_refused,
    backend, quiet_member,
    rows::{change, execute, load, shard, write},
};
use crate::{
    members::{Member, refusal},
    proxy::{Proxy, Target},
};

const ADA: &str = "wallet/ada";

async fn member_with_a_row(endpoint: &str) -> Member {
    let member = quiet_member(endpoint, "one").await;
    shard(&member).await.expect("the kind should be sharded");
    change(&member, ADA, write("state")).await;
    member
}

/// Returns the number of rows in a dump.
pub(super) async fn dump(member: &Member) -> Result<usize, MembershipError> {
    let mut rows = 0;
    let mut cursor = None;
    loop {
        let page = member.records.dump(cursor, None).await?;
        rows += page.rows.len();
        cursor = page.next;
        if cursor.is_none() {
            return Ok(rows);
        }
    }
}

#[tokio::test]
async fn every_procedure_for_a_request_begins_with_the_checks() {
    // The exceptions read none of Pogo's tables.
    const UNCHECKED: &str = "SELECT proname FROM pg_proc WHERE pronamespace = 'pogo'::regnamespace AND prokind = 'p' \
        AND prosrc !~ '\\.(begin_v1|check_request_v3)\\(' AND 'in_server' = ANY (proargnames) ORDER BY proname";
    let server = PostgresServer::start().await;
    server.sql(&Schema::default().sql()).await;

    assert_eq!(server.sql(UNCHECKED).await, "notify_v1\nvacuum_lag_v1");
}

#[tokio::test]
async fn dump_fails_if_its_connection_reaches_a_standby() {
    let [primary, standby] = PostgresServer::start_with_standby("").await;
    let target = Target::default();
    target.set(primary.endpoint().parse().ok());
    let proxy = Proxy::before(&target).await;
    let member = member_with_a_row(&proxy.address().to_string()).await;
    assert_eq!(dump(&member).await.unwrap(), 1);
    standby.shows("SELECT count(*) FROM pogo.entity_rows", "1").await;

    target.set(standby.endpoint().parse().ok());

    let error = dump(&member).await.unwrap_err();
    assert!(error.to_string().contains("reached a standby"), "{error}");
}

#[tokio::test]
async fn requests_fail_if_a_policy_can_hide_a_row() {
    const HIDING: [&str; 4] = [
        "CREATE POLICY one ON pogo.entity_rows TO postgres USING (true)",
        "CREATE POLICY one ON pogo.entity_rows USING (kind = 'wallet')",
        "CREATE POLICY one ON pogo.entity_rows FOR SELECT USING (true)",
        "CREATE POLICY one ON pogo.entity_rows USING (true); \
         CREATE POLICY two ON pogo.entity_rows AS RESTRICTIVE TO shop USING (shard > 0)",
    ];
    const HARMLESS: &str = "CREATE POLICY one ON pogo.entity_rows TO shop USING (true); \
        CREATE POLICY two ON pogo.entity_rows AS RESTRICTIVE TO postgres USING (false)";
    const RESET: &str = "ALTER TABLE pogo.entity_rows ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
        DROP POLICY IF EXISTS one ON pogo.entity_rows; DROP POLICY IF EXISTS two ON pogo.entity_rows";
    let server = PostgresServer::start().await;
    let member = member_with_a_row(&server.endpoint()).await;

    server.sql(&format!("{RESET}; {HARMLESS}")).await;
    change(&member, ADA, write("other")).await;
    assert_eq!(dump(&member).await.unwrap(), 1);

    for policies in HIDING {
        server.sql(&format!("{RESET}; {policies}")).await;

        execute(&member, load(ADA, false)).await.expect_err(policies);
        dump(&member).await.expect_err(policies);
        assert_refused(&server.url(""), "`TO \"shop\" USING (true)`").await;
    }

    server.sql("ALTER ROLE shop BYPASSRLS").await;
    let later = quiet_member(&server.endpoint(), "two").await;
    assert_eq!(dump(&later).await.unwrap(), 1);
}

#[tokio::test]
async fn policy_on_any_of_pogos_tables_is_noticed() {
    let server = PostgresServer::start().await;
    migrate(&server.url("")).await.unwrap();

    let tables = server.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'pogo'").await;
    for table in tables.lines() {
        let check = format!(
            "ALTER TABLE pogo.{table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
             SET ROLE shop; SELECT pogo.check_policies_v3()"
        );
        let error = server.try_sql(&check).await.expect_err(table);
        assert!(error.contains(&format!("the table pogo.{table}")), "{error}");
    }
}

/// Installs the schema `public` as `owner`, with the unrepaired check, beside a table that isolates tenants.
async fn start_beside_application(owner: &str) -> std::sync::Arc<PostgresServer> {
    const REPAIR_CONDITION: &str = "prosrc LIKE '%pg_depend%'";
    const APPLICATION: &str = "CREATE TABLE public.invoices (tenant text); \
        ALTER TABLE public.invoices ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
        CREATE POLICY own ON public.invoices USING (tenant = current_setting('shop.tenant', true)); \
        GRANT ALL ON ALL TABLES IN SCHEMA public TO shop";
    let server = PostgresServer::start().await;

    let migration = "public".parse::<Schema>().expect("a valid name").sql();
    let unrepaired = migration.replace(REPAIR_CONDITION, "false");
    server.sql(&format!("SET ROLE {owner}; {unrepaired} {APPLICATION}")).await;

    let check = server.try_sql("SET ROLE shop; SELECT public.check_policies_v3()").await;
    check.expect_err("the check should reject the application's table");
    server
}

#[tokio::test]
async fn member_repairs_a_check_that_rejects_the_policy_of_an_application() {
    let server = start_beside_application("shop").await;

    let member = Member::join(&backend(&server.url("schema=public")), CLUSTER, "one").await;

    member.writes("key", "value").await;
}

#[tokio::test]
async fn member_that_cannot_repair_the_check_asks_for_a_migration() {
    let server = start_beside_application("postgres").await;
    let url = server.url("schema=public");
    migrate(&url).await.unwrap();

    let error = refusal(&*backend(&url)).await.to_string();
    assert!(error.contains("`pogo schema --schema public --no-epoch`"), "{error}");
    assert!(!error.contains("BYPASSRLS") && !error.contains("USING (true)"), "{error}");

    migrate(&format!("{url}&user=postgres")).await.unwrap();
    Member::join(&backend(&url), CLUSTER, "one").await.writes("key", "value").await;
}
