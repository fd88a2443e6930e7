//! Calls a handler by its name, with JSON. This is reserved for `pogo-http` and the attribute, and is not a stable API.

use std::{any::TypeId, marker::PhantomData};

use serde_json::value::RawValue;

use crate::{
    Call, Delivery, Entity, EntityRef, Handlers, Reply, Request, reference::RawCall,
    wire::VALUE_BYTES,
};

/// The limit for the arguments of a call, in bytes.
pub const ARGS_BYTES: usize = VALUE_BYTES;

/// A handler that is not private, and cannot be a result handler.
#[derive(Debug, Clone, Copy)]
pub struct PublicHandler {
    name: &'static str,
    is_write: bool,
}

impl PublicHandler {
    /// Returns the public handlers of `E`.
    pub fn all<E: Entity>() -> Vec<Self> {
        let Handlers { table, effect_results, .. } = Handlers::<E>::of_entity();
        let can_handle_result = |method: &PublicMethod| {
            method.signature.is_some_and(|signature| signature().can_handle_result(&effect_results))
        };
        let methods = E::PUBLIC_METHODS.iter().filter(|method| !can_handle_result(method));

        let handlers = methods.filter_map(|method| table.handler(method.name));
        handlers.map(|handler| Self { name: handler.name, is_write: handler.is_write }).collect()
    }

    /// Returns the handler's name in requests.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Returns whether the handler changes its entity.
    pub const fn is_write(self) -> bool {
        self.is_write
    }

    /// Returns a call with the guarantees of a typed one.
    pub fn call<E: Entity>(
        self,
        entity: &EntityRef<E>,
        args: Box<RawValue>,
    ) -> Call<'_, E, Box<RawValue>, Box<RawValue>> {
        let request = Request::new(self.name, args.into());
        Call::new(RawCall::new(&entity.inner, Ok(request), self.is_write))
    }
}

/// Makes a write with a [key](Call::key) also count as a repetition if its entity has stored the key `alias`.
pub fn with_key_alias<E: Entity, R, X>(
    mut call: Call<'_, E, R, X>,
    alias: String,
) -> Call<'_, E, R, X> {
    call.raw.set_key_alias(alias);
    call
}

/// A method in the attribute's block that is not private.
#[derive(Debug)]
pub struct PublicMethod {
    /// Its name in requests.
    pub name: &'static str,
    /// `None` if its receiver or the number of its arguments rules out a result handler.
    pub signature: Option<fn() -> Signature>,
}

/// The types that decide whether a method is a [`ResultFunction`](crate::ResultFunction).
///
/// Any code can pass a method to `then`, so only these types can prove that no code does.
#[derive(Debug)]
pub struct Signature {
    output: TypeId,
    /// The last argument, and its second element if it is a pair.
    inputs: [TypeId; 2],
    takes_delivery: bool,
}

impl Signature {
    /// Describes a method with the last argument `A`, the reply `R` and the error `X`. The values come from [`LastArgument`].
    pub fn new<A: 'static, R: 'static, X: 'static>(second: TypeId, takes_delivery: bool) -> Self {
        Self {
            output: TypeId::of::<Result<R, X>>(),
            inputs: [TypeId::of::<A>(), second],
            takes_delivery,
        }
    }

    fn can_handle_result(&self, effect_results: &[TypeId]) -> bool {
        let takes_result =
            self.takes_delivery || self.inputs.iter().any(|input| effect_results.contains(input));
        takes_result && self.output == TypeId::of::<Reply<()>>()
    }
}

/// Inspects a type, also behind an alias. The inherent items take precedence over those of [`PlainArgument`].
#[derive(Debug)]
pub struct LastArgument<T>(PhantomData<T>);

impl<T, X> LastArgument<Delivery<T, X>> {
    /// See [`PlainArgument`].
    pub const HAS_DELIVERY: bool = true;
}

impl<C, T, X> LastArgument<(C, Delivery<T, X>)> {
    /// See [`PlainArgument`].
    pub const HAS_DELIVERY: bool = true;
}

impl<C, T: 'static> LastArgument<(C, T)> {
    /// See [`PlainArgument`].
    pub fn second() -> TypeId {
        TypeId::of::<T>()
    }
}

/// The fallback of [`LastArgument`].
pub trait PlainArgument {
    /// Whether the argument is a [`Delivery`], or a pair that ends with one.
    const HAS_DELIVERY: bool = false;

    /// Returns the second element of a pair, or else the whole type.
    fn second() -> TypeId;
}

impl<T: 'static> PlainArgument for LastArgument<T> {
    fn second() -> TypeId {
        TypeId::of::<T>()
    }
}
