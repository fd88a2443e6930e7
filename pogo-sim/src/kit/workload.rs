//! Describes how the clients of a fault test use one kind of child.

use std::{
    collections::BTreeSet,
    fmt,
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use pogo_core::spec::{ChildSpec, Exclusivity};
use pogo_entity::{Call, Consistency, Entity, EntityError, EntityKind, EntityRef, Json};
use pogo_runtime::Supervisor;
use serde::Deserialize;

use super::Contents;

/// The supervisor of a simulated member.
pub type Member = Supervisor<()>;

/// The requests to one kind of on-demand child. For an entity, use [`Entities`] instead of implementing this.
#[async_trait]
pub trait Workload: Send + Sync + 'static {
    /// Returns what the checker may expect of these children.
    fn model(&self) -> Model;

    /// Makes one attempt to apply the write `number` to the child `KIND/name`.
    async fn write(&self, member: &Member, name: &str, number: u32) -> WriteResult;

    /// Like [`write`](Self::write), but the client never repeats this attempt if it may have been applied.
    async fn write_without_key(&self, member: &Member, name: &str, number: u32) -> WriteResult {
        self.write(member, name, number).await
    }

    /// Makes one attempt to delete all writes of a child. Clients call this only if [`Model::deletes`] is set.
    async fn delete(&self, _member: &Member, _name: &str, _key: Option<String>) -> WriteResult {
        WriteResult::NotApplied("`Workload::delete` is not implemented".to_owned())
    }

    /// Reads a child without creating it. A missing child is empty. `None` means that the kind has no reads.
    async fn read(&self, member: &Member, name: &str) -> Option<Result<Contents, String>>;

    /// Decodes a stored state.
    ///
    /// # Errors
    /// Fails if the JSON is not a state of this kind.
    fn decode(&self, json: &str) -> serde_json::Result<Contents>;
}

/// The result of one attempt to write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteResult {
    /// The child has confirmed the write.
    Acknowledged,
    /// The child has declined the write.
    Rejected,
    /// The call failed with this error, and had no effect.
    NotApplied(String),
    /// The call failed with this error, and may have had an effect.
    Unknown(String),
}

/// The behaviour of a kind of child.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub struct Model {
    /// The name of the kind.
    pub kind: &'static str,
    /// Each child gets at most this many writes, numbered from 0. The default is 40.
    pub max_writes: u32,
    /// Whether a write is safe to repeat.
    pub is_idempotent: bool,
    /// Whether a write replaces the earlier ones. Otherwise the state has all of them.
    pub overwrites: bool,
    /// The time after which a child may delete a write. It must be at least 20 minutes. The wall clocks skip ahead, so that
    /// the first write expires during the faults.
    pub lifetime: Option<Duration>,
    /// The mode that the specs set. Without one, the seed chooses it.
    pub exclusivity: Option<Exclusivity>,
    /// The number of children that are never deleted, from 1 to 24. They are named `a`, `b` and so on. The default is 2.
    pub children: usize,
    /// Whether clients also use the children `y` and `z`, which they delete and create again.
    pub deletes: bool,
    /// Predicts whether a state rejects a write.
    pub(super) rejects: Option<fn(&BTreeSet<u32>, u32) -> bool>,
    /// Whether a state shows which writes it has.
    pub(super) records_writes: bool,
    /// The requirement of an entity, or `None` for a hand-written child.
    consistency: Option<Consistency>,
}

impl Model {
    /// Describes a kind that keeps all writes for ever, and whose writes must not be repeated.
    pub const fn new(kind: &'static str) -> Self {
        Self {
            kind,
            max_writes: 40,
            is_idempotent: false,
            overwrites: false,
            lifetime: None,
            exclusivity: None,
            children: 2,
            deletes: false,
            rejects: None,
            records_writes: true,
            consistency: None,
        }
    }

    pub(super) const fn is_entity(&self) -> bool {
        self.consistency.is_some()
    }

    /// Returns whether this is an entity that is linearizable if its deployment allows that.
    pub(super) fn is_gated(&self) -> bool {
        self.consistency.is_some_and(|it| it != Consistency::Available)
    }
}

/// The fields of an entity's checkpoint that the checks need.
#[derive(Deserialize)]
pub(super) struct Checkpoint<E> {
    pub(super) state: Option<E>,
    /// The due time in milliseconds since the Unix epoch. Retries of the handler do not change it.
    alarm: Option<u64>,
}

/// Sends a request with an argument and an optional key.
type WriteFn<E, A> =
    dyn Fn(EntityRef<E>, A, Option<String>) -> BoxFuture<'static, WriteResult> + Send + Sync;
type ReadFn<E> = dyn Fn(EntityRef<E>) -> BoxFuture<'static, Result<Contents, String>> + Send + Sync;

/// The [`Workload`] of an entity. Its clients send writes with and without keys, and retry them if that is safe.
#[must_use]
pub struct Entities<E: Entity> {
    model: Model,
    write: Box<WriteFn<E, u32>>,
    delete: Option<Box<WriteFn<E, ()>>>,
    read: Option<Box<ReadFn<E>>>,
    contents: Box<dyn Fn(E) -> Contents + Send + Sync>,
}

