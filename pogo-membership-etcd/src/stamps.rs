//! Reads the stamps of shared records without transferring their values.
//!
//! etcd cannot return part of a value, so the stamp comes from the record's mirror.
//! The same request reads the record's revision, because a mirror can be [outdated](crate::older_data).

use std::{collections::HashMap, sync::Mutex};

use etcd_client::{GetOptions, KeyValue};
use futures_util::future::try_join_all;
use pogo_backend::store::{FeedRecord, Table, decode, lock};
use pogo_core::{
    membership::MembershipError,
    record::{Key, Stamp},
};

use crate::{older_data::is_current_mirror, records::MAX_BATCH, session::Shared};

/// The cache is cleared when it has this many entries.
const MAX_CACHED: usize = 50_000;

/// Reads stamps for one session.
#[derive(Debug, Default)]
pub(crate) struct StampReader {
    /// The revision and stamp of records without a valid mirror, so that each revision is transferred only once.
    cache: Mutex<HashMap<Key, (i64, Stamp)>>,
}

impl StampReader {
    /// Performs a linearizable read of each key's stamp.
    pub(crate) async fn read(
        &self,
        shared: &Shared,
        keys: &[Key],
    ) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let batches = keys.chunks(MAX_BATCH / 2).map(|keys| self.read_batch(shared, keys));
        Ok(try_join_all(batches).await?.concat())
    }

    async fn read_batch(
        &self,
        shared: &Shared,
        keys: &[Key],
    ) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let mut reads = Vec::with_capacity(2 * keys.len());
        for key in keys {
            let record = shared.keys.shared(key);
            reads.push((record, Some(GetOptions::new().with_keys_only())));
            reads.extend(shared.keys.mirror(key).map(|mirror| (mirror, None)));
        }

        let mut found = shared.get_each(&reads, 0).await?.into_iter();
        let mut stamps = vec![None; keys.len()];
        let mut unknown = Vec::new();
        for (key, stamp) in keys.iter().zip(&mut stamps) {
            let revision = found.next().flatten().map(|kv| kv.mod_revision());
            let mirror = shared.keys.mirror(key).and_then(|_| found.next().flatten());
            let Some(revision) = revision else { continue };

            *stamp = mirror
                .and_then(|mirror| mirrored(&mirror, revision))
                .or_else(|| self.cached(key, revision));
            if stamp.is_none() {
                unknown.push((key.clone(), stamp));
            }
        }

        let unread: Vec<_> = unknown.iter().map(|(key, _)| key.clone()).collect();
        let records = Table::read(shared, &unread).await?;
        for ((key, stamp), stored) in unknown.into_iter().zip(records) {
            let Some(record) = stored.record else { continue };
            *stamp = Some(record.stamp);
            // A restore to an earlier revision must end the session, because it reuses revisions.
            shared.note_seen(stored.revision);
            self.remember(key, stored.revision, record.stamp);
        }
        Ok(stamps)
    }

    fn cached(&self, key: &Key, revision: i64) -> Option<Stamp> {
        lock(&self.cache).get(key).filter(|(at, _)| *at == revision).map(|(_, stamp)| *stamp)
    }

    fn remember(&self, key: Key, revision: i64, stamp: Stamp) {
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, (revision, stamp));
    }
}

/// Returns the stamp in a mirror, if the mirror describes this revision of its record.
fn mirrored(mirror: &KeyValue, revision: i64) -> Option<Stamp> {
    if !is_current_mirror(mirror.mod_revision(), revision) || mirror.value().is_empty() {
        return None;
    }
    match decode(mirror.key(), mirror.value())? {
        FeedRecord::Whole(record) => Some(record.stamp),
        FeedRecord::Summary(summary) => Some(summary.stamp()),
        _ => None,
    }
}
