//! The list of an entity's handlers and effects, and the conversion of their values to and from JSON.

use std::{
    any::{Any, TypeId},
    borrow::Borrow,
    fmt,
    panic::resume_unwind,
};

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    Cause, Context, EffectContext, EffectId, EffectWithContext, Entity, Response,
    arguments::{Arguments, Parameters},
    error::Failure,
    json::{self, Raw, round_trip},
    kind::{EntityChild, Responding},
    table::{Function, Table},
    wire::VALUE_BYTES,
};

/// An argument, reply or error of a handler. Every owned type with serde's two traits implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to or from an entity",
    label = "this type needs `#[derive(Serialize, Deserialize)]`",
    note = "if it belongs to another crate, convert it to your own type or to a `String`"
)]
pub trait Json: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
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

/// An `async fn(&Shared, A, EffectId) -> Result<R, X>` whose future is `Send`.
pub trait EffectFunction<'a, S: ?Sized, A, R, X>: Copy + Send + Sync + 'static {
    /// Calls the function.
    fn run(self, shared: &'a S, args: A, id: EffectId) -> BoxFuture<'a, Result<R, X>>;
}

impl<'a, S: ?Sized + 'static, A, R, X, H, F> EffectFunction<'a, S, A, R, X> for H
where
    H: Fn(&'a S, A, EffectId) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<R, X>> + Send + 'a,
{
    fn run(self, shared: &'a S, args: A, id: EffectId) -> BoxFuture<'a, Result<R, X>> {
        Box::pin(self(shared, args, id))
    }
}

type EffectCode<S> = Box<
    dyn for<'a> Fn(&'a S, &'a RawValue, EffectContext) -> BoxFuture<'a, Result<Raw, Failure>>
        + Send
        + Sync,
>;

/// Decodes the arguments of a handler, calls it and encodes its result.
type Code<E> = Box<
    dyn for<'a> Fn(&'a mut E, Arguments<'a>, &'a mut Context<E>) -> Responding<'a> + Send + Sync,
>;

/// The [`Code`] that the attribute generates.
type MethodCode<E> = for<'a> fn(&'a mut E, Arguments<'a>, &'a mut Context<E>) -> Responding<'a>;

/// The handlers of an entity that implements [`Entity`] by hand. See [`Entity::handlers`].
///
/// A handler takes one argument. Use `()` for none, and a tuple or struct for several. Its name must stay the same across
/// releases. To rename it, list it under both names: callers send the first.
pub struct Handlers<E: Entity> {
    pub(crate) table: Table,
    /// The code for each entry of the table.
    pub(crate) methods: Vec<Code<E>>,
    pub(crate) effects: Vec<EffectCode<E::Shared>>,
    /// The type in the `Ok` of each effect.
    pub(crate) effect_results: Vec<TypeId>,
}

impl<E: Entity> Handlers<E> {
    pub(crate) fn of_entity() -> Self {
        E::handlers(Self {
            table: Table::default(),
            methods: Vec::new(),
            effects: Vec::new(),
            effect_results: Vec::new(),
        })
    }

