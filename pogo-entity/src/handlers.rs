//! The table of an entity's handlers, which erases their types.

use std::{any::TypeId, fmt};

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    Context, Entity, Response,
    wire::{VALUE_BYTES, round_trip},
};

/// An argument, reply or error of a handler. Every owned type with serde's two traits implements it.
pub trait Json: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Json for T {}

/// An `async fn(&mut self, A, &mut Context<Self>) -> Reply<R, X>` whose future is `Send`.
pub trait WriteHandler<'a, E: Entity, A, R, X>: Copy + Send + Sync + 'static {
    /// Calls the function.
    fn run(self, state: &'a mut E, args: A, cx: &'a mut Context<E>) -> BoxFuture<'a, Result<R, X>>;
}

impl<'a, E: Entity, A, R, X, H, F> WriteHandler<'a, E, A, R, X> for H
where
    H: Fn(&'a mut E, A, &'a mut Context<E>) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<R, X>> + Send + 'a,
{
    fn run(self, state: &'a mut E, args: A, cx: &'a mut Context<E>) -> BoxFuture<'a, Result<R, X>> {
        Box::pin(self(state, args, cx))
    }
}

/// An `async fn(&self, A, &Context<Self>) -> Reply<R, X>` whose future is `Send`.
pub trait ReadHandler<'a, E: Entity, A, R, X>: Copy + Send + Sync + 'static {
    /// Calls the function.
    fn run(self, state: &'a E, args: A, cx: &'a Context<E>) -> BoxFuture<'a, Result<R, X>>;
}

impl<'a, E: Entity, A, R, X, H, F> ReadHandler<'a, E, A, R, X> for H
where
    H: Fn(&'a E, A, &'a Context<E>) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<R, X>> + Send + 'a,
{
    fn run(self, state: &'a E, args: A, cx: &'a Context<E>) -> BoxFuture<'a, Result<R, X>> {
        Box::pin(self(state, args, cx))
    }
}

type Code<E> = Box<
    dyn for<'a> Fn(&'a mut E, &'a RawValue, &'a mut Context<E>) -> BoxFuture<'a, Response>
        + Send
        + Sync,
>;

pub(crate) struct Handler<E: Entity> {
    pub(crate) name: &'static str,
    pub(crate) is_write: bool,
    /// Every function has a type of its own, with which a caller finds the name.
    function: TypeId,
    pub(crate) code: Code<E>,
}

/// The handlers of an entity. See [`Entity::handlers`].
///
/// A handler takes one argument. Use `()` for none, and a tuple or struct for several. Its name must stay the same across
/// releases. To rename it, list it under both names: callers send the first.
pub struct Handlers<E: Entity>(Vec<Handler<E>>);

impl<E: Entity> Handlers<E> {
    pub(crate) fn of_entity() -> Self {
        E::handlers(Self(Vec::new()))
    }

    /// Adds a handler that changes the entity, and creates it if necessary.
    #[must_use]
    pub fn write<H, A: Json, R: Json, X: Json>(mut self, name: &'static str, handler: H) -> Self
    where
        H: for<'a> WriteHandler<'a, E, A, R, X>,
    {
        let code: Code<E> = Box::new(move |state, args, cx| {
            Box::pin(respond(args, move |args| handler.run(state, args, cx)))
        });
        self.0.push(Handler { name, is_write: true, function: TypeId::of::<H>(), code });
        self
    }

    /// Adds a handler that only reads. It does not run if the entity does not exist.
    #[must_use]
    pub fn read<H, A: Json, R: Json, X: Json>(mut self, name: &'static str, handler: H) -> Self
    where
        H: for<'a> ReadHandler<'a, E, A, R, X>,
    {
        let code: Code<E> = Box::new(move |state, args, cx| {
            let (state, cx) = (&*state, &*cx);
            Box::pin(respond(args, move |args| handler.run(state, args, cx)))
        });
        self.0.push(Handler { name, is_write: false, function: TypeId::of::<H>(), code });
        self
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<&Handler<E>> {
        self.0.iter().find(|it| it.name == name)
    }

    pub(crate) fn by_function<H: 'static>(&self) -> Option<&Handler<E>> {
        self.0.iter().find(|it| it.function == TypeId::of::<H>())
    }

    /// Returns a name that two different handlers have.
    pub(crate) fn duplicate(&self) -> Option<&'static str> {
        let is_shadowed =
            |it: &&Handler<E>| self.by_name(it.name).is_some_and(|x| x.function != it.function);
        self.0.iter().find(is_shadowed).map(|it| it.name)
    }
}

/// Decodes the arguments, runs the handler and encodes its result.
async fn respond<'a, A: Json, R: Json, X: Json>(
    args: &RawValue,
    handler: impl FnOnce(A) -> BoxFuture<'a, Result<R, X>>,
) -> Response {
    let args = match serde_json::from_str(args.get()) {
        Ok(args) => args,
        Err(error) => return Response::invalid(format!("invalid arguments: {error}")),
    };
    let response = match handler(args).await {
        Ok(reply) => round_trip(&reply, "the reply", VALUE_BYTES).map(|it| Response::Ok(it.0)),
        Err(error) => {
            round_trip(&error, "the error", VALUE_BYTES).map(|it| Response::Rejected(it.0))
        }
    };
    response.unwrap_or_else(Response::invalid)
}

impl<E: Entity> fmt::Debug for Handlers<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|it| it.name)).finish()
    }
}
