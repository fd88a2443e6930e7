//! Classification of PostgreSQL errors.

use std::{error::Error as _, fmt::Write as _};

use pogo_core::store::log_store::{ErrorKind, StoreError};
use tokio_postgres::{Error, error::DbError};

use crate::{NAME, config::PostgresConfig};

pub(crate) const FULL: &str = "the server's disk is full: enlarge it, or delete other data. Running children \
    continue, but new ones cannot be started";
pub(crate) const READ_ONLY: &str =
    "the server is read-only: check its free disk space and `default_transaction_read_only`";
pub(crate) const STANDBY: &str = "the server is a standby: add the primary to the URL's hosts";
const PASSWORD_REMEDY: &str = "check the user, and `password_file` or POGO_POSTGRES_PASSWORD";

/// Creates the error for a request whose outcome is unknown.
pub(crate) fn broken(reason: impl Into<String>) -> StoreError {
    StoreError::new(NAME, ErrorKind::Broken, reason)
}

/// Creates the error for a request that was not applied, and needs another connection.
pub(crate) fn unusable(reason: impl Into<String>) -> StoreError {
    StoreError::new(NAME, ErrorKind::Unusable, reason)
}

pub(crate) fn classify(error: &Error, config: &PostgresConfig) -> StoreError {
    if let Some(error) = error.as_db_error() {
        return of_server(error, config);
    }
    let mut text = error.to_string();
    if let Some(source) = error.source() {
        _ = write!(text, ": {source}");
    }
    if text.contains("password missing") {
        return StoreError::denied(
            NAME,
            format!("the server requires a password: {PASSWORD_REMEDY}"),
        );
    }
    broken(with_hint(text))
}

/// Uses only the message, because the detail can quote stored values.
fn of_server(error: &DbError, config: &PostgresConfig) -> StoreError {
    let message = error.message();
    // The request has committed before its confirmation, whatever the error says. The schema's script only quotes that name.
    if error
        .where_()
        .is_some_and(|it| it.contains("confirm_v1") && !it.contains("CREATE PROCEDURE"))
    {
        return broken(format!("cannot confirm the request: {message}"));
    }
    let schema = &config.schema;
    match error.code().code() {
        "PO001" => StoreError::GONE,
        "PO002" => unusable(message),
        "PO003" => StoreError::new(NAME, ErrorKind::Conflict, message),
        "PO004" => StoreError::new(NAME, ErrorKind::Refused, message),
        // lock_not_available
        "55P03" => unusable("another transaction locks Pogo's tables: find it in `pg_locks`"),
        // disk_full
        "53100" => StoreError::new(NAME, ErrorKind::Full, FULL),
        // read_only_sql_transaction
        "25006" => unusable(READ_ONLY),
        // feature_not_supported, for a role whose transactions are serializable
        "0A000" if message.contains("hot standby") => unusable(STANDBY),
        // duplicate_table
        "42P07" => StoreError::misconfigured(
            NAME,
            format!("{message}: give Pogo a schema of its own with `schema=NAME`"),
        ),
        // too_many_connections
        "53300" => unusable(format!(
            "{message}: each supervisor needs four connections, so raise the limit or use a pooler"
        )),
        // invalid_catalog_name
        "3D000" => StoreError::misconfigured(
            NAME,
            format!(
                "{message}: the URL's path is the database, and `cluster=NAME` names the cluster"
            ),
        ),
        // insufficient_privilege, which only ends the connection if it concerns the login
        "42501" if error.severity() == "FATAL" => {
            StoreError::denied(NAME, format!("{message}: grant the user `CONNECT` on it"))
        }
        "42501" => {
            let user = config.user();
            let reason = format!(
                "user {user:?} lacks a privilege ({message}): run `GRANT USAGE ON SCHEMA {schema} TO {user:?}; \
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {user:?}; \
                 GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {schema} TO {user:?}`"
            );
            StoreError::denied(NAME, reason)
        }
        // PgBouncer has one code for all of its errors.
        code if code.starts_with("28") || message.contains("authentication failed") => {
            StoreError::denied(NAME, format!("{message}: {PASSWORD_REMEDY}"))
        }
        code => broken(format!("{message} (SQLSTATE {code})")),
    }
}

/// Appends a suggested remedy to a connection error.
fn with_hint(text: String) -> String {
    let has = |part: &str| text.contains(part);
    let hint = if has("UnknownIssuer") || has("BadSignature") || has("CaUsedAsEndEntity") {
        "the server's certificate is not trusted: set `sslrootcert` to its CA"
    } else if has("NotValidForName") || has("not valid for name") {
        "connect to the name in the certificate, or set `sslmode=verify-ca`"
    } else if has("does not support TLS") {
        "set `ssl = on` on the server, or `sslmode=disable` in the URL"
    } else if has("error connecting") {
        "is PostgreSQL running there, and is the address right?"
    } else {
        return text;
    };
    format!("{text}; {hint}")
}
