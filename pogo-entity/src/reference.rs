//! A reference to an entity and a request to it, without their types.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{id::ChildId, node::StartChildError, spec::ChildSpec};
use pogo_runtime::{
    ChildRef, Supervisor,
    internal::{self, sharding::expecting_shards},
};
use serde_json::value::to_raw_value;

use crate::{
    Consistency, Request, Response,
    attempts::Client,
    error::Failure,
    kind::{AnyEntity, Settings},
    outbox::{Item, ReceiverSettings, Target},
    run::CURRENT,
    table::Table,
    time::Time,
    trace::Caller,
};

const KEY_BYTES: usize = 256;

/// What the copies of an [`EntityRef`](crate::EntityRef) share.
pub(crate) struct Reference {
    creating: ChildRef<AnyEntity>,
    pub(crate) existing: ChildRef<AnyEntity>,
    spec: Arc<ChildSpec>,
    pub(crate) table: Table,
    pub(crate) client: Client,
}

impl Reference {
    /// Takes a reference to the child that creates it from `spec`, and one that does not.
    pub(crate) fn new(
        member: Supervisor<()>,
        [creating, existing]: [ChildRef<AnyEntity>; 2],
        spec: ChildSpec,
        settings: &'static Settings,
        table: Table,
    ) -> Result<Arc<Self>, StartChildError> {
        if let Some(name) = table.duplicate() {
            let reason = format!("two of its handlers have the name {name:?}");
            return Err(StartChildError::Args { kind: spec.kind, reason });
        }

        let of_entity = |child: ChildRef<AnyEntity>| {
            expecting_shards(
                internal::of_entity(child, settings.consistency, spec.exclusivity),
                settings.is_sharded,
            )
        };
        Ok(Arc::new(Self {
            creating: of_entity(creating),
            existing: of_entity(existing),
            spec: Arc::new(spec),
            table,
            client: Client::new(member, settings),
        }))
    }

    pub(crate) const fn id(&self) -> &ChildId {
        self.existing.id()
    }

    /// Fails in a handler of this entity, because a request would wait for that handler.
    pub(crate) fn refuse_own_handler(&self) -> Result<(), Failure> {
        if CURRENT.try_with(|current| current == self.id()).unwrap_or(false) {
            return Err(Failure::misuse(
                "a handler cannot call its own entity: call the method directly, or use `Context::send`",
            ));
        }
        Ok(())
    }
}

/// A request that has not been sent.
#[derive(Clone)]
pub(crate) struct RawCall {
    pub(crate) entity: Arc<Reference>,
    pub(crate) request: Result<Request, Failure>,
    pub(crate) is_write: bool,
    pub(crate) within: Option<Duration>,
}

impl RawCall {
    pub(crate) fn new(
        entity: &Arc<Reference>,
        request: Result<Request, Failure>,
        is_write: bool,
    ) -> Self {
        Self { entity: Arc::clone(entity), request, is_write, within: None }
    }

    pub(crate) fn set_key(&mut self, key: String) {
        if !(1..=KEY_BYTES).contains(&key.len()) {
            let reason = format!("its key has {} bytes, but needs 1 to {KEY_BYTES}", key.len());
            self.request = Err(Failure::misuse(reason));
        } else if let Ok(request) = &mut self.request {
            request.key = Some(key);
            request.nonce = Some(Time::ZERO);
        }
    }

    pub(crate) fn set_key_alias(&mut self, alias: String) {
        if let Ok(request) = &mut self.request {
            request.key_alias = Some(alias.into());
        }
    }

    pub(crate) const fn allow_stale(&mut self) {
        if let Ok(request) = &mut self.request {
            request.stale = !self.is_write;
        }
    }

    pub(crate) fn into_message(self) -> Result<(Target, Item), Failure> {
        let request = self.request?;
        if !self.is_write || request.key.is_some() {
            return Err(Failure::misuse("`Context::send` needs a write without a key"));
        }

        let settings = ReceiverSettings {
            spec: Arc::clone(&self.entity.spec),
            is_available: self.entity.client.settings.consistency == Consistency::Available,
            is_sharded: self.entity.client.settings.is_sharded,
        };
        let settings =
            to_raw_value(&settings).map_err(|error| Failure::misuse(error.to_string()))?;

        let to = Target::Entity { id: self.entity.id().clone(), settings: settings.into() };
        Ok((to, Item::new(request.name().to_owned().into(), request.args)))
    }

    /// Returns the response that concludes the call.
    pub(crate) fn send(self) -> BoxFuture<'static, Response> {
        let Self { entity, request, is_write, within } = self;
        Box::pin(async move {
            let checked = request.and_then(|request| {
                entity.refuse_own_handler()?;
                refuse_repeatable_write(&request, is_write)?;
                Ok(request)
            });
            let mut request = match checked {
                Ok(request) => request,
                Err(failure) => return Response::NotApplied(failure),
            };

            request.trace = Caller::current();
            let child = if is_write { &entity.creating } else { &entity.existing };
            entity.client.call(child, request, is_write, within).await
        })
    }
}

/// Fails for a write without a key in any handler. The handler may run again or be discarded, but its write would stay.
fn refuse_repeatable_write(request: &Request, is_write: bool) -> Result<(), Failure> {
    if is_write && request.key.is_none() && CURRENT.try_with(|_| ()).is_ok() {
        return Err(Failure::misuse(
            "a handler cannot await a write without a key, because a crash would repeat it: pass the call to `cx.send`, \
             or add `.key(..)`",
        ));
    }
    Ok(())
}