    /// Adds a handler that changes the entity, and creates it if necessary.
    #[must_use]
    pub fn write<H, A: Json, R: Json, X: Json>(mut self, name: &'static str, handler: H) -> Self
    where
        H: for<'a> WriteHandler<'a, E, A, R, X>,
    {
        self.table.add_handler(name, Function::of::<H>(), true, None);
        self.methods.push(Box::new(move |state, mut arguments, cx| {
            Box::pin(
                async move { encode_result(handler.run(state, arguments.decode()?, cx).await) },
            )
        }));
        self
    }

    /// Adds a handler that only reads. It does not run if the entity does not exist.
    #[must_use]
    pub fn read<H, A: Json, R: Json, X: Json>(mut self, name: &'static str, handler: H) -> Self
    where
        H: for<'a> ReadHandler<'a, E, A, R, X>,
    {
        self.table.add_handler(name, Function::of::<H>(), false, None);
        self.methods.push(Box::new(move |state, mut arguments, cx| {
            Box::pin(
                async move { encode_result(handler.run(state, arguments.decode()?, cx).await) },
            )
        }));
        self
    }

    /// Adds a method from the attribute's block. It differs from a listed handler only in how its arguments are decoded.
    #[doc(hidden)]
    #[must_use]
    pub fn method<F: 'static>(
        mut self,
        _method: F,
        name: &'static str,
        is_write: bool,
        parameters: Parameters,
        call: MethodCode<E>,
    ) -> Self {
        self.table.add_handler(name, Function::of::<F>(), is_write, Some(parameters));
        self.methods.push(Box::new(call));
        self
    }

    /// Adds a function that a handler can start with [`Context::effect`]. Its name must differ from those of the handlers.
    ///
    /// Its first argument is the [shared value](Entity::Shared), or what that points to if it is an `Arc` or a `Box`.
    #[must_use]
    pub fn effect<F, S: Sync + ?Sized + 'static, A: Json, R: Json, X: fmt::Display + 'static>(
        mut self,
        name: &'static str,
        function: F,
    ) -> Self
    where
        F: for<'a> EffectFunction<'a, S, A, R, X>,
        E::Shared: Borrow<S>,
    {
        self.table.add_effect(name, Function::of::<F>());
        self.effect_results.push(TypeId::of::<R>());

        self.effects.push(Box::new(move |shared, args, cx| {
            Box::pin(async move {
                let args = decode_args(args, E::REMOVED_FIELDS)?;
                encode_effect(function.run(shared.borrow(), args, cx.id()).await)
            })
        }));
        self
    }

    /// Like [`effect`](Self::effect), for a function that takes an [`EffectContext`].
    #[must_use]
    pub fn effect_with_context<
        F,
        S: Sync + ?Sized + 'static,
        A: Json,
        R: Json,
        X: fmt::Display + 'static,
    >(
        mut self,
        name: &'static str,
        function: F,
    ) -> Self
    where
        F: for<'a> EffectWithContext<'a, S, A, R, X>,
        E::Shared: Borrow<S>,
    {
        self.table.add_effect(name, Function::of::<F>());
        self.effect_results.push(TypeId::of::<R>());

        self.effects.push(Box::new(move |shared, args, cx| {
            Box::pin(async move {
                let args = decode_args(args, E::REMOVED_FIELDS)?;
                encode_effect(function.run(shared.borrow(), args, cx).await)
            })
        }));
        self
    }

    /// Lets the effect `name` run without waiting for those of earlier writes. See [`Context::effect`].
    #[must_use]
    pub fn unordered(mut self, name: &'static str) -> Self {
        self.table.unordered_effects.push(name);
        self
    }
}

fn encode_effect<R: Json>(result: Result<R, impl fmt::Display>) -> Result<Raw, Failure> {
    match result {
        Ok(value) => Ok(round_trip(&value, "its result", VALUE_BYTES)?.0),
        Err(error) => Err(Failure::temporary(Cause::Other, error.to_string())),
    }
}

/// Has the supervisor log and count a panic like that of a task, and returns the failure for the caller.
pub(crate) fn report_panic(
    child: &EntityChild,
    handler: &str,
    panic: &(dyn Any + Send),
) -> Failure {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");

    let payload = format!("in the handler {handler:?}: {text}");
    child.spawn(async move { resume_unwind(Box::new(payload)) });
    Failure::permanent(Cause::Panicked, format!("the handler {handler:?} panicked: {text}"))
}

pub(crate) fn decode_args<A: Json>(args: &RawValue, removed: &[&str]) -> Result<A, Failure> {
    let value = json::decode(args).map_err(|error| {
        Failure::permanent(Cause::InvalidValue, format!("invalid arguments: {error}"))
    })?;

    // Ignoring a field of a newer release could change the meaning of the request.
    let Some(name) = json::ignored_field(args, &value, removed) else { return Ok(value) };
    let reason = format!(
        "an argument has the field {name:?}, which the entity's member does not know: check its spelling, or retry after \
         the rolling update; if the field has been removed, add `removed = [{name:?}]` to the entity's attribute"
    );
    Err(Failure::temporary(Cause::UnknownHandler, reason))
}

/// Returns the response for what a handler has returned.
///
/// # Errors
/// Returns an error if that is too large, or if JSON would change it.
pub fn encode_result<R: Json, X: Json>(result: Result<R, X>) -> Result<Response, Failure> {
    match result {
        Ok(reply) => {
            round_trip(&reply, "the reply", VALUE_BYTES).map(|(json, _)| Response::Ok(json))
        }
        Err(error) => {
            round_trip(&error, "the error", VALUE_BYTES).map(|(json, _)| Response::Rejected(json))
        }
    }
}

impl<E: Entity> fmt::Debug for Handlers<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table.fmt(f)
    }
}
