//! Reads all records as of one instant, for an exact save.
//!
//! The whole dump is read before any of it is returned. A slow reader therefore cannot outlast the history of a store.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, MemberName, SetName},
    membership::{Answer, DumpPage, MembershipError, MembershipRequest},
    node::features::snapshot::{
        ClusterSnapshot, Coverage, DumpPlan, SavedChild, SavedKey, Stored, is_cordon,
        is_entity_state,
    },
    record::Record,
    stored::LOSS_KEY,
};

use super::{
    SnapshotError, batches, marker,
    row_dump::DumpedRows,
    spool::{Slot, Spool},
};
use crate::{
    error::Stopped,
    handle::access::{Access, RETRY_INTERVAL},
    operations::loss::LossRecord,
};

/// How often a dump is begun before the save reads one child after another.
const ATTEMPTS: usize = 3;
/// States stay in memory up to this total size in bytes.
const SPOOL_ABOVE: usize = 16 << 20;

/// The children and rows of a complete dump.
pub(super) struct Dump {
    spool: Spool,
    batches: VecDeque<Vec<DumpedChild>>,
    rows: DumpedRows,
    /// The number of children.
    pub(super) count: usize,
    /// Why the children are not exact, if there is a reason.
    pub(super) obstacle: Option<String>,
}

#[derive(Clone)]
struct DumpedChild {
    id: ChildId,
    spec: Record,
    state: Option<Slot<Record>>,
}

/// The result of the pages so far.
struct Pages {
    spool: Spool,
    rows: DumpedRows,
    specs: BTreeMap<ChildId, Record>,
    states: BTreeMap<ChildId, Slot<Record>>,
    cordons: BTreeMap<MemberName, Record>,
    sets: BTreeMap<SetName, Record>,
    has_marker: bool,
    has_loss: bool,
}

/// Why an attempt has failed.
enum Failure {
    Transient(String),
    Permanent(String),
    Stopped,
}

impl From<Stopped> for Failure {
    fn from(Stopped: Stopped) -> Self {
        Self::Stopped
    }
}

impl From<MembershipError> for Failure {
    fn from(error: MembershipError) -> Self {
        let reason = error.to_string();
        if error.is_retryable() { Self::Transient(reason) } else { Self::Permanent(reason) }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Permanent(format!(
            "the member cannot store the states in its temporary directory ({error}): start it with TMPDIR set to a \
             directory with enough space"
        ))
    }
}

impl Dump {
    /// Reads a dump, and replaces the cordons, sets and homes of `outline` with its own. The inner error is the reason why the save
    /// cannot be exact. Unless `may_spool` is set, all states stay in memory.
    pub(super) async fn read(
        member: &Access,
        outline: &mut ClusterSnapshot,
        may_spool: bool,
    ) -> Result<Result<Self, String>, SnapshotError> {
        let mut attempt = 1;
        loop {
            if !member.retrying(|| member.check_synced()).await?.dumps {
                return Ok(Err("the backend cannot read all records as of one instant".to_owned()));
            }

            #[expect(
                clippy::redundant_closure_for_method_calls,
                reason = "a path is not generic over the lifetime"
            )]
            let plan = member.read(|node| node.dump_plan()).await?;
            match Pages::read(member, plan, may_spool).await {
                Ok(pages) if pages.rows.covers(&member.stored_homes().await?) => {
                    let mut dump = pages.finish(outline);
                    dump.obstacle = dump.find_obstacle(plan).await?;
                    return Ok(Ok(dump));
                }
                Ok(_) | Err(Failure::Transient(_)) if attempt < ATTEMPTS => attempt += 1,
                Ok(_) => return Ok(Err("the backend's dump has no rows".to_owned())),
                Err(Failure::Transient(reason) | Failure::Permanent(reason)) => {
                    return Ok(Err(reason));
                }
                Err(Failure::Stopped) => return Err(Stopped.into()),
            }

            member.sleep(RETRY_INTERVAL).await?;
        }
    }

    /// Returns the number of chunks of rows that have not been returned.
    pub(super) fn chunks(&self) -> usize {
        self.rows.len()
    }

    /// Returns the next chunk of rows, or `None` at the end. It is cancel safe.
    pub(super) async fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.rows
            .next_chunk()
            .await
            .map_err(|error| SnapshotError::File { reason: error.to_string() })
    }

    /// Returns the next children in the order of their ids, or `None` at the end. It is cancel safe.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Vec<SavedChild>>, SnapshotError> {
        let Some(batch) = self.batches.front().cloned() else { return Ok(None) };
        let children = self.load(batch).await?;

        self.batches.pop_front();
        Ok(Some(children))
    }

    /// Examines all children before the first one is returned, so that a caller can refuse the save before it writes a file.
    async fn find_obstacle(&mut self, plan: DumpPlan) -> Result<Option<String>, SnapshotError> {
        // Only a store has states that are not in memory, and it has no obstacles.
        if plan.has_store {
            return Ok(None);
        }

        for batch in self.batches.clone() {
            let children = self.load(batch).await?;
            if let Some(obstacle) = children.iter().find_map(|child| plan.obstacle(child)) {
                return Ok(Some(obstacle));
            }
        }
        Ok(None)
    }

    async fn load(&mut self, batch: Vec<DumpedChild>) -> Result<Vec<SavedChild>, SnapshotError> {
        let states = self.spool.load(batch.iter().map(|child| child.state.clone()).collect()).await;
        let states = states.map_err(|error| SnapshotError::File { reason: error.to_string() })?;

        let children = batch.into_iter().zip(states).filter_map(|(child, state)| {
            SavedChild::new(child.id, Stored { state, spec: Some(child.spec) })
        });
        Ok(children.collect())
    }
}

