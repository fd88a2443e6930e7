//! The versions of Pogo's tables and procedures, and the SQL that migrates them.
//!
//! To change the schema, append to `MIGRATIONS`. A member refuses a schema that lacks one of them.

use std::{fmt, str::FromStr};

use pogo_backend::BackendError;
use pogo_core::{id::ClusterName, shell::Advice};

use crate::{DEFAULT_CLUSTER, NAME};

/// One step from the previous version. A released step never changes, and running members must keep working after it.
struct Migration {
    version: u32,
    /// Completes the sentence "an upgrade adds".
    adds: &'static str,
    /// PL/pgSQL statements for the schema `pogo`. `sql/migrate.sql` takes the locks, and `sql/settings.sql` grants the privileges.
    sql: &'static str,
}

const MIGRATIONS: [Migration; Schema::VERSION as usize] = [
    Migration {
        version: 1,
        adds: "the tables and procedures",
        sql: concat!(
            include_str!("sql/v1/tables.sql"),
            include_str!("sql/v1/common.sql"),
            include_str!("sql/v1/generations.sql"),
            include_str!("sql/v1/members.sql"),
            include_str!("sql/v1/records.sql"),
            include_str!("sql/v1/feed.sql"),
            include_str!("sql/v1/maintenance.sql"),
        ),
    },
    Migration {
        version: 2,
        adds: "protection against row locks on the view, `TRUNCATE`, `VACUUM FULL` and erased state in `pg_stats`, as well as fast failover and sharded entities",
        sql: concat!(
            include_str!("sql/v2/tables.sql"),
            include_str!("sql/v2/procedures.sql"),
            include_str!("sql/v2/row_tables.sql"),
            include_str!("sql/v2/homes.sql"),
            include_str!("sql/v2/row_reads.sql"),
            include_str!("sql/v2/row_writes.sql"),
            include_str!("sql/v2/row_kinds.sql"),
            include_str!("sql/v2/dump.sql"),
        ),
    },
    Migration {
        version: 3,
        adds: "support for the URL parameter `failover`, the detection of lost rows, and protection against policies that hide rows, locked rows and slow scans",
        sql: concat!(
            include_str!("sql/v3/holds.sql"),
            // Every request begins with this file's checks.
            include_str!("sql/v3/requests.sql"),
            include_str!("sql/v3/records.sql"),
            include_str!("sql/v3/row_witness.sql"),
            include_str!("sql/v3/row_commits.sql"),
            include_str!("sql/v3/row_scans.sql"),
        ),
    },
];
/// Pogo's tables. The schema may also have those of an application.
pub(crate) const TABLES: &str = "clusters,scopes,counters,members,leases,departures,segments,claims,records,log,anchors,\
    homes,row_epochs,entity_rows";
/// This leaves room for a scope's id in the name of a notification channel.
const MAX_NAME_BYTES: usize = 50;

/// The database schema that holds Pogo's tables. The default is `pogo`.
///
/// # Examples
/// ```
/// use pogo_membership_postgres::Schema;
///
/// let migration = "supervisor".parse::<Schema>()?.sql();
/// assert!(migration.contains(r#"CREATE VIEW "supervisor".entities"#));
/// # Ok::<(), pogo_backend::BackendError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema(String);

impl Schema {
    /// The version that [`sql`](Self::sql) installs. Members refuse older versions, and work on newer ones.
    ///
    /// From version 2 on, `SELECT pogo.schema_version()` returns the installed one.
    pub const VERSION: u32 = 3;

    /// Returns the SQL that `pogo schema` prints: [`sql_for`](Self::sql_for) the default cluster, `pogo`.
    pub fn sql(&self) -> String {
        self.script(&[DEFAULT_CLUSTER])
    }

