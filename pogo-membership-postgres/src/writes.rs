//! Writes shared records with group commit.
//!
//! A session has one socket for writes, and each call waits for the disk. The batches that arrive meanwhile share the next call.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    sync::Mutex,
};

use pogo_backend::store::{BatchSize, StoredRecord, Table, Write, encode, lock, log_store::Intent};
use pogo_core::{
    entity_format, id::Kind, membership::MembershipError, node::StateSummary, record::Key,
};
use tokio::sync::{
    Semaphore, SemaphorePermit,
    oneshot::{self, error::TryRecvError},
};

use crate::{
    NAME,
    requests::{Shared, request, stored_records},
    values::{Argument, Reply, bigint, column},
};

/// A batch with more bytes of values than this is a bulk write.
const SMALL_BYTES: u32 = 128 * 1024;
/// The most bytes of bulk writes that a small write waits for. They fill one call while another is in progress.
const BULK_WINDOW: u32 = 2 * 1024 * 1024;

/// For each record, `None` if it was written, or else the stored one.
type Outcome = Result<Vec<Option<StoredRecord>>, MembershipError>;

/// The batches that wait for the socket.
#[derive(Debug)]
pub(crate) struct WriteQueue {
    waiting: Mutex<VecDeque<Batch>>,
    /// Held by the writer that sends the next call.
    sender: tokio::sync::Mutex<()>,
    /// Has one permit for each free byte of [`BULK_WINDOW`].
    bulk: Semaphore,
}

impl Default for WriteQueue {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            sender: tokio::sync::Mutex::default(),
            bulk: Semaphore::new(BULK_WINDOW as usize),
        }
    }
}

#[derive(Debug)]
struct Batch {
    rows: Vec<Row>,
    reply: oneshot::Sender<Outcome>,
}

/// The columns and the condition of one write.
#[derive(Debug)]
struct Row {
    key: Key,
    expected_stamp: Option<Vec<u8>>,
    expected_revision: i64,
    stamp: Vec<u8>,
    summary: Option<Vec<u8>>,
    value: Vec<u8>,
    entity: Option<Entity>,
}

/// What the view `entities` needs to know about a record.
#[derive(Debug)]
struct Entity {
    kind: Kind,
    /// The position of the checkpoint in the encoded record.
    json: Range<usize>,
}

impl WriteQueue {
    pub(crate) async fn write(&self, shared: &Shared, writes: &[&mut Write<'_>]) -> Outcome {
        let _admission = self.admit(writes).await;

        let (reply, mut outcome) = oneshot::channel();
        let rows = writes.iter().map(|write| Row::of(write)).collect();
        lock(&self.waiting).push_back(Batch { rows, reply });

        let _sender = self.sender.lock().await;
        loop {
            match outcome.try_recv() {
                Ok(outcome) => return outcome,
                Err(TryRecvError::Empty) => self.send_next(shared).await,
                Err(TryRecvError::Closed) => {
                    let reason = "the write shared a request that was cancelled".to_owned();
                    return Err(MembershipError::Ambiguous { backend: NAME, reason });
                }
            }
        }
    }

    /// Keeps a bulk write out of the queue until it fits into the window, so that small writes overtake it.
    async fn admit(&self, writes: &[&mut Write<'_>]) -> Option<SemaphorePermit<'_>> {
        let bytes: usize = writes.iter().map(|write| write.value.len()).sum();
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if bytes <= SMALL_BYTES {
            return None;
        }

        // The semaphore is never closed.
        self.bulk.acquire_many(bytes.min(BULK_WINDOW)).await.ok()
    }

    async fn send_next(&self, shared: &Shared) {
        let batches = self.take_next(shared);
        let rows: Vec<_> = batches.iter().flat_map(|batch| &batch.rows).collect();
        let size = BatchSize::of(rows.iter().map(|row| row.value.len()));
        let outcome = shared.limits.writes.measure(size, put(shared, &rows)).await;

        let mut results = outcome.map(Vec::into_iter);
        for Batch { rows, reply } in batches {
            let outcome = match &mut results {
                Ok(results) => Ok(results.take(rows.len()).collect()),
                Err(error) => Err(error.clone()),
            };
            // The writer may have stopped waiting.
            drop(reply.send(outcome));
        }
    }

    /// Takes the oldest batches that fit into one call. A key occurs once, so that a revision identifies one value.
    fn take_next(&self, shared: &Shared) -> Vec<Batch> {
        let mut waiting = lock(&self.waiting);
        waiting.retain(|batch| !batch.reply.is_closed());

        let rows = waiting.iter().flat_map(|batch| &batch.rows);
        let limit = shared.fitting(&mut rows.map(|row| row.value.len()));

        let mut keys = BTreeSet::new();
        let count = waiting
            .iter()
            .take_while(|batch| {
                batch.rows.iter().all(|row| keys.insert(&row.key)) && keys.len() <= limit
            })
            .count();
        (0..count.max(1)).filter_map(|_| waiting.pop_front()).collect()
    }
}

async fn put(shared: &Shared, rows: &[&Row]) -> Outcome {
    let keys = column(rows, |row| row.key.as_str().as_bytes());
    let arguments: &[&dyn Argument] = &[
        &keys,
        &column(rows, |row| row.expected_stamp.as_deref()),
        &column(rows, |row| row.expected_revision),
        &column(rows, |row| row.stamp.as_slice()),
        &column(rows, |row| row.summary.as_deref()),
        &column(rows, |row| row.value.as_slice()),
        &column(rows, |row| Some(row.entity.as_ref()?.kind.as_str())),
        &column(rows, |row| Some(bigint(row.entity.as_ref()?.json.start))),
        &column(rows, |row| Some(bigint(row.entity.as_ref()?.json.len()))),
    ];

    let parse = |reply: &Reply| {
        shared.note_written(reply.get("written")?);
        stored_records(reply, &keys)
    };
    let outcome = request(shared, Intent::Write, "put_v1", arguments, parse).await;

    // No member waits for another's checkpoint.
    if rows.iter().any(|row| row.summary.is_none()) {
        shared.store.changed.notify_one();
    }
    outcome
}

impl Row {
    fn of(write: &Write<'_>) -> Self {
        let summary = StateSummary::of(write.key(), write.record());
        Self {
            key: write.key().clone(),
            expected_stamp: write.expected_prefix(),
            expected_revision: write.revision(),
            stamp: encode(&write.record().stamp),
            summary: summary.as_ref().map(encode),
            value: write.value.clone(),
            entity: summary.and_then(|summary| Entity::of(&summary, &write.value)),
        }
    }
}

impl Entity {
    /// Returns `None` unless the record is the checkpoint of an entity that has not been deleted.
    fn of(summary: &StateSummary, value: &[u8]) -> Option<Self> {
        let json = summary.state_range(value.len())?;
        let kind = summary.kind()?;
        entity_format::has_state(value.get(json.clone())?).then_some(Self { kind, json })
    }
}
