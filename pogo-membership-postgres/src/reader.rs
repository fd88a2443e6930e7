//! Reads snapshots, and polls the change log.

use std::sync::Arc;

use async_trait::async_trait;
use pogo_backend::store::{
    Segment, decode,
    log_store::{Change, Entry, LogReader, SnapshotPage, StoreError, session_id},
    random_u64,
};
use pogo_core::id::{ClusterName, MemberId};
use tokio::time::{Instant, sleep};

use crate::{
    NAME, Schema,
    connection::Connection,
    lane::Lane,
    pacing::{IDLE_AFTER, IDLE_PAUSE, LONG_PAUSE, Pause, Poll},
    values::{Argument, Reply, bigint},
};

/// The lane of a feed.
#[derive(Debug)]
pub(crate) struct Reader {
    connection: Arc<Connection>,
    cluster: ClusterName,
    schema: Schema,
    lane: Lane,
    /// Whether notifications arrive, once that has been tested.
    is_listening: Option<bool>,
    /// The wait before the next poll, unless entries are left.
    pause: Option<Pause>,
    /// When the log last grew.
    active_at: Instant,
}

impl Reader {
    pub(crate) fn new(connection: Arc<Connection>, cluster: ClusterName, schema: Schema) -> Self {
        Self {
            lane: connection.feed.reopened(),
            connection,
            cluster,
            schema,
            is_listening: None,
            pause: None,
            active_at: Instant::now(),
        }
    }

    async fn call(
        &self,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        self.connection.call(&self.lane, procedure, arguments).await
    }

    /// Waits for a notification, at most for the interval of an idle feed. Returns whether the log may have entries after `after`.
    async fn may_have_grown(&self, after: i64) -> Result<bool, StoreError> {
        if self.lane.is_notified_within(IDLE_PAUSE).await {
            return Ok(true);
        }

        let query = format!("pogo.newest_v1({{scope}}) IS DISTINCT FROM {after} AS has_changed");
        self.connection.select(&self.lane, &self.schema, &query).await?.get("has_changed")
    }

    /// Listens to the scope's channel if a test notification arrives.
    ///
    /// Behind a transaction pooler, the subscription stays with a server process that other clients use next. The test
    /// therefore has a channel of its own, which is never used again.
    async fn listen(&self) -> Result<bool, StoreError> {
        let test = format!("pogo_test_{:x}", random_u64(NAME).unwrap_or_default());
        self.lane.query(&format!("LISTEN {test}")).await?;
        self.connection.notify(&test).await;
        let has_arrived = self.lane.is_notified_within(LONG_PAUSE).await;
        self.lane.query(&format!("UNLISTEN {test}")).await?;

        if has_arrived {
            self.lane.query(&format!("LISTEN \"{}\"", self.connection.channel)).await?;
        }
        Ok(has_arrived)
    }
}

#[async_trait]
impl LogReader for Reader {
    async fn members(&self) -> Result<(i64, Vec<Vec<u8>>), StoreError> {
        let reply = self.call("members_v1", &[]).await?;
        Ok((reply.get("newest")?, reply.get("registrations")?))
    }

    async fn segments(&self, member: &MemberId) -> Result<Vec<Segment>, StoreError> {
        segments(&self.call("segments_v1", &[&session_id(member)]).await?)
    }

    async fn scan(
        &self,
        cursor: Option<Vec<u8>>,
        limit: usize,
    ) -> Result<SnapshotPage, StoreError> {
        let is_join = true;
        page(&self.call("scan_v1", &[&cursor.unwrap_or_default(), &bigint(limit), &is_join]).await?)
    }

    async fn generation(&self) -> Result<Vec<u8>, StoreError> {
        self.call("generation_v1", &[&self.cluster.as_str()]).await?.get("out_generation")
    }

    async fn entries(&self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        entries(&self.call("feed_v1", &[&after, &bigint(limit)]).await?)
    }

    async fn next_entries(&mut self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        if self.is_listening.is_none() {
            // Some poolers reject `LISTEN`. If the socket has failed instead, the poll reports that.
            self.is_listening = Some(self.listen().await.unwrap_or(false));
        }

        if self.is_listening == Some(true) && self.active_at.elapsed() > IDLE_AFTER {
            if !self.may_have_grown(after).await? {
                return Ok(Vec::new());
            }
            self.active_at = Instant::now();
        } else if let Some(Pause { fixed, unless_notified }) = self.pause {
            // Even a timer of no length waits for the next tick.
            if !fixed.is_zero() {
                sleep(fixed).await;
            }
            self.lane.is_notified_within(unless_notified).await;
        }

        let began = Instant::now();
        let reply = self.call("feed_v1", &[&after, &bigint(limit)]).await?;
        let entries = entries(&reply)?;

        if !entries.is_empty() {
            self.active_at = Instant::now();
        }

        let poll = Poll::of(&entries, began.elapsed());
        let has_more: bool = reply.get("has_more")?;
        self.pause = (!has_more).then(|| poll.pause(self.is_listening == Some(true)));
        self.connection.is_feed_busy.send_replace(poll.is_busy());
        Ok(entries)
    }
}

/// Decodes the reply of `segments_v1`.
pub(crate) fn segments(reply: &Reply) -> Result<Vec<Segment>, StoreError> {
    let values: Vec<&[u8]> = reply.get("out_values")?;
    Ok(values.into_iter().filter_map(|value| decode(b"segments", value)).collect())
}

/// Decodes the reply of `scan_v1`.
pub(crate) fn page(reply: &Reply) -> Result<SnapshotPage, StoreError> {
    let revisions: Vec<i64> = reply.get("revisions")?;
    let fields: Vec<&[u8]> = reply.get("fields")?;
    let payloads: Vec<&[u8]> = reply.get("payloads")?;
    let bytes = payloads.iter().map(|payload| payload.len()).sum();

    let mut records = Vec::with_capacity(fields.len());
    for ((field, payload), revision) in fields.into_iter().zip(payloads).zip(revisions) {
        if let Some(Change::Shared(key, record)) = Change::decode(field, payload) {
            records.push((key, revision, record));
        }
    }
    Ok(SnapshotPage { records, next: reply.get("next_key")?, newest: reply.get("newest")?, bytes })
}

/// Decodes the reply of `feed_v1`.
fn entries(reply: &Reply) -> Result<Vec<Entry>, StoreError> {
    let revisions: Vec<i64> = reply.get("revisions")?;
    let labels: Vec<String> = reply.get("labels")?;
    let counts: Vec<i32> = reply.get("counts")?;
    let fields: Vec<&[u8]> = reply.get("out_fields")?;
    let mut changes = fields.into_iter().zip(reply.get::<Vec<&[u8]>>("out_payloads")?);

    let mut entries = Vec::with_capacity(revisions.len());
    for ((number, label), count) in revisions.into_iter().zip(labels).zip(counts) {
        let mut entry = Entry { number, label, bytes: 0, changes: Vec::new() };
        for (field, payload) in changes.by_ref().take(usize::try_from(count).unwrap_or_default()) {
            entry.bytes += field.len() + payload.len();
            entry.changes.extend(Change::decode(field, payload));
        }
        entries.push(entry);
    }
    Ok(entries)
}
