//! The registry of local runs that can receive calls.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use pogo_core::id::{BootId, ChildId, Kind};
use rustc_hash::FxHashMap;

use super::{
    homes::{Homes, ShardRoute},
    raw_streams::Acceptors,
};
use crate::{child::run::Run, host::is_hosted, messages::response::Unread};

/// The destinations of a member's inbound calls and streams.
#[derive(Debug, Default)]
pub(crate) struct LocalRuns {
    /// If two runs of a child overlap, the newer one receives the calls.
    by_child: RwLock<FxHashMap<ChildId, Arc<Run>>>,
    pub(crate) raw_streams: Acceptors,
    pub(crate) homes: Homes,
    /// The boot id of this process, once it has joined.
    pub(super) process: OnceLock<BootId>,
    /// Each run that has asked for a request holds a clone.
    pub(crate) callable_runs: Arc<()>,
    /// Becomes true just before the member leaves. Each receiver delays the leave.
    pub(crate) leave_signal: tokio::sync::watch::Sender<bool>,
}

impl LocalRuns {
    /// Registers a run that is starting.
    pub(crate) fn begin(&self, run: Arc<Run>) {
        let mut runs = self.by_child.write().unwrap_or_else(PoisonError::into_inner);
        runs.insert(run.start.child.clone(), run);
    }

    /// Unregisters a run that has exited, unless a newer run has replaced it.
    pub(crate) fn end(&self, run: &Run) {
        let mut runs = self.by_child.write().unwrap_or_else(PoisonError::into_inner);
        if runs.get(&run.start.child).is_some_and(|current| current.start.run == run.start.run) {
            runs.remove(&run.start.child);
        }
    }

    /// Returns the run of a sharded entity, and loads its row if it has none.
    pub(super) async fn wake(
        &self,
        id: &ChildId,
        shard: &ShardRoute,
        kind: Option<&str>,
    ) -> Result<Arc<Run>, Unread> {
        if let Some(run) = self.run(id) {
            return Ok(run);
        }

        self.homes.wake(id, shard, kind).await?;
        self.run(id).ok_or(Unread::NotHere)
    }

    /// Returns the number of running sharded entities of each kind.
    pub(crate) fn count_hosted(&self) -> BTreeMap<Kind, u64> {
        let runs = self.by_child.read().unwrap_or_else(PoisonError::into_inner);
        let hosted = runs.values().filter(|run| is_hosted(run.start.run));

        hosted.fold(BTreeMap::new(), |mut counts, run| {
            *counts.entry(run.start.spec.kind.clone()).or_default() += 1;
            counts
        })
    }

    /// Returns whether a run on this member reads requests.
    pub(crate) fn has_callable_run(&self) -> bool {
        Arc::strong_count(&self.callable_runs) > 1
    }

    pub(crate) fn run(&self, child: &ChildId) -> Option<Arc<Run>> {
        self.by_child.read().unwrap_or_else(PoisonError::into_inner).get(child).cloned()
    }
}
