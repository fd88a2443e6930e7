//! Decides whether a server keeps its commits well enough for states and claims.
//!
//! An asynchronous standby is a reason to refuse only until the scope has passed this check once. A later read replica must
//! not keep members from restarting, and the [timeline guard](crate::timeline) notices if it is promoted. If the server hides its
//! timeline, the guard is off, and such a standby is always a reason to refuse.

use pogo_backend::store::log_store::StoreError;
use pogo_core::membership::{Durability, MembershipError};

use crate::{LOG, connection::Connection, store::Store};

const NO_FSYNC: &str =
    "the server has `fsync = off`, so a crash of its machine can lose commits: set `fsync = on`";
const ASYNCHRONOUS_STANDBY: &str = "the server has a standby and `synchronous_standby_names` is empty, so a failover can lose \
    commits: name the standby in that setting, or add `lossless=yes` to the URL if no standby is ever promoted";
const UNGUARDED_STANDBY: &str = "the server has a standby, `synchronous_standby_names` is empty and this role cannot read \
    the timeline, so a failover can lose commits unnoticed: name the standby in that setting, let the role execute \
    `pg_current_wal_lsn` and `pg_walfile_name`, or add `lossless=yes` to the URL if no standby is ever promoted";

/// An ordinary role cannot see a sender's `sync_state`. A logical sender has a database, and backup tools give their names.
const READ_STANDBYS: &str = "current_setting('synchronous_standby_names') = '' AND EXISTS (
    SELECT FROM pg_catalog.pg_stat_replication sender JOIN pg_catalog.pg_stat_activity activity USING (pid)
    WHERE activity.datid IS NULL
        AND sender.application_name NOT IN ('pg_basebackup', 'pg_receivewal', 'barman_streaming_backup', 'barman_receive_wal')
) AS has_asynchronous";
const READ_ADMISSION: &str =
    "EXISTS (SELECT FROM pogo.counters WHERE scope = {scope} AND name = 'admitted') AS is_admitted";
const ADMIT: &str = "INSERT INTO pogo.counters (scope, name, value) VALUES ({scope}, 'admitted', 1) ON CONFLICT DO NOTHING";

/// Returns why the server can lose commits, unless that is no reason to refuse it.
pub(crate) async fn assess(
    store: &Store,
    connection: &Connection,
) -> Result<Option<&'static str>, StoreError> {
    if connection.durability < Durability::Disk {
        return Ok(Some(NO_FSYNC));
    }

    let schema = &store.config.schema;
    let reply = connection.select(&connection.control, schema, READ_ADMISSION).await?;
    let is_admitted: bool = reply.get("is_admitted")?;

    if !has_asynchronous_standby(store, connection).await? {
        if !is_admitted {
            connection.update(&connection.control, schema, ADMIT).await?;
        }
        return Ok(None);
    }

    if store.config.is_lossless {
        return Ok(None);
    }
    if !is_admitted {
        return Ok(Some(ASYNCHRONOUS_STANDBY));
    }
    if !connection.timeline.is_visible() {
        return Ok(Some(UNGUARDED_STANDBY));
    }

    tracing::warn!(target: LOG, "{ASYNCHRONOUS_STANDBY}");
    Ok(None)
}

async fn has_asynchronous_standby(
    store: &Store,
    connection: &Connection,
) -> Result<bool, StoreError> {
    match connection.select(&connection.control, &store.config.schema, READ_STANDBYS).await {
        // Some providers hide the statistics. Their standbys are then as invisible as one that is offline.
        Err(failure) if matches!(failure.error, MembershipError::Denied { .. }) => Ok(false),
        reply => reply?.get("has_asynchronous"),
    }
}
