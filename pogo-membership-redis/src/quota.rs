//! Warns before the server is out of memory, or the hash of shared records is too large for Redis Cluster to move.
//!
//! The size of the hash comes from the feed. `MEMORY USAGE` would either block the server or miss a few large
//! states among many small ones.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use pogo_backend::store::lock;
use pogo_core::membership::Storage;
use tokio::time::sleep;

use crate::{
    LOG,
    connect::Connection,
    error::Failure,
    server_info::{field, info},
    session::Shared,
};

/// The largest key that some providers move. Redis's own default, `proto-max-bulk-len`, is twice as much.
const DEFAULT_BYTES: u64 = 256 << 20;
const KEY_ADVICE: &str = "Redis Cluster may fail to move a larger key in a resharding: keep Pogo's slot on its \
    shard, or raise `proto-max-bulk-len` and `client-query-buffer-limit` on every node; then raise `quota` in the URL";
const MEMORY_ADVICE: &str = "rejects new children and checkpoints when it is full: raise its `maxmemory`, or delete other data";
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(15);

/// The result of the latest measurement.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    memory: Mutex<Option<Storage>>,
    is_filling: AtomicBool,
}

/// Returns the use of the limit that is nearer, or `None` if there is no limit.
pub(crate) fn storage(shared: &Shared) -> Option<Storage> {
    let quota = shared.store.config.quota_bytes.unwrap_or(DEFAULT_BYTES);
    let records =
        shared.sizes.total().map(|total| Storage::new(total, quota).with_advice(KEY_ADVICE));
    let memory = *lock(&shared.store.usage.memory);
    let share = |storage: &Storage| {
        storage.used_bytes.saturating_mul(1_000).checked_div(storage.quota_bytes)
    };
    records.into_iter().chain(memory).max_by_key(share)
}

/// Measures the server's memory until the connection fails. Logs a warning each time that a limit comes near.
pub(crate) async fn monitor(shared: &Shared, connection: &Connection) -> Result<!, Failure> {
    let usage = &shared.store.usage;
    loop {
        let memory = measure_memory(connection).await?;
        *lock(&usage.memory) = memory;

        let warning = storage(shared).and_then(Storage::warning);
        let was_filling = usage.is_filling.swap(warning.is_some(), Ordering::Relaxed);
        if let Some(warning) = warning.filter(|_| !was_filling) {
            tracing::warn!(target: LOG, "{warning}");
        }

        sleep(MEASUREMENT_INTERVAL).await;
    }
}

async fn measure_memory(connection: &Connection) -> Result<Option<Storage>, Failure> {
    let memory = info(connection, Some("memory")).await?.unwrap_or_default();
    let number =
        |name| field(&memory, name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    let limit = number("maxmemory");
    let used = number("used_memory").saturating_sub(number("mem_not_counted_for_evict"));

    if limit == 0 {
        return Ok(None);
    }

    // A cache stays at its limit, and evicts keys instead of rejecting writes.
    let is_cache = field(&memory, "maxmemory_policy") != Some("noeviction")
        && info(connection, Some("keyspace"))
            .await?
            .is_some_and(|keyspace| most_keys_expire(&keyspace));
    Ok((!is_cache).then(|| Storage::new(used, limit).with_advice(MEMORY_ADVICE)))
}

fn most_keys_expire(keyspace: &str) -> bool {
    let total = |name: &str| -> u64 {
        keyspace
            .split([':', ','])
            .filter_map(|part| part.strip_prefix(name)?.parse::<u64>().ok())
            .sum()
    };
    total("expires=") > total("keys=") / 2
}