impl<E: Entity> Entities<E> {
    /// `write` builds the request with the given number. `contents` returns the numbers of the writes in a state.
    pub fn new<R: Json, X: Json, C: Into<Contents> + 'static>(
        write: fn(&EntityRef<E>, u32) -> Call<'_, E, R, X>,
        contents: fn(E) -> C,
    ) -> Self {
        let exclusivity = ChildSpec::new::<EntityKind<E>>(0, &())
            .ok()
            .and_then(|it| E::configure(it).exclusivity);
        let consistency = Some(E::CONSISTENCY);
        Self {
            model: Model { is_idempotent: true, exclusivity, consistency, ..Model::new(E::KIND) },
            write: Box::new(move |entity, number, key| {
                Box::pin(async move { send(write(&entity, number), key).await })
            }),
            delete: None,
            read: None,
            contents: Box::new(move |state| contents(state).into()),
        }
    }

    /// Like [`new`](Self::new), for a state that does not show which writes it has, such as a balance.
    ///
    /// The test then cannot detect a lost or repeated write by itself, so add an [invariant](super::FaultTest::invariant).
    pub fn writing<R: Json, X: Json>(write: fn(&EntityRef<E>, u32) -> Call<'_, E, R, X>) -> Self {
        Self::new(write, |_| Contents::default()).with(|model| model.records_writes = false)
    }

    /// Adds the entities `y` and `z`, which clients delete with this request and create again.
    pub fn deleting<R: Json, X: Json>(
        mut self,
        delete: fn(&EntityRef<E>) -> Call<'_, E, R, X>,
    ) -> Self {
        self.delete = Some(Box::new(move |entity, (), key| {
            Box::pin(async move { send(delete(&entity), key).await })
        }));
        self.with(|model| model.deletes = true)
    }

    /// Checks that a write is rejected exactly if `rejects` returns `true` for the writes in the state and its number.
    pub fn rejecting(self, rejects: fn(&BTreeSet<u32>, u32) -> bool) -> Self {
        self.with(|model| model.rejects = Some(rejects))
    }

    /// Adds reads, which the check of linearizability needs. `contents` returns the numbers of the writes in a reply.
    pub fn reading<R: Json, X: Json, C: Into<Contents> + 'static>(
        mut self,
        read: fn(&EntityRef<E>) -> Call<'_, E, R, X>,
        contents: fn(R) -> C,
    ) -> Self {
        self.read = Some(Box::new(move |entity| {
            Box::pin(async move {
                match read(&entity).await {
                    Ok(reply) => Ok(contents(reply).into()),
                    Err(EntityError::Missing) => Ok(Contents::default()),
                    Err(EntityError::NotApplied { reason, .. }) => Err(reason),
                    Err(_) => Err("the handler rejected the read".to_owned()),
                }
            })
        }));
        self
    }

    /// Changes the [`Model`], for example to limit the number of writes.
    pub fn with(mut self, change: impl FnOnce(&mut Model)) -> Self {
        change(&mut self.model);
        self
    }
}

async fn send<E: Entity, R: Json, X: Json>(
    mut call: Call<'_, E, R, X>,
    key: Option<String>,
) -> WriteResult {
    if let Some(key) = key {
        call = call.key(key);
    }
    match call.await {
        Ok(_) => WriteResult::Acknowledged,
        Err(EntityError::NotApplied { reason, .. }) => WriteResult::NotApplied(reason),
        Err(EntityError::Unknown { reason, .. }) => WriteResult::Unknown(reason),
        Err(EntityError::Rejected(_)) => WriteResult::Rejected,
        Err(_) => WriteResult::Unknown("the call returned no reply".to_owned()),
    }
}

#[async_trait]
impl<E: Entity> Workload for Entities<E> {
    fn model(&self) -> Model {
        self.model.clone()
    }

    async fn write(&self, member: &Member, name: &str, number: u32) -> WriteResult {
        match E::named(member, name) {
            Ok(entity) => (self.write)(entity, number, Some(number.to_string())).await,
            Err(error) => WriteResult::NotApplied(error.to_string()),
        }
    }

    async fn write_without_key(&self, member: &Member, name: &str, number: u32) -> WriteResult {
        match E::named(member, name) {
            Ok(entity) => (self.write)(entity, number, None).await,
            Err(error) => WriteResult::NotApplied(error.to_string()),
        }
    }

    async fn delete(&self, member: &Member, name: &str, key: Option<String>) -> WriteResult {
        match (E::named(member, name), &self.delete) {
            (Ok(entity), Some(delete)) => delete(entity, (), key).await,
            (Ok(_), None) => WriteResult::NotApplied("call `Entities::deleting` first".to_owned()),
            (Err(error), _) => WriteResult::NotApplied(error.to_string()),
        }
    }

    async fn read(&self, member: &Member, name: &str) -> Option<Result<Contents, String>> {
        Some(self.read.as_ref()?(E::named(member, name).ok()?).await)
    }

    fn decode(&self, json: &str) -> serde_json::Result<Contents> {
        let Checkpoint { state, alarm } = serde_json::from_str(json)?;
        let mut contents = state.map_or_default(&self.contents);
        contents.alarms.extend(alarm.map(|it| (UNIX_EPOCH + Duration::from_millis(it), None)));
        Ok(contents)
    }
}

impl<E: Entity> fmt::Debug for Entities<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.model.fmt(f)
    }
}
