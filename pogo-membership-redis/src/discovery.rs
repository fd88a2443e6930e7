//! Finds the primary among the configured and discovered addresses. `sentinel.rs` does this for
//! Sentinel.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_backend::store::lock;
use pogo_core::membership::MembershipError;
use redis::{Value, cmd};
use tokio::time::timeout;

use crate::{
    LOG,
    address::Address,
    config::RedisConfig,
    connect::Connection,
    error::{Failure, unavailable},
    keys::Keys,
};

/// Maximum number of Redis Cluster redirects to follow.
const MAX_REDIRECTS: u32 = 5;
/// Maximum number of discovered addresses to remember.
const MAX_DISCOVERED: usize = 12;
/// How long an attempt runs alone before the next address is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);
/// The interval for refreshing the discovered addresses.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The other sentinels or cluster nodes that the servers have named. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Discovered {
    addresses: Arc<Mutex<Vec<Address>>>,
    /// The ids of the deployment's sentinels.
    sentinel_ids: Arc<Mutex<BTreeSet<String>>>,
}

impl Discovered {
    pub(crate) fn replace(&self, addresses: Vec<Address>) {
        let mut addresses = distinct(addresses);
        addresses.truncate(MAX_DISCOVERED);
        *lock(&self.addresses) = addresses;
    }

    pub(crate) fn replace_sentinel_ids(&self, ids: BTreeSet<String>) {
        *lock(&self.sentinel_ids) = ids;
    }

    pub(crate) fn has_any_sentinel(&self, ids: &BTreeSet<String>) -> bool {
        !lock(&self.sentinel_ids).is_disjoint(ids)
    }

    fn list(&self) -> Vec<Address> {
        lock(&self.addresses).clone()
    }
}

fn distinct(addresses: Vec<Address>) -> Vec<Address> {
    let mut unique = Vec::new();
    for address in addresses {
        if !unique.contains(&address) {
            unique.push(address);
        }
    }
    unique
}

/// Returns the configured addresses, followed by the discovered ones.
pub(crate) fn known_addresses(config: &RedisConfig) -> Vec<Address> {
    distinct([config.addresses.clone(), config.discovered.list()].concat())
}

/// Tries the known addresses, starting at index `from`, until one leads to the primary for `keys`.
pub(crate) async fn connect(
    config: &RedisConfig,
    from: usize,
    keys: &Keys,
) -> Result<Connection, MembershipError> {
    let mut addresses: Vec<_> = known_addresses(config).into_iter().enumerate().collect();
    let first = from % addresses.len();
    addresses.rotate_left(first);

    let mut waiting = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        if let Some((index, address)) = waiting.next() {
            attempts
                .push(async move { (index, connect_via(config, &address, keys).await, address) });
        }

        match timeout(HEAD_START, attempts.next()).await {
            Ok(Some((index, Ok(mut connection), _))) => {
                connection.index = index;
                return Ok(connection);
            }
            // Every other node would redirect to the same one.
            Ok(Some((_, Err(failure @ Failure::Migrating), address))) => {
                return Err(failure.at(&address));
            }
            Ok(Some((index, Err(failure), address))) => {
                let error = failure.at(&address);
                tracing::debug!(target: LOG, %address, %error, "cannot connect");
                errors.push((index, error));
            }
            Ok(None) => return Err(most_useful(errors)),
            Err(_slow) => {}
        }
    }
}

/// Selects the error to report from those of each address index. A denial or a configuration error
/// is more useful than "unreachable".
pub(crate) fn most_useful(errors: Vec<(usize, MembershipError)>) -> MembershipError {
    let best = errors.into_iter().min_by_key(|(index, error)| (error.is_retryable(), *index));
    best.map_or_else(|| unavailable("no server"), |(_, error)| error)
}

async fn connect_via(
    config: &RedisConfig,
    entry: &Address,
    keys: &Keys,
) -> Result<Connection, Failure> {
    let connection = follow_redirects(config, entry, keys).await?;

    if !config.addresses.contains(entry) {
        // An unrelated server may have taken over the address. It must not count as a wiped store.
        let generation =
            connection.query(cmd("GET").arg(&keys.script_keys[0]), Duration::ZERO).await?;
        if generation == Value::Nil {
            return Err(Failure::Broken("the server has no data of this cluster".to_owned()));
        }
    }

    if connection.address != *entry {
        config
            .discovered
            .replace([vec![connection.address.clone()], config.discovered.list()].concat());
    }
    Ok(connection)
}

async fn follow_redirects(
    config: &RedisConfig,
    entry: &Address,
    keys: &Keys,
) -> Result<Connection, Failure> {
    let mut address = entry.clone();
    for _ in 0..MAX_REDIRECTS {
        match Connection::open_primary(config, &address, keys).await {
            Err(Failure::Moved(node)) => address = address.redirected(&node)?,
            Err(Failure::Broken(reason)) if address != *entry => {
                return Err(Failure::Broken(format!("redirected to {address}: {reason}")));
            }
            Err(Failure::TimedOut(_)) if address != *entry => {
                return Err(Failure::Broken(format!(
                    "redirected to {address}, which does not respond"
                )));
            }
            result => return result,
        }
    }

    let reason = "too many Redis Cluster redirects: check the cluster's slot assignment";
    Err(Failure::Broken(reason.to_owned()))
}
