//! References to entities, and the requests that callers send through them.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::ChildId,
    node::StartChildError,
    runtime::{ChildRef, Supervisor},
    spec::ChildSpec,
};

use crate::{
    Context, Entity, EntityError, EntityKind, Handlers, Json, Request, Response,
    run::CURRENT,
    trace::Caller,
    wire::{VALUE_BYTES, round_trip},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_BYTES: usize = 256;

/// A reference to an entity on any member. [`Entity::named`] creates it, and it is cheap to clone.
pub struct EntityRef<E: Entity> {
    creating: ChildRef<EntityKind<E>>,
    existing: ChildRef<EntityKind<E>>,
    handlers: Arc<Handlers<E>>,
}

impl<E: Entity> EntityRef<E> {
    pub(crate) fn new<B>(member: &Supervisor<B>, spec: ChildSpec) -> Result<Self, StartChildError> {
        let handlers = Arc::new(Handlers::of_entity());
        if let Some(name) = handlers.duplicate() {
            let reason = format!("two of its handlers have the name {name:?}");
            return Err(StartChildError::Args { kind: spec.kind, reason });
        }
        let mode = spec.exclusivity;
        let existing = member.child_ref(spec.id.clone()).of_entity(E::CONSISTENCY, mode);
        let creating = member.on_demand_with(spec)?.of_entity(E::CONSISTENCY, mode);
        Ok(Self { creating, existing, handlers })
    }

    /// Returns the id of the entity's child, for example to pause or terminate it.
    pub const fn id(&self) -> &ChildId {
        self.existing.id()
    }

    /// Runs a handler that changes the entity, and creates the entity if necessary. Resolves once the change is stored.
    pub fn write<H, A: Json, R: Json, X: Json>(&self, _handler: H, args: A) -> Call<'_, E, R, X>
    where
        H: AsyncFn(&mut E, A, &mut Context<E>) -> Result<R, X> + 'static,
    {
        self.call::<H, A, R, X>(args, true)
    }

    /// Runs a handler that only reads. Returns [`EntityError::Missing`] if the entity does not exist.
    pub fn read<H, A: Json, R: Json, X: Json>(&self, _handler: H, args: A) -> Call<'_, E, R, X>
    where
        H: AsyncFn(&E, A, &Context<E>) -> Result<R, X> + 'static,
    {
        self.call::<H, A, R, X>(args, false)
    }

    #[expect(clippy::needless_pass_by_value, reason = "callers pass what the handler takes")]
    fn call<H: 'static, A: Json, R, X>(&self, args: A, is_write: bool) -> Call<'_, E, R, X> {
        let unlisted =
            || format!("`{}` is not listed in `Entity::handlers`", std::any::type_name::<H>());
        let request = self.handlers.by_function::<H>().ok_or_else(unlisted).and_then(|handler| {
            let (args, _) = round_trip(&args, "the argument", VALUE_BYTES)?;
            Ok(Request {
                name: handler.name.into(),
                args,
                key: None,
                stale: false,
                trace: Caller::default(),
            })
        });
        let child = if is_write { &self.creating } else { &self.existing };
        Call { child, request, is_write, within: DEFAULT_TIMEOUT, types: PhantomData }
    }
}

/// A request to an entity. Await it to get the handler's reply `R`, or an [`EntityError`] with its error `X`.
///
/// # Cancel safety
/// If the future is dropped, a write may or may not be applied.
#[must_use = "the request is not sent until this is awaited"]
pub struct Call<'a, E: Entity, R, X> {
    child: &'a ChildRef<EntityKind<E>>,
    request: Result<Request, String>,
    is_write: bool,
    within: Duration,
    types: PhantomData<fn() -> (R, X)>,
}

impl<E: Entity, R: Json, X: Json> Call<'_, E, R, X> {
    /// Sets an idempotency key of 1 to 256 bytes, such as an order number. It makes the write safe to repeat.
    ///
    /// A successful write stores its key and its reply for [`Entity::KEY_LIFETIME`]. A repetition in that time returns
    /// the same reply and runs no handler. A different request with the same key is not applied. A write that fails does
    /// not use up its key, and a read ignores it.
    pub fn key(mut self, key: impl fmt::Display) -> Self {
        let key = key.to_string();
        if !(1..=KEY_BYTES).contains(&key.len()) {
            self.request =
                Err(format!("its key has {} bytes, but needs 1 to {KEY_BYTES}", key.len()));
        } else if let Ok(request) = &mut self.request {
            request.key = Some(key);
        }
        self
    }

    /// Lets a read return an outdated value instead of waiting for the backend. A write ignores this.
    ///
    /// The read sees the state that the instance has last stored. It still needs a running instance that this member can reach.
    pub const fn stale(mut self) -> Self {
        if let Ok(request) = &mut self.request {
            request.stale = !self.is_write;
        }
        self
    }

    /// Sets the timeout, which includes the time to wake or move the entity. The default is 5 s.
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.within = timeout;
        self
    }

    async fn send(self) -> Result<R, EntityError<X>> {
        let Self { child, request, is_write, within, .. } = self;
        let request =
            Request { trace: Caller::current(), ..request.map_err(EntityError::invalid)? };
        if CURRENT.try_with(|it| it == child.id()).unwrap_or(false) {
            let reason = "a handler cannot call its own entity: call the method directly";
            return Err(EntityError::invalid(reason.to_owned()));
        }
        let response = child.call(&request).within(within).replied().await;
        let unusable = |error| format!("the response cannot be decoded: {error}");
        let unknown = |reason| {
            if is_write {
                EntityError::Unknown { reason }
            } else {
                EntityError::NotApplied { reason, is_retryable: true }
            }
        };
        match response.map_err(|error| EntityError::of_call(&error, is_write))?.reply {
            Response::Ok(json) => {
                serde_json::from_str(json.get()).map_err(unusable).map_err(unknown)
            }
            Response::Rejected(json) => Err(serde_json::from_str(json.get())
                .map_or_else(|it| EntityError::invalid(unusable(it)), EntityError::Rejected)),
            Response::Missing => Err(EntityError::Missing),
            Response::NotApplied { reason, retryable } => {
                Err(EntityError::NotApplied { reason, is_retryable: retryable })
            }
            Response::Unknown(reason) => Err(unknown(reason)),
        }
    }
}

impl<'a, E: Entity, R: Json, X: Json> IntoFuture for Call<'a, E, R, X> {
    type Output = Result<R, EntityError<X>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl<E: Entity> Clone for EntityRef<E> {
    fn clone(&self) -> Self {
        let handlers = Arc::clone(&self.handlers);
        Self { creating: self.creating.clone(), existing: self.existing.clone(), handlers }
    }
}

impl<E: Entity> fmt::Debug for EntityRef<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntityRef").field(self.id()).finish()
    }
}

impl<E: Entity, R, X> fmt::Debug for Call<'_, E, R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("id", self.child.id()).finish_non_exhaustive()
    }
}
