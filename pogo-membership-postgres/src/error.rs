//! Classification of PostgreSQL errors.

use std::{error::Error as _, io};

use pogo_backend::{
    BackendError,
    store::log_store::{ErrorKind, StoreError},
};
use pogo_core::{membership::MembershipError, shell::Advice};
use tokio_postgres::{
    Error,
    error::{DbError, Severity},
};

use crate::{NAME, config::PostgresConfig, schema::TABLES};

pub(crate) const FULL: &str = "the server's disk is full: enlarge it, or delete other data. Running children \
    continue, but new ones cannot be started";
pub(crate) const READ_ONLY: &str =
    "the server is read-only: check its free disk space and `default_transaction_read_only`";
pub(crate) const STANDBY: &str = "the server is a standby: add the primary to the URL's hosts";
const CONNECT_REMEDY: &str = "; is PostgreSQL running there, and is the address right?";
const PASSWORD_REMEDY: &str =
    "check the user, and `password_file` or POGO_POSTGRES_PASSWORD (`.pgpass` is not read)";

/// Creates the error for a request whose outcome is unknown.
pub(crate) fn broken(reason: impl Into<String>) -> StoreError {
    StoreError::new(NAME, ErrorKind::Broken, reason)
}

/// Creates the error for a request that was not applied, and needs another connection.
pub(crate) fn unusable(reason: impl Into<String>) -> StoreError {
    StoreError::new(NAME, ErrorKind::Unusable, reason)
}

/// Creates the error for an invalid URL.
pub(crate) fn setting(reason: &str) -> BackendError {
    BackendError::setting(NAME, reason)
}

/// Makes a refused login retryable. If the settings have worked before, a rotation or a restore may be in progress.
pub(crate) fn retryable(error: MembershipError) -> MembershipError {
    if let MembershipError::Denied { backend, reason }
    | MembershipError::Misconfigured { backend, reason } = error
    {
        return MembershipError::Unavailable { backend, reason };
    }
    error
}

pub(crate) fn classify(error: &Error, config: &PostgresConfig) -> StoreError {
    if let Some(error) = error.as_db_error() {
        return of_server(error, config);
    }

    let mut text = with_source(error);
    if text.contains("password missing") {
        return StoreError::denied(
            NAME,
            format!("the server requires a password: {PASSWORD_REMEDY}"),
        );
    }
    if let Some(remedy) = handshake_remedy(&text) {
        return StoreError::misconfigured(NAME, format!("{text}; {remedy}"));
    }

    if text.contains("error connecting") {
        text.push_str(CONNECT_REMEDY);
    }
    broken(text)
}

/// Creates the error for a host name that cannot be resolved.
pub(crate) fn unresolved(error: &io::Error) -> StoreError {
    broken(format!("error connecting to server: {error}{CONNECT_REMEDY}"))
}

/// Explains why a server was verified although the URL does not ask for that. Returns `None` unless that check has failed.
pub(crate) fn unverified_public_server(error: &Error) -> Option<StoreError> {
    let text = with_source(error);
    let remedy = if text.contains("does not support TLS") {
        "set `ssl = on` on the server, or `sslmode=disable` to allow plain text"
    } else if text.contains("invalid peer certificate") {
        "set `sslrootcert` to the server's CA and connect to the name in its certificate, or set `sslmode=require` to \
         encrypt without verification"
    } else {
        return None;
    };

    let reason = format!(
        "a server at a public address must be verified unless `sslmode` or PGSSLMODE is set ({text}): {remedy}"
    );
    Some(StoreError::misconfigured(NAME, reason))
}

fn with_source(error: &Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {source}"))
}

/// Uses only the message, because the detail can quote stored values.
fn of_server(error: &DbError, config: &PostgresConfig) -> StoreError {
    let message = error.message();

    // The request has committed before its confirmation, whatever the error says. The schema's script only quotes that name.
    let is_confirmation =
        |context: &str| context.contains("confirm_v1") && !context.contains("inline_code_block");
    if error.where_().is_some_and(is_confirmation) {
        return broken(format!("cannot confirm the request: {message}"));
    }

    match error.code().code() {
        "PO001" => StoreError::GONE,
        "PO002" => unusable(message),
        "PO003" => StoreError::new(NAME, ErrorKind::Conflict, message),
        "PO004" => StoreError::new(NAME, ErrorKind::Refused, message),
        "PO005" => StoreError {
            kind: ErrorKind::Refused,
            ..StoreError::misconfigured(NAME, message.to_owned())
        },
        // lock_not_available, deadlock_detected
        "55P03" | "40P01" => StoreError::new(
            NAME,
            ErrorKind::Refused,
            "another transaction locks Pogo's tables: find it in `pg_locks`",
        ),
        // query_canceled. A statement on the rows precedes the commit of its procedure, so the request is undone.
        "57014" if error.where_().is_some_and(|context| context.contains(".entity_rows")) => {
            StoreError::new(NAME, ErrorKind::Refused, message)
        }
        "57014" => StoreError::new(NAME, ErrorKind::TimedOut, message),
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
        // transaction_timeout
        "25P04" => broken(
            "the server's `transaction_timeout` has ended a transaction: raise it for Pogo's role, because a save of \
             sharded entities reads all of them in one transaction",
        ),
        // insufficient_privilege
        "42501" if error.parsed_severity() != Some(Severity::Fatal) => {
            lacks_privilege(error, config)
        }
        code => refused_login(code, message)
            .unwrap_or_else(|| broken(format!("{message} (SQLSTATE {code})"))),
    }
}

