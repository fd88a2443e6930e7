//! The API with which a handler adds messages and effects to its entity's outbox.

use std::{borrow::Borrow, fmt, marker::PhantomData};

use crate::{
    Call, Context, Delivery, EffectSignature, Entity, Json, ResultFunction, WriteCall,
    context::Changes,
    error::Failure,
    json::round_trip,
    outbox::{Item, ResultHandler, Target},
    space,
    table::Function,
    trace::StoredTrace,
};

/// A message or effect that has been added to the outbox. Its result is a `T`.
pub struct Outgoing<'a, E: Entity, T> {
    cx: &'a mut Context<E>,
    result: PhantomData<fn() -> T>,
}

/// A write that [`Context::send`] accepts.
#[diagnostic::on_unimplemented(
    message = "only a write can be sent as a message",
    label = "pass the call of a method that takes `&mut self`, without `.await`"
)]
pub trait IntoMessage<'a, T: Entity, R, X>: Into<Call<'a, T, R, X>> {}

#[diagnostic::do_not_recommend]
impl<'a, T: Entity, R, X> IntoMessage<'a, T, R, X> for Call<'a, T, R, X> {}
#[diagnostic::do_not_recommend]
impl<T: Entity, R, X> IntoMessage<'_, T, R, X> for WriteCall<T, R, X> {}

impl<E: Entity> Context<E> {
    /// Sends a write, such as `receiver.credit(5)`, to another entity, or to this one, once this handler's changes are stored.
    ///
    /// The message takes effect exactly once, and after this entity's earlier messages to the same receiver. Pogo retries it
    /// for as long as necessary, so the call's timeout is ignored. Use [`then`](Outgoing::then) to receive its result.
    ///
    /// Without a result handler, a message whose handler panics is retried for about an hour. If it still fails, or if its
    /// receiver rejects it, it is *parked*: this entity keeps it and is unhealthy, until an operator
    /// [retries](crate::pending::retry_item) or drops it. Later messages overtake a parked one.
    ///
    /// None of this handler's changes are applied if the outbox is full, or if the call is invalid, is a read or has a key. The
    /// outbox holds 128 KiB for each receiver or effect, and 384 KiB in all.
    pub fn send<'a, T: Entity, R: Json, X: Json>(
        &mut self,
        call: impl IntoMessage<'a, T, R, X>,
    ) -> Outgoing<'_, E, Delivery<R, X>> {
        self.add(call.into().raw.into_message())
    }

    /// Starts an outside effect, such as a payment or a mail, once this handler's changes are stored.
    ///
    /// The function is an `async fn(&Shared, A, EffectId) -> Result<R, X>` in the entity's block, and is named as
    /// `Self::function`. An entity without the attribute must [list](crate::Handlers::effect) it. Its last parameter can instead be an
    /// [`EffectContext`](crate::EffectContext), which also has its entity, its age and the supervisor.
    ///
    /// It waits until the effects of the same function from earlier writes have succeeded, unless the function has the attribute
    /// `#[handler(unordered)]` or is listed as [unordered](crate::Handlers::unordered).
    ///
    /// It runs beside the entity's handlers and, up to [`Entity::EFFECT_CONCURRENCY`], its other effects. It can run more than once, so
    /// pass its [`EffectId`](crate::EffectId) to the other system as an idempotency key. Use [`then`](Outgoing::then) to receive the value in its `Ok`.
    ///
    /// A planned move waits until the results of the effects in progress are stored, and no further effect begins meanwhile.
    ///
    /// After an error, a panic or a [timeout](Entity::EFFECT_TIMEOUT), it is retried without a limit: after about 1, 2 and 4 s, and
    /// so on up to 60 s. The error is logged, and makes the entity unhealthy. So return a final refusal, such as a declined card,
    /// inside `Ok`. To give up after some time, return `Ok` once its [age](crate::EffectContext::age) exceeds that.
    ///
    /// None of this handler's changes are applied if the outbox is full or the argument is invalid.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass what the function takes")]
    pub fn effect<F, S: ?Sized, A: Json, R: Json, Shape: ?Sized>(
        &mut self,
        _function: F,
        args: A,
    ) -> Outgoing<'_, E, R>
    where
        F: EffectSignature<S, A, R, Shape>,
        E::Shared: Borrow<S>,
    {
        let item = self.definition.handlers.table.name_of(Function::of::<F>()).and_then(|name| {
            let (args, _) = round_trip(&args, "the effect's argument", space::TARGET_BYTES)?;
            let item = Item { since: Some(self.now().into()), ..Item::new(name.into(), args) };
            Ok((Target::Effect(name.into()), item))
        });

        self.add(item)
    }

    fn add<T>(&mut self, item: Result<(Target, Item), Failure>) -> Outgoing<'_, E, T> {
        let traced = item.map(|(to, item)| (to, Item { trace: StoredTrace::current(), ..item }));
        self.scope.changes.outgoing.push(traced);
        Outgoing { cx: self, result: PhantomData }
    }
}

impl<E: Entity, T> Outgoing<'_, E, T> {
    /// Passes `value` and the result to a method of the sender, whose changes take effect exactly once.
    ///
    /// For `then(Self::settle, cents)` after a message, write `fn settle(&mut self, cents: u64, result: Delivery<R, X>)`. After an
    /// effect, the result is the value in its `Ok`. If `value` is `()`, the method can omit that parameter.
    ///
    /// That method is a write like any other, so keep it private if callers must not use it.
    ///
    /// Like any write, that handler starts from the default state if the entity has been deleted. If it panics,
    /// [times out](Entity::HANDLER_TIMEOUT) or cannot decode the result, the result is *parked* in the outbox. Only the handler is
    /// then retried, and later results can overtake it.
    #[expect(clippy::needless_pass_by_value, reason = "callers pass what the handler takes")]
    pub fn then<H, C: Json, Shape>(self, _handler: H, value: C)
    where
        H: ResultFunction<E, C, T, Shape>,
    {
        let name = self.cx.definition.handlers.table.name_of(Function::of::<H>());
        let handler = name.and_then(|name| {
            let (context, _) =
                round_trip(&value, "the result handler's value", space::TARGET_BYTES)?;
            Ok(ResultHandler { name: name.into(), context: H::TAKES_VALUE.then_some(context) })
        });

        self.cx.scope.changes.set_result_handler(handler);
    }
}

impl Changes {
    /// Completes the item that was added last.
    fn set_result_handler(&mut self, handler: Result<ResultHandler, Failure>) {
        let completed = self.outgoing.pop().map(|last| {
            let (to, item) = last?;
            Ok((to, Item { then: Some(handler?), ..item }))
        });
        self.outgoing.extend(completed);
    }
}

impl<E: Entity, T> fmt::Debug for Outgoing<'_, E, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").finish_non_exhaustive()
    }
}
