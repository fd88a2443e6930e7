//! References to entities, and the requests that callers send through them.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{id::ChildId, node::StartChildError, spec::ChildSpec};
use pogo_runtime::{
    Supervisor,
    internal::{self, with_protocol},
};

use crate::{
    Cause, Context, Entity, EntityError, EntityKind, Handlers, Json, Request, Response, Watch,
    error::Failure,
    json::round_trip,
    kind::Settings,
    reference::{RawCall, Reference},
    table::Function,
    wire::VALUE_BYTES,
};

/// A reference to an entity that implements [`Entity`] by hand. [`Entity::named`] creates it, and it is cheap to clone.
///
/// The attribute generates a typed reference instead, such as `WalletRef`. `WalletRef::from(&entity_ref)` converts this one.
pub struct EntityRef<E: Entity> {
    id: ChildId,
    pub(crate) inner: Arc<Reference>,
    entity: PhantomData<fn() -> E>,
}

impl<E: Entity> EntityRef<E> {
    pub(crate) fn new<B>(member: &Supervisor<B>, spec: ChildSpec) -> Result<Self, StartChildError> {
        let id = spec.id.clone();
        let children = [
            with_protocol(member.on_demand_with::<EntityKind<E>>(spec.clone())?),
            with_protocol(member.child_ref::<EntityKind<E>>(id.clone())),
        ];

        let table = Handlers::<E>::of_entity().table;
        let inner =
            Reference::new(internal::detached(member), children, spec, Settings::of::<E>(), table)?;
        Ok(Self { id, inner, entity: PhantomData })
    }

    /// Returns the id of the entity's child, for example to pause or terminate it.
    pub const fn id(&self) -> &ChildId {
        &self.id
    }

    /// Runs a handler that changes the entity, and creates the entity if necessary. Resolves once the change is stored.
    ///
    /// The write is applied at most once. If a crash hides its outcome, the call asks for that until its timeout. See also
    /// [`Entity::REPEATABLE`].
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
        let request = self.inner.table.name_of(Function::of::<H>()).and_then(|name| {
            Ok(Request::new(name, round_trip(&args, "the argument", VALUE_BYTES)?.0))
        });
        Call::new(RawCall::new(&self.inner, request, is_write))
    }
}

/// A request from an [`EntityRef`]. Await it to get the handler's reply `R`, or an [`EntityError`] with its error `X`.
///
/// # Cancel safety
/// If the future is dropped, a write may or may not be applied.
#[must_use = "the request is not sent until this is awaited"]
pub struct Call<'a, E: Entity, R, X> {
    pub(crate) raw: RawCall,
    entity: PhantomData<&'a EntityRef<E>>,
    types: PhantomData<fn() -> (R, X)>,
}

impl<E: Entity, R, X> Call<'_, E, R, X> {
    pub(crate) const fn new(raw: RawCall) -> Self {
        Self { raw, entity: PhantomData, types: PhantomData }
    }
}

impl<E: Entity, R: Json, X: Json> Call<'_, E, R, X> {
    /// Sets an idempotency key of 1 to 256 bytes, such as an order number. It makes the write safe to repeat in
    /// another call, for example after the caller itself has crashed.
    ///
    /// A successful write stores its key and its reply for [10 minutes to a day](Entity::KEY_LIFETIME). A repetition in that time returns
    /// the same reply, runs no handler and renews the lifetime. A different request returns [`EntityError::KeyUsed`]. A write
    /// that fails does not use up its key, and a read ignores it.
    pub fn key(mut self, key: impl fmt::Display) -> Self {
        self.raw.set_key(key.to_string());
        self
    }

    /// Lets a read return an outdated value instead of waiting for the backend. A write ignores this.
    ///
    /// The read sees the state that the instance has last stored. It still needs a running instance that this member can reach.
    pub const fn stale(mut self) -> Self {
        self.raw.allow_stale();
        self
    }

    /// Sets the timeout, which includes the time to wake or move the entity.
    ///
    /// The default is 5 s. For a [repeatable](Entity::REPEATABLE) kind, the backend's longest failover is added to that.
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.raw.within = Some(timeout);
        self
    }

    /// Returns a stream of a read's current result, and then of each changed one. For a write, it has only an error.
    pub fn watch(self) -> Watch<R, X> {
        Watch::new(self.raw)
    }
}

pub(crate) fn decode<R: Json, X: Json>(
    response: Response,
    is_write: bool,
) -> Result<R, EntityError<X>> {
    match response {
        Response::Ok(json) => match crate::json::decode(&json) {
            Ok(reply) => Ok(reply),
            // The write has been applied, so the error must not say that nothing has changed.
            Err(error) if is_write => Err(EntityError::Unknown { reason: unusable(&error) }),
            Err(error) => {
                Err(Failure::temporary(Cause::InvalidValue, unusable(&error)).into_error())
            }
        },
        Response::Rejected(json) => Err(match crate::json::decode(&json) {
            Ok(error) => EntityError::Rejected(error),
            Err(error) => Failure::permanent(Cause::InvalidValue, unusable(&error)).into_error(),
        }),
        Response::Missing => Err(EntityError::Missing),
        Response::KeyUsed => Err(EntityError::KeyUsed),
        Response::ReplyLost => Err(EntityError::ReplyLost),
        Response::Unknown(reason) if is_write => Err(EntityError::Unknown { reason }),
        Response::Unknown(_)
        | Response::NotApplied(_)
        | Response::Resend(_)
        | Response::Cancelled(_)
        | Response::Expired(_)
        | Response::Receipt(_)
        | Response::Version(_) => Err(response.into_failure().into_error()),
    }
}

fn unusable(error: &serde_json::Error) -> String {
    format!("the response cannot be decoded: {error}")
}

impl<'a, E: Entity, R: Json, X: Json> IntoFuture for Call<'a, E, R, X> {
    type Output = Result<R, EntityError<X>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let is_write = self.raw.is_write;
        let response = self.raw.send();
        Box::pin(async move { decode(response.await, is_write) })
    }
}

impl<E: Entity> Clone for EntityRef<E> {
    fn clone(&self) -> Self {
        Self { id: self.id.clone(), inner: Arc::clone(&self.inner), entity: PhantomData }
    }
}

impl<E: Entity> fmt::Debug for EntityRef<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntityRef").field(self.id()).finish()
    }
}

impl<E: Entity, R, X> fmt::Debug for Call<'_, E, R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("id", self.raw.entity.id()).finish_non_exhaustive()
    }
}
