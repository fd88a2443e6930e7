//! The SQL that creates Pogo's tables and procedures.

use std::{fmt, str::FromStr};

use pogo_core::backend::BackendError;

use crate::NAME;

/// The SQL for the schema `pogo`.
const SQL: &str = concat!(
    include_str!("sql/tables.sql"),
    include_str!("sql/common.sql"),
    include_str!("sql/generations.sql"),
    include_str!("sql/members.sql"),
    include_str!("sql/records.sql"),
    include_str!("sql/feed.sql"),
    include_str!("sql/maintenance.sql"),
);
/// The advisory lock under which members create a schema: "pogo" in ASCII.
const CREATION_LOCK: u32 = 0x706f_676f;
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
/// # Ok::<(), pogo_core::backend::BackendError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema(String);

impl Schema {
    /// Returns the statements that create the schema, as `pogo schema` prints them. Run them once, in one transaction.
    pub fn sql(&self) -> String {
        SQL.replace("\"pogo\"", &format!("\"{self}\"")).replace("pogo.", &format!("\"{self}\"."))
    }

    /// Returns an SQL condition that holds once the last statement of [`sql`](Self::sql) has run. It needs no privilege.
    pub(crate) fn exists(&self) -> String {
        format!(
            "EXISTS (SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace \
             WHERE n.nspname = '{self}' AND p.proname = 'vacuum_lag_v1')"
        )
    }

    /// Returns one transaction that creates the schema, unless another member has done that.
    pub(crate) fn creation(&self) -> String {
        format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off; \
             DO $create$ BEGIN \
                 PERFORM pg_advisory_xact_lock({CREATION_LOCK}); \
                 IF NOT {} THEN EXECUTE $sql${}$sql$; END IF; \
             END $create$",
            self.exists(),
            self.sql()
        )
    }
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
