//! What the code that the attribute generates needs. This is not a stable API.

use std::{fmt, marker::PhantomData};

pub use pogo_core::{id::ChildId, node::StartChildError, spec::ChildSpec};
use pogo_runtime::ChildError;
pub use pogo_runtime::{Exit, Supervisor};

use crate::{
    Entity, EntityKind, EntityRef, Json, ReadCall, Request, WriteCall,
    arguments::join,
    error::Failure,
    json::{Raw, round_trip},
    reference::RawCall,
    wire::VALUE_BYTES,
};
pub use crate::{
    arguments::{Arguments, Parameters},
    handlers::encode_result as respond,
    testing::turn::TestTurn,
};

/// Calls [`Entity::kind`]. A direct call would repeat the compiler's error for each missing derive.
pub fn kind<E: Entity>(shared: E::Shared) -> EntityKind<E> {
    E::kind(shared)
}

/// Calls [`Entity::named`], for the same reason as [`kind`].
///
/// # Errors
/// Returns an error if the name is invalid.
pub fn named<E: Entity, B>(
    member: &Supervisor<B>,
    name: impl fmt::Display,
) -> Result<EntityRef<E>, StartChildError> {
    E::named(member, name)
}

/// A request whose arguments are being added.
#[derive(Debug)]
#[must_use]
pub struct NewRequest {
    name: &'static str,
    required: usize,
    values: Vec<Result<Raw, Failure>>,
}

impl NewRequest {
    /// Begins a request to a method that has this many required arguments.
    pub const fn new(name: &'static str, required: usize) -> Self {
        Self { name, required, values: Vec::new() }
    }

    /// Adds the next argument.
    pub fn encode<T: Json>(mut self, value: &T) -> Self {
        self.values.push(round_trip(value, "the argument", VALUE_BYTES).map(|(json, _)| json));
        self
    }

    /// Addresses the request to a method that takes `&mut self`.
    pub fn write<E: Entity, R, X>(self, entity: &EntityRef<E>) -> WriteCall<E, R, X> {
        WriteCall::new(RawCall::new(&entity.inner, self.finish(), true))
    }

    /// Addresses the request to a method that takes `&self`.
    pub fn read<E: Entity, R, X>(self, entity: &EntityRef<E>) -> ReadCall<E, R, X> {
        ReadCall::new(RawCall::new(&entity.inner, self.finish(), false))
    }

    fn finish(self) -> Result<Request, Failure> {
        let values = self.values.into_iter().collect::<Result<_, _>>()?;
        let args = join(values, self.required).map_err(Failure::invalid_value)?;
        if args.get().len() > VALUE_BYTES {
            return Err(Failure::too_large("the list of arguments", args.get().len(), VALUE_BYTES));
        }
        Ok(Request::new(self.name, args))
    }
}

/// Names the error type of an alias such as `Reply<T>`.
#[diagnostic::on_unimplemented(message = "`{Self}` is named like a `Result`, but is none")]
pub trait Fallible {
    /// The type in `Err`.
    type Error;
}

impl<T, X> Fallible for Result<T, X> {
    type Error = X;
}

/// Tells whether `T` is a `Result`. The inherent constant takes precedence over that of [`PlainValue`].
#[derive(Debug)]
pub struct Returned<T>(PhantomData<T>);

impl<T, X> Returned<Result<T, X>> {
    /// See the type.
    pub const IS_RESULT: bool = true;
}

/// The fallback of [`Returned`].
pub trait PlainValue {
    /// See [`Returned`].
    const IS_RESULT: bool = false;
}

impl<T> PlainValue for Returned<T> {}

/// The return type of an alarm handler.
#[diagnostic::on_unimplemented(
    message = "`alarm` must return nothing, or a `Result<(), E>` with an error type"
)]
pub trait IntoExit {
    /// Converts the value.
    ///
    /// # Errors
    /// Returns the handler's error.
    fn into_exit(self) -> Exit;

    /// Returns whether the value is an error.
    fn is_failure(&self) -> bool;
}

impl IntoExit for () {
    fn into_exit(self) -> Exit {
        Ok(())
    }

    fn is_failure(&self) -> bool {
        false
    }
}

impl<X: Into<ChildError>> IntoExit for Result<(), X> {
    fn into_exit(self) -> Exit {
        self.map_err(Into::into)
    }

    fn is_failure(&self) -> bool {
        self.is_err()
    }
}