    /// Returns one atomic, idempotent statement that creates or upgrades the schema. It never downgrades it.
    ///
    /// The statement also initializes the fencing token epoch of each of `clusters` that no member has joined yet, so
    /// that members need no `new=yes`.
    ///
    /// Members can keep running, but an upgrade blocks their requests until its transaction ends. A blocked request fails
    /// after two seconds. The upgrade fails and changes nothing if another transaction uses the tables for about ten seconds.
    pub fn sql_for(&self, clusters: &[ClusterName]) -> String {
        self.script(&clusters.iter().map(ClusterName::as_str).collect::<Vec<_>>())
    }

    fn script(&self, clusters: &[&str]) -> String {
        let migrations = MIGRATIONS.map(|Migration { version, adds, sql }| {
            format!("\n-- Version {version} adds {adds}.\nIF installed < {version} THEN\n{sql}\nEND IF;\n")
        });
        let clusters: Vec<_> = clusters.iter().copied().map(literal).collect();

        let script = include_str!("sql/migrate.sql")
            .replace("{migrations}", &migrations.concat())
            .replace("{repair}", include_str!("sql/repair.sql"))
            .replace("{settings}", include_str!("sql/settings.sql"));
        self.expand(&script).replace("{clusters}", &clusters.join(", "))
    }

    /// Moves SQL for the schema `pogo` to this one, and fills in its placeholders.
    pub(crate) fn expand(&self, sql: &str) -> String {
        sql.replace("\"pogo\"", &format!("\"{self}\""))
            .replace("pogo.", &format!("\"{self}\"."))
            .replace("{tables}", TABLES)
            .replace("{version}", &Self::VERSION.to_string())
            .replace("{installed}", &self.installed_version())
    }

    /// Returns the transaction that runs only `sql/repair.sql`, under the lock of migrations.
    pub(crate) fn repair(&self) -> String {
        self.expand(concat!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off;\n",
            "DO $repair$ BEGIN PERFORM pg_advisory_xact_lock(x'706f676f'::bigint);\n",
            include_str!("sql/repair.sql"),
            "END $repair$"
        ))
    }

    /// Returns an SQL expression for the installed version, which is 0 without a schema. It needs no privilege.
    pub(crate) fn installed_version(&self) -> String {
        // Version 1 has no `schema_version`, and is recognized by its last procedure.
        format!(
            "(SELECT coalesce(max(CASE proname WHEN 'vacuum_lag_v1' THEN 1 ELSE substring(prosrc, '^SELECT ([0-9]+)$')::integer END), 0)
    FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
    WHERE nspname = '{self}' AND proname IN ('vacuum_lag_v1', 'schema_version'))"
        )
    }

    /// Returns the transaction with which a member creates the schema. Its join then initializes the epoch.
    pub(crate) fn creation(&self) -> String {
        format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off;\n{}",
            self.script(&[])
        )
    }

    /// Returns the transaction of [`migrate`](crate::migrate). It does not depend on the role's default settings.
    pub(crate) fn migration(&self, cluster: &ClusterName) -> String {
        format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; \
             SET LOCAL client_min_messages = warning;\n{}",
            self.script(&[cluster.as_str()])
        )
    }

    /// Returns the instruction for creating or upgrading the schema.
    pub(crate) fn remedy(&self, cluster: &ClusterName) -> String {
        let command = Advice::new("schema").option("--schema", self).option("--cluster", cluster);
        format!("have the database's owner run the SQL that `{command}` prints")
    }
}

/// Quotes a string, so that it can end neither its literal nor the dollar quotes around it.
pub(crate) fn literal(text: &str) -> String {
    let escape = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("\\x{byte:02x}") }
    };
    format!("E'{}'", text.bytes().map(escape).collect::<String>())
}

impl Default for Schema {
    fn default() -> Self {
        Self("pogo".to_owned())
    }
}

impl FromStr for Schema {
    type Err = BackendError;

    /// Accepts up to 50 lowercase letters, digits and underscores.
    fn from_str(name: &str) -> Result<Self, BackendError> {
        let is_allowed = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'_';
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
            let why = format!(
                "invalid `schema` {name:?}: expected 1 to {MAX_NAME_BYTES} lowercase letters, digits and underscores"
            );
            return Err(BackendError::setting(NAME, &why));
        }
        Ok(Self(name.to_owned()))
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
