//! The API with which a handler adds messages and effects to its entity's outbox.

use std::{borrow::Borrow, fmt, marker::PhantomData};

use crate::{
    Call, Context, Delivery, Entity, Json, Reply,
    error::Failure,
    json::round_trip,
    outbox::{Item, ResultHandler, Target},
    protocol::channel::UniqueId,
    space,
};

/// Identifies an [effect](Context::effect), and is the same in each of its attempts.
///
/// It is displayed as 32 hexadecimal digits. Pass that to the other system as an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EffectId(pub(crate) UniqueId);

/// A message or effect that has been added to the outbox. Its result is a `T`.
pub struct Outgoing<'a, E: Entity, T> {
    cx: &'a mut Context<E>,
    result: PhantomData<fn() -> T>,
}

impl<E: Entity> Context<E> {
    /// Sends a [write](crate::EntityRef::write) to another entity, or to this one, once this handler's changes are stored.
    ///
    /// The message takes effect exactly once, and after this entity's earlier messages to the same receiver. Pogo retries it
    /// for as long as necessary, so the call's timeout is ignored. Use [`then`](Outgoing::then) to receive its result.
    ///
    /// None of this handler's changes are applied if the outbox is full, or if the call is invalid, is a read or has a key.
    pub fn send<T: Entity, R: Json, X: Json>(
        &mut self,
        call: Call<'_, T, R, X>,
    ) -> Outgoing<'_, E, Delivery<R, X>> {
        self.add(call.into_message())
    }

    /// Starts an outside effect, such as a payment or a mail, once this handler's changes are stored.
    ///
    /// The function must be [listed](crate::Handlers::effect). It runs beside the entity's handlers and its other effects. It
    /// runs again after an error, a panic, a [timeout](Entity::EFFECT_TIMEOUT), a move or a crash. Return a final refusal,
    /// such as a declined card, inside `Ok`. Use [`then`](Outgoing::then) to receive that value.
    ///
    /// None of this handler's changes are applied if the outbox is full or the argument is invalid.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass what the function takes")]
    pub fn effect<F, S: ?Sized, A: Json, R: Json, X>(
        &mut self,
        _function: F,
        args: A,
    ) -> Outgoing<'_, E, R>
    where
        F: AsyncFn(&S, A, EffectId) -> Result<R, X> + 'static,
        E::Shared: Borrow<S>,
    {
        let item = self.handlers.name_of::<F>().and_then(|name| {
            let (args, _) = round_trip(&args, "the effect's argument", space::TARGET_BYTES)?;
            Ok((Target::Effect(name.into()), Item { name: name.into(), args, then: None }))
        });
        self.add(item)
    }

    fn add<T>(&mut self, item: Result<(Target, Item), Failure>) -> Outgoing<'_, E, T> {
        self.outgoing.push(item);
        Outgoing { cx: self, result: PhantomData }
    }
}

impl<E: Entity, T> Outgoing<'_, E, T> {
    /// Passes `context` and the result to a write handler of the sender, whose changes take effect exactly once.
    ///
    /// Like any write, that handler starts from the default state if the entity has been deleted. If it panics or
    /// [times out](Entity::HANDLER_TIMEOUT), it is retried, and later messages to the same receiver wait.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass what the handler takes")]
    pub fn then<H, C: Json>(self, _handler: H, context: C)
    where
        H: AsyncFn(&mut E, (C, T), &mut Context<E>) -> Reply<()> + 'static,
    {
        let Context { outgoing, handlers, .. } = self.cx;
        let completed = outgoing.pop().map(|last| {
            let (to, item) = last?;
            let name = handlers.name_of::<H>()?.into();
            let (context, _) =
                round_trip(&context, "the result handler's context", space::TARGET_BYTES)?;
            Ok((to, Item { then: Some(ResultHandler { name, context }), ..item }))
        });
        outgoing.extend(completed);
    }
}

impl fmt::Display for EffectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<E: Entity, T> fmt::Debug for Outgoing<'_, E, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").finish_non_exhaustive()
    }
}
