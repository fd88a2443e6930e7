//! Keeps etcd from filling up unnoticed: measures its size, compacts it if that is enabled, and lets the keys of
//! departed members expire. An idle cluster causes none of these requests.

use std::{
    collections::VecDeque,
    sync::{Once, atomic::Ordering},
    time::Duration,
};

use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, PutOptions, Txn, TxnOp};
use pogo_backend::store::lock;
use pogo_core::{membership::Storage, time::WallTime};
use tokio::time::{Instant, sleep};

use crate::{
    LOG,
    connect::Connection,
    error::{Failure, Intent},
    records::MAX_BATCH,
    session::Shared,
};

/// The longest interval between two rounds. It is one lease period otherwise.
const MAX_INTERVAL: Duration = Duration::from_secs(15);
/// How long the last incarnation of a departed member is kept (R13).
const NAME_RETENTION: Duration = Duration::from_hours(24);
/// Names are checked every this many rounds. By then, the members that knew of lost data have reported it, and no longer
/// need their keys unchanged.
const NAME_ROUNDS: u32 = 8;
/// The consequence and remedy of a denied status request.
const STATUS_DENIED: &str = "the storage warning is off, because this etcd does not let the user read its status: \
     monitor `etcd_mvcc_db_total_size_in_bytes` on the servers, or upgrade etcd";
/// The cause and remedy of a denied compaction.
const NEEDS_ROOT: &str = "this etcd lets only users with the root role compact: start the servers with \
     `--auto-compaction-mode=periodic --auto-compaction-retention=10m`, and remove `compact` from the URL";

/// Returns whether a member's incarnation key may have expired, so that its absence is no sign of data loss.
pub(crate) fn may_have_expired(last_contact: WallTime, now: WallTime) -> bool {
    Duration::from_millis(now.as_millis().saturating_sub(last_contact.as_millis()))
        > NAME_RETENTION / 2
}

/// Runs the rounds of a session. A failed step is tried again in a later round.
pub(crate) async fn run(shared: &Shared) -> ! {
    let mut measured = None;
    let mut history = History::default();
    let mut round = 0;

    loop {
        if let Ok((connection, mark)) = shared.link.connection() {
            let revision = shared.store_revision.load(Ordering::Acquire);
            let has_compacted = compact(shared, &connection, &mut history, revision).await;
            // Compaction frees space without a new revision, and so does an operator who has seen the warning.
            let is_filling = lock(&shared.storage).and_then(Storage::warning).is_some();
            if (measured != Some(revision) || is_filling) && measure(shared, &connection).await {
                measured = (!has_compacted).then_some(revision);
            }

            round = (round + 1) % NAME_ROUNDS;
            if round == 0
                && shared.has_departures.swap(false, Ordering::AcqRel)
                && let Err(why) = expire_names(shared, &connection).await
            {
                tracing::debug!(target: LOG, ?why, "cannot expire the keys of departed members");
                shared.has_departures.store(true, Ordering::Release);
            }

            // A new connection protects its reads against a change of the leader.
            if round == 0 && Box::pin(connection.has_cluster_grown()).await {
                shared.fail(mark, &Failure::Broken("the etcd cluster has grown".to_owned()));
            }
        }

        sleep(shared.config.ttl.min(MAX_INTERVAL)).await;
    }
}

/// Reads the size of the database, and logs a warning when it approaches the quota. Returns `false` if it must be
/// tried again.
async fn measure(shared: &Shared, connection: &Connection) -> bool {
    let status =
        match connection.with_timeout(connection.client.maintenance_client().status()).await {
            Ok(status) => status,
            Err(Failure::Denied(_)) => {
                static WARNED: Once = Once::new();
                WARNED.call_once(|| tracing::warn!(target: LOG, "{STATUS_DENIED}"));
                // An earlier measurement would never be updated.
                *lock(&shared.storage) = None;
                return true;
            }
            Err(_) => return false,
        };

    let positive = |bytes: i64| u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    // The file does not shrink after a compaction, but etcd reuses its free pages.
    let used = positive(status.raft_used_db_size()).or_else(|| positive(status.db_size()));
    let quota = positive(status.db_size_quota()).unwrap_or(shared.config.quota_bytes);
    let storage = Storage::new(used.unwrap_or_default(), quota);

    let was_filling = lock(&shared.storage).replace(storage).and_then(Storage::warning).is_some();
    if let Some(warning) = storage.warning().filter(|_| !was_filling) {
        tracing::warn!(target: LOG, "{warning}");
    }
    true
}

/// What a member knows about the age of revisions.
#[derive(Debug, Default)]
struct History {
    /// Some revisions, each with a time at which it existed.
    revisions: VecDeque<(Instant, i64)>,
    /// The last revision that needs no further request.
    compacted: i64,
    /// Whether the server denied the last compaction.
    is_denied: bool,
}

