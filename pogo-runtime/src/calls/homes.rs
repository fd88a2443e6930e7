//! The sharded kinds that a member knows, and the shard of each of their entities (R45).
//!
//! A member learns a kind's home from the specs of its shards, so it needs neither the kind's code nor a store request.

use std::{
    collections::BTreeMap,
    num::NonZeroU16,
    sync::{
        Arc, OnceLock, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use pogo_core::{
    id::{ChildId, Kind},
    shard::{self, ShardArgs},
    spec::ChildSpec,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use crate::{
    host::{Cause, HostConfig, Wake},
    messages::{
        notice::{HostNotice, Notice},
        response::Unread,
    },
};

/// The destination of the calls to the entities of one shard.
#[derive(Debug)]
pub(crate) struct ShardRoute {
    /// The kind of the entities.
    pub(crate) kind: Kind,
    /// The id of the shard's child.
    pub(crate) id: ChildId,
    pub(crate) index: u16,
    /// The number of shards of the kind.
    pub(crate) count: NonZeroU16,
    is_local: AtomicBool,
}

/// The kinds whose entities are rows. The entities of all other kinds are children.
#[derive(Debug, Default)]
pub(crate) struct Homes {
    /// Unset until a kind is known, so that other clusters take no lock.
    kinds: OnceLock<RwLock<BTreeMap<Kind, Vec<Arc<ShardRoute>>>>>,
    /// Set if the backend has rows.
    host: OnceLock<(UnboundedSender<Notice>, HostConfig)>,
    /// The number of shards that a new kind gets, if the backend has rows.
    new_count: OnceLock<NonZeroU16>,
}

impl Homes {
    pub(crate) fn connect(
        &self,
        host: UnboundedSender<Notice>,
        config: HostConfig,
        new_count: NonZeroU16,
    ) {
        self.new_count.get_or_init(|| new_count);
        self.host.get_or_init(|| (host, config));
    }

    pub(crate) fn new_count(&self) -> Option<NonZeroU16> {
        self.new_count.get().copied()
    }

    /// Returns whether the backend has rows.
    pub(crate) fn has_rows(&self) -> bool {
        self.host.get().is_some()
    }

    /// Records the kind of the shard `spec`, and returns that shard. Returns `None` for any other spec.
    pub(crate) fn learn(&self, spec: &ChildSpec) -> Option<Arc<ShardRoute>> {
        let (kind, args) = ShardArgs::parse(spec).filter(|_| self.has_rows())?;
        let route = |index| {
            let id = shard::shard_id(kind.as_str(), index).ok()?;
            let is_local = AtomicBool::new(false);
            Some(Arc::new(ShardRoute { kind: kind.clone(), id, index, count: args.of, is_local }))
        };

        let kinds = self.kinds.get_or_init(RwLock::default);
        let mut kinds = kinds.write().unwrap_or_else(PoisonError::into_inner);
        let all = || (0..args.of.get()).filter_map(route).collect();
        kinds.entry(kind.clone()).or_insert_with(all).get(usize::from(args.shard)).cloned()
    }

    /// Forgets a retired kind, if `gone` is its first shard. A member that serves shards of the kind will create it again.
    pub(crate) fn forget(&self, gone: &ChildId) {
        let Some(kinds) = self.kinds.get() else { return };
        let Some(kind) = shard::served_by(gone) else { return };
        let mut kinds = kinds.write().unwrap_or_else(PoisonError::into_inner);

        if let Some(shards) = kinds.get(kind)
            && shards.first().is_some_and(|first| first.id == *gone)
            && !shards.iter().any(|shard| shard.is_local.load(Ordering::Acquire))
        {
            kinds.remove(kind);
        }
    }

    /// Returns the number of shards of a sharded kind.
    pub(crate) fn count_of(&self, kind: &Kind) -> Option<NonZeroU16> {
        let kinds = self.kinds.get()?.read().unwrap_or_else(PoisonError::into_inner);
        Some(kinds.get(kind)?.first()?.count)
    }

    /// Returns whether this member serves the first shard of `kind`. It does the work that one member must do for the kind.
    pub(crate) fn leads(&self, kind: &Kind) -> bool {
        let Some(kinds) = self.kinds.get() else { return false };
        let kinds = kinds.read().unwrap_or_else(PoisonError::into_inner);

        let first = kinds.get(kind).and_then(|shards| shards.first());
        first.is_some_and(|shard| shard.is_local.load(Ordering::Acquire))
    }

    pub(crate) fn set_local(&self, spec: &ChildSpec, is_local: bool) {
        if let Some(shard) = self.learn(spec) {
            shard.is_local.store(is_local, Ordering::Release);
        }
    }

    pub(crate) fn is_local(&self, shard: &ShardRoute) -> bool {
        shard.is_local.load(Ordering::Acquire)
            || self.host.get().is_some_and(|(_, config)| config.duplicates_shards)
    }

    /// Returns the shard of `id`, if that is a sharded entity.
    pub(crate) fn shard_of(&self, id: &ChildId) -> Option<Arc<ShardRoute>> {
        let kinds = self.kinds.get()?.read().unwrap_or_else(PoisonError::into_inner);
        // No entity has an empty name.
        let (kind, name) = id.as_str().split_once('/').filter(|(_, name)| !name.is_empty())?;
        let shards = kinds.get(kind)?;

        shards.get(usize::from(shard::index_of(name, shards.first()?.count))).cloned()
    }

    pub(crate) fn sharded_kinds(&self) -> Vec<Kind> {
        let Some(kinds) = self.kinds.get() else { return Vec::new() };
        kinds.read().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }

    /// Asks the host to run an entity, for a request that expects this `kind`. Only relays and operators name none.
    pub(super) async fn wake(
        &self,
        id: &ChildId,
        shard: &ShardRoute,
        kind: Option<&str>,
    ) -> Result<(), Unread> {
        let cause = if kind.is_some() { Cause::Call } else { Cause::Message };
        let wake = Wake { id: id.clone(), kind: shard.kind.clone(), shard: shard.index, cause };
        let (reply, woken) = oneshot::channel();

        let (host, _) = self.host.get().ok_or(Unread::NotHere)?;
        // If the driver is gone, this drops the reply.
        drop(host.send(HostNotice::Wake(wake, reply).into()));
        woken.await.unwrap_or(Err(Unread::NotHere))
    }
}