fn lacks_privilege(error: &DbError, config: &PostgresConfig) -> StoreError {
    let message = error.message();
    let schema = &config.schema;
    let user = config.user();
    let role = format!("\"{}\"", user.replace('"', "\"\""));

    // The server may translate its own message.
    let is_policy =
        error.routine() == Some("check_enable_rls") || message.contains("row-level security");
    let reason = if let Some(table) = foreign_table(message) {
        let command = Advice::new("schema").option("--schema", schema).flag("--no-epoch");
        format!(
            "an outdated routine of Pogo rejects the row security of the application's table {table}: keep that table's \
             policies, and have the owner of Pogo's tables run the SQL that `{command}` prints"
        )
    } else if is_policy {
        // The application may use the same role, so the remedy must not exempt it from other policies.
        format!(
            "user {user:?} must see every row of Pogo's tables ({message}): give that table a policy \
             `TO {role} USING (true)`, and no restrictive one for this user"
        )
    } else {
        format!(
            "user {user:?} lacks a privilege ({message}): run `GRANT USAGE ON SCHEMA {schema} TO {role}; \
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role}; \
             GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {schema} TO {role}`"
        )
    };
    StoreError::denied(NAME, reason)
}

/// Returns the table in an error of `check_policies_v3`, unless it is one of Pogo's.
fn foreign_table(message: &str) -> Option<&str> {
    let table = message.strip_prefix("row-level security can hide rows of the table ")?;
    let name = table.rsplit('.').next()?;
    TABLES.split(',').all(|own| own != name).then_some(table)
}

fn refused_login(code: &str, message: &str) -> Option<StoreError> {
    let denied = |remedy: &str| StoreError::denied(NAME, format!("{message}: {remedy}"));

    // PgBouncer has one code for all of its errors.
    Some(match code {
        // too_many_connections
        _ if code == "53300" || message.contains("no more connections allowed") => {
            unusable(format!(
                "{message}: each supervisor uses up to four connections, or eight with sharded kinds, so raise the limit or use a pooler"
            ))
        }
        // invalid_catalog_name
        "3D000" => StoreError::misconfigured(
            NAME,
            format!(
                "{message}: the URL's path is the database, and `cluster=NAME` names the cluster"
            ),
        ),
        // insufficient_privilege
        "42501" => denied("grant the user `CONNECT` on it"),
        // object_not_in_prerequisite_state
        "55000" if message.contains("accepting connections") => unusable(message),
        // invalid_authorization_specification
        "28000" if message.contains("pg_hba.conf") => denied(
            "allow this host, user and database in `pg_hba.conf`. A `hostssl` rule needs TLS, and a `hostnossl` rule \
             needs `sslmode=disable`",
        ),
        "28000" if message.contains("certificate") => {
            denied("set `sslcert` and `sslkey` to this user's certificate")
        }
        _ if code.starts_with("28") || message.contains("authentication failed") => {
            denied(PASSWORD_REMEDY)
        }
        _ => return None,
    })
}

/// Returns the remedy for a failed handshake that would fail again.
fn handshake_remedy(error: &str) -> Option<&'static str> {
    const REMEDIES: [(&[&str], &str); 10] = [
        (
            &["UnsupportedCertVersion"],
            "an X.509 version 1 certificate cannot be verified: issue the server one with a subjectAltName",
        ),
        (
            &["not valid for any names"],
            "the common name does not count: issue the server a certificate with a subjectAltName, or set `sslmode=verify-ca`",
        ),
        (
            &["NotValidForName", "not valid for name"],
            "connect to the name in the certificate, or set `sslmode=verify-ca`",
        ),
        (
            &["UnknownIssuer", "BadSignature", "CaUsedAsEndEntity"],
            "the server's certificate is not trusted: set `sslrootcert` to its CA",
        ),
        (
            &["certificate expired", "not valid yet"],
            "renew the server's certificate, or correct this machine's clock",
        ),
        (
            &["invalid peer certificate"],
            "issue the server a certificate for server authentication, with a subjectAltName and a SHA-256 signature",
        ),
        (
            &["alert: UnknownCA", "alert: BadCertificate", "alert: Certificate"],
            "the server refuses the certificate in `sslcert`",
        ),
        (
            &["does not support TLS"],
            "`sslmode`, a certificate file or their variables require it: set `ssl = on` on the server, or `sslmode=disable` in the URL",
        ),
        (
            &["did not use channel binding"],
            "`channel_binding=require` needs TLS and `scram-sha-256` in `pg_hba.conf`",
        ),
        (
            &["unsupported authentication method", "unsupported SASL mechanism"],
            "allow a password or a client certificate in `pg_hba.conf`",
        ),
    ];

    let matching =
        REMEDIES.into_iter().find(|(causes, _)| causes.iter().any(|cause| error.contains(cause)));
    matching.map(|(_, remedy)| remedy)
}
