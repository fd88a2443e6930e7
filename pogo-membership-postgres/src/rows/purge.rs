//! Advances the epoch of rows, and purges their tombstones.

use std::time::Duration;

use pogo_backend::store::log_store::StoreError;
use pogo_core::membership::rows::{EPOCH_LENGTH, RowResponse};
use tokio::time::sleep;

use crate::{LOG, connection::Connection, values::millis};

const INTERVAL: Duration = Duration::from_secs(30);
/// The age of a tombstone at its purge, in epochs. A load of a missing row therefore stays valid for a whole epoch.
const TOMBSTONE_AGE: i64 = 2;

pub(crate) async fn purge_periodically(connection: &Connection) -> ! {
    loop {
        if let Err(failure) = purge(connection, EPOCH_LENGTH, TOMBSTONE_AGE).await {
            tracing::debug!(target: LOG, reason = %failure.error, "cannot purge the tombstones of rows; retrying");
        }
        sleep(INTERVAL).await;
    }
}

pub(super) async fn purge_all(connection: &Connection) -> Result<RowResponse, StoreError> {
    purge(connection, Duration::ZERO, 1).await.map(|()| RowResponse::Done)
}

async fn purge(
    connection: &Connection,
    epoch_length: Duration,
    age: i64,
) -> Result<(), StoreError> {
    // A member of a scope without sharded kinds opens no lane for rows.
    let reply = connection.call(&connection.writes, "has_homes_v2", &[]).await?;
    let mut has_more: bool = reply.get("has_homes")?;

    if has_more {
        let lane = connection.rows.scans.turn().await;
        connection.call(&lane, "advance_row_epoch_v2", &[&millis(epoch_length)]).await?;
    }
    while has_more {
        let lane = connection.rows.scans.turn().await;
        has_more = connection.call(&lane, "purge_rows_v2", &[&age]).await?.get("has_more")?;
    }
    Ok(())
}