impl Pages {
    async fn read(member: &Access, plan: DumpPlan, may_spool: bool) -> Result<Self, Failure> {
        let mut pages = Self {
            spool: Spool::above(SPOOL_ABOVE),
            rows: DumpedRows::new(member.clock().now().wall, may_spool),
            specs: BTreeMap::new(),
            states: BTreeMap::new(),
            cordons: BTreeMap::new(),
            sets: BTreeMap::new(),
            has_marker: false,
            has_loss: false,
        };

        let mut cursor = None;
        loop {
            let answer = member.ask_backend(MembershipRequest::Dump(cursor, plan.quorum)).await?;
            let Answer::Dump(page) = answer else { return Err(answer.into_error().into()) };
            cursor = page.next.clone();
            // The last page is in memory anyway. If it is the only one, it shares its values with the member's replica.
            pages.add(page, may_spool && cursor.is_some()).await?;
            if cursor.is_none() {
                break;
            }
        }

        pages.rows.close_chunk().await?;
        match pages.entity_without_spec().filter(|_| !plan.has_store) {
            Some(id) => Err(Failure::Transient(format!("{id:?} has a state, but no spec yet"))),
            None => Ok(pages),
        }
    }

    async fn add(&mut self, page: DumpPage, may_spool: bool) -> Result<(), Failure> {
        self.rows.add(page.homes, page.rows).await?;

        let mut states = BTreeMap::new();
        for (key, record) in page.records {
            match SavedKey::parse(&key) {
                Some(SavedKey::Spec(id)) => set(&mut self.specs, id, record),
                Some(SavedKey::State(id)) => {
                    self.states.remove(&id);
                    set(&mut states, id, record);
                }
                Some(SavedKey::Member(name)) => {
                    set(&mut self.cordons, name, record.filter(is_cordon));
                }
                Some(SavedKey::Set(name)) => {
                    set(&mut self.sets, name, record.filter(|record| record.value.is_some()));
                }
                None if key.as_str() == LOSS_KEY => {
                    self.has_loss = !LossRecord::decode(record.as_ref()).kinds.is_empty();
                }
                None if key.as_str() == marker::KEY => {
                    self.has_marker = record.is_some_and(|marker| marker.value.is_some());
                }
                None => {}
            }
        }

        let (ids, records): (Vec<_>, Vec<Record>) = states.into_iter().unzip();
        let slots = if may_spool {
            let bytes =
                records.iter().filter_map(|record| record.value.as_ref()).map(Bytes::len).sum();
            self.spool.store(records, bytes).await?
        } else {
            records.into_iter().map(Slot::InMemory).collect()
        };
        self.states.extend(ids.into_iter().zip(slots));
        Ok(())
    }

    /// Finds an entity that the snapshot would omit. A spec needs no quorum, so it can reach the voters after the first state.
    fn entity_without_spec(&self) -> Option<&ChildId> {
        let mut alone = self.states.iter().filter(|(id, _)| !self.specs.contains_key(*id));
        let found =
            alone.find(|(_, slot)| matches!(slot, Slot::InMemory(state) if is_entity_state(state)));
        found.map(|(id, _)| id)
    }

    fn finish(mut self, outline: &mut ClusterSnapshot) -> Dump {
        if self.has_marker || self.has_loss {
            outline.coverage = Coverage::DuringRestore;
        }
        outline.cordons = self.cordons.into_iter().collect();
        outline.sets = self.sets.into_iter().collect();
        outline.homes = self.rows.take_homes(&mut self.specs);

        let child = |(id, spec)| DumpedChild { state: self.states.remove(&id), id, spec };
        let children: Vec<_> = self.specs.into_iter().map(child).collect();
        let batches = batches(&children, |child| super::assumed_bytes(child.state.is_some()));
        let batches = batches.into_iter().map(Vec::from).collect();
        Dump { spool: self.spool, batches, rows: self.rows, count: children.len(), obstacle: None }
    }
}

fn set<K: Ord>(map: &mut BTreeMap<K, Record>, key: K, record: Option<Record>) {
    match record {
        Some(record) => map.insert(key, record),
        None => map.remove(&key),
    };
}