impl History {
    /// Records the result of a compaction up to `revision`, and returns the warning to log.
    fn record(&mut self, revision: i64, result: Result<(), Failure>) -> Option<String> {
        let is_denied = match result {
            // Another member, or the server itself, has compacted further.
            Ok(()) | Err(Failure::Compacted) => false,
            // The next sample tries again, in case the user has been granted the role.
            Err(Failure::Denied(_)) => true,
            Err(why) => return Some(why.into_error(Intent::Read, 0).to_string()),
        };

        self.compacted = revision;
        let was_denied = std::mem::replace(&mut self.is_denied, is_denied);
        (is_denied && !was_denied).then(|| NEEDS_ROOT.to_owned())
    }
}

/// Discards the history that is older than the configured retention. Returns whether it sent a request.
async fn compact(
    shared: &Shared,
    connection: &Connection,
    history: &mut History,
    current: i64,
) -> bool {
    let Some(retention) = shared.config.compact_after else { return false };
    let revisions = &mut history.revisions;

    // A few samples per retention suffice, and each causes one compaction.
    let is_outdated =
        |(at, sampled): &(Instant, i64)| *sampled < current && at.elapsed() >= retention / 4;
    if current > 0 && revisions.back().is_none_or(is_outdated) {
        revisions.push_back((Instant::now(), current));
    }

    let due = revisions.iter().take_while(|(at, _)| at.elapsed() >= retention).count();
    // The last sample stays, so that an idle store is not sampled again.
    let Some(&(_, revision)) = due.checked_sub(1).and_then(|index| revisions.get(index)) else {
        return false;
    };
    if revision == history.compacted {
        return false;
    }

    revisions.drain(..due - 1);
    let result = connection.with_timeout(connection.kv.clone().compact(revision, None)).await;
    if let Some(why) = history.record(revision, result.map(drop)) {
        tracing::warn!(target: LOG, "cannot compact the store: {why}");
    }
    true
}

/// Attaches the incarnation keys of departed members to a long lease. A member that returns detaches its key by writing
/// it. Only the first member does this, and only if every member knows that such keys expire.
async fn expire_names(shared: &Shared, connection: &Connection) -> Result<(), Failure> {
    let keys = &shared.keys;
    let list = |kind: &str| list_keys(connection, format!("{}{kind}", keys.scope()));
    // In this order, a member that rejoins meanwhile is either listed as live or has a newer key.
    let mut departed = list("n/").await?;
    let members = list("m/").await?;
    if members.first().is_none_or(|first| first.lease() != shared.lease)
        || list("k/").await?.len() < members.len()
    {
        return Ok(());
    }

    let name = |kv: &KeyValue| kv.key().get(keys.scope().len() + "n/".len()..).map(<[u8]>::to_vec);
    let is_departed = |key: &KeyValue| members.iter().all(|member| name(member) != name(key));
    departed.retain(|key| key.lease() == 0 && is_departed(key));
    if departed.is_empty() {
        return Ok(());
    }

    let seconds = i64::try_from(NAME_RETENTION.as_secs()).unwrap_or(i64::MAX);
    let lease =
        connection.with_timeout(connection.client.lease_client().grant(seconds, None)).await?.id();

    let attach = |kv: &KeyValue| {
        let is_unchanged = Compare::mod_revision(kv.key(), CompareOp::Equal, kv.mod_revision());
        let options = PutOptions::new().with_lease(lease).with_ignore_value();
        let put = TxnOp::put(kv.key(), "", Some(options));
        TxnOp::txn(Txn::new().when([is_unchanged]).and_then([put]))
    };

    for some in departed.chunks(MAX_BATCH) {
        let txn = Txn::new().and_then(some.iter().map(attach).collect::<Vec<_>>());
        connection.with_timeout(connection.kv.clone().txn(txn)).await?;
    }
    Ok(())
}

/// Reads the values too, because etcd 3.7 omits the lease from a keys-only read (etcd issue 22209).
async fn list_keys(connection: &Connection, prefix: String) -> Result<Vec<KeyValue>, Failure> {
    Ok(connection.get(prefix, Some(GetOptions::new().with_prefix())).await?.take_kvs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_compaction_is_reported_once_until_one_succeeds() {
        let mut history = History::default();
        let denied = || Err(Failure::Denied(String::new()));
        assert_eq!(history.record(1, denied()).as_deref(), Some(NEEDS_ROOT));
        assert!(history.record(2, Err(Failure::TimedOut(MAX_INTERVAL))).is_some());
        assert_eq!(history.compacted, 1, "only the timeout is retried");
        assert_eq!(history.record(2, denied()), None);
        assert_eq!(history.record(3, Ok(())), None);
        assert_eq!(history.record(4, denied()).as_deref(), Some(NEEDS_ROOT));
    }
}
