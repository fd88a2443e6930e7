//! The [`Child`] and [`Callable`] traits, which applications implement to define supervised work.

use std::{any::TypeId, error::Error, future::Future, marker::PhantomData};

use pogo_core::{
    node::{AllowList, MissingState},
    spec::TypedKind,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{context::ChildContext, entity_support::EntitySettings};

/// The error returned by a child. Any error converts to it with `?`, and so does a string:
/// `Err("no route".into())`.
pub type ChildError = Box<dyn Error + Send + Sync>;

/// The result of one run of a child. `Ok` means that the child completed, unless it had been asked
/// to stop. After `Err` or a panic, the child is restarted with exponential backoff, if its restart setting
/// allows that.
pub type Exit = Result<(), ChildError>;

/// The implementation of one kind of child.
///
/// Each member that registers the kind holds one value of this type. All runs on that member borrow
/// it, so it can hold shared resources such as a connection pool.
///
/// # Examples
/// ```
/// # use pogo_runtime::{Child, ChildContext, Exit};
/// # use pogo_core::spec::ChildSpec;
///
/// struct Greeter;
///
/// impl Child for Greeter {
///     const KIND: &'static str = "greeter";
///     type Args = String;
///     type State = ();
///
///     async fn run(&self, name: String, cx: ChildContext) -> Exit {
///         println!("hello {name}, from {}", cx.member());
///         cx.ready();
///         cx.stopping().await;
///         Ok(())
///     }
/// }
///
/// let spec = ChildSpec::new::<Greeter>("ada", &"Ada".to_owned())?;
/// assert_eq!(spec.id.as_str(), "greeter/ada");
/// # Ok::<(), pogo_core::spec::SpecError>(())
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a kind of child",
    label = "for an entity, pass `{Self}::kind()` instead of its state",
    note = "register a function with `kind_fn`, `singleton` or `tasks`, and implement `Child` for any other type"
)]
pub trait Child: Send + Sync + 'static {
    /// The name of the kind. It must be the same on every member that registers it.
    const KIND: &'static str;

    /// The arguments of one child. They are stored as JSON so that operators can read them.
    type Args: Serialize + DeserializeOwned + Send;

    /// The state that an instance passes to its successor. Use `()` for a stateless child.
    type State: Serialize + DeserializeOwned + Send + 'static;

    /// Returns an allow-list that restricts which children of this kind run on this member. The
    /// default, `None`, allows all of them.
    ///
    /// The list is published when the member joins, so excluded children are placed on other
    /// members (R28). If it changes, call
    /// [`refresh_allow_lists`](crate::Supervisor::refresh_allow_lists).
    #[doc(alias = "only")]
    fn allow_list(&self) -> Option<AllowList> {
        None
    }

    /// Returns what a child of this kind does if its latest checkpoint cannot be found.
    ///
    /// With the default, `None`, a strict or quorum child waits until a snapshot is restored or an operator
    /// [lets it start empty](crate::Supervisor::choose_state). An available child starts, and
    /// [`ChildContext::has_lost_state`] is true.
    fn on_missing_state(&self) -> Option<MissingState> {
        None
    }

    /// Returns the settings of the kind, if its children are entities.
    #[doc(hidden)]
    fn entity_settings(&self) -> Option<EntitySettings> {
        None
    }

    /// Checks whether this member can run a child with these arguments. Called before each start
    /// attempt, and before a child is moved here. It should be quick and have no side effects.
    ///
    /// # Errors
    /// An error prevents the move, or ends the attempt as
    /// [`Unstartable`](pogo_core::node::ExitReason::Unstartable). The child is then placed on another
    /// eligible member if there is one, and the check is repeated every 30 seconds.
    fn accepts(&self, _args: &Self::Args) -> Result<(), ChildError> {
        Ok(())
    }

    /// Runs one child. It should return when its work is done or [`ChildContext::stopping`]
    /// resolves.
    ///
    /// Call [`ChildContext::ready`] once the child has initialized. Until then it is starting, and the run fails after
    /// the [start timeout](crate::Builder::start_timeout).
    ///
    /// A panic fails the run like an `Err`. The current call returns [`CallError::Panicked`](crate::CallError::Panicked),
    /// and the next run inherits the last checkpoint.
    ///
    /// # Cancel safety
    /// The future is dropped at an await point if the child's grace period expires.
    fn run(
        &self,
        args: Self::Args,
        cx: ChildContext<Self::State>,
    ) -> impl Future<Output = Exit> + Send;
}

/// A kind of child that handles requests, which it receives from
/// [`ChildContext::next_request`].
pub trait Callable: Child {
    /// The request type. It is sent as JSON between members.
    type Request: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// The reply type. It is sent as JSON between members.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// Identifies the types that accept each other's local calls. They must have the same request and reply types.
    #[doc(hidden)]
    fn protocol() -> TypeId {
        TypeId::of::<Self>()
    }
}

/// The type that [`ChildSpec::new`](pogo_core::spec::ChildSpec::new) infers for its parameter `R`.
#[derive(Debug)]
pub enum ChildTrait {}

impl<C: Child> TypedKind<ChildTrait> for PhantomData<C> {
    const KIND: &'static str = C::KIND;
    type Args = C::Args;
}
