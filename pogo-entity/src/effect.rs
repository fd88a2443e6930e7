//! What an effect knows about itself, and the signatures that it can have.

use std::{fmt, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::id::ChildId;
use pogo_runtime::Supervisor;

use crate::{context::name_in, protocol::channel::UniqueId};

/// Identifies an [effect](crate::Context::effect), and is the same in each of its attempts.
///
/// It is displayed as 32 hexadecimal digits. Pass that to the other system as an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EffectId(pub(crate) UniqueId);

impl fmt::Display for EffectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The context of one attempt of an [effect](crate::Context::effect). An effect can take it instead of its [`EffectId`].
#[derive(Clone)]
pub struct EffectContext {
    pub(crate) id: EffectId,
    pub(crate) kind: &'static str,
    pub(crate) entity: ChildId,
    pub(crate) supervisor: Supervisor<()>,
    pub(crate) age: Duration,
}

impl EffectContext {
    /// Returns the effect's idempotency key.
    pub const fn id(&self) -> EffectId {
        self.id
    }

    /// Returns the name of the entity that has started the effect.
    pub fn entity_name(&self) -> &str {
        name_in(&self.entity, self.kind)
    }

    /// Returns the id of that entity's child, which is `KIND/name`.
    pub const fn entity_id(&self) -> &ChildId {
        &self.entity
    }

    /// Returns the time from the handler that started the effect to the beginning of this attempt.
    ///
    /// It includes the wait for [earlier effects](crate::Entity::EFFECT_CONCURRENCY), and continues through moves and restarts. It
    /// depends on the wall clocks of the members. To give up after some time, return `Ok` once the age exceeds that.
    pub const fn age(&self) -> Duration {
        self.age
    }

    /// Returns this member. An effect runs beside the handlers, so it can call any entity, including its own.
    pub const fn supervisor(&self) -> &Supervisor<()> {
        &self.supervisor
    }
}

impl fmt::Debug for EffectContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EffectContext")
            .field("id", &self.id)
            .field("entity", &self.entity)
            .field("age", &self.age)
            .finish_non_exhaustive()
    }
}

/// An `async fn(&S, A, EffectId) -> Result<R, X>`, or the same with an [`EffectContext`] as its last parameter.
///
/// `Shape` only tells these cases apart.
#[diagnostic::on_unimplemented(
    message = "this function is not an effect with the argument `{A}`",
    label = "it needs the signature `async fn(&Shared, {A}, EffectId) -> Result<R, X>`",
    note = "the last parameter can also be an `EffectContext`"
)]
pub trait EffectSignature<S: ?Sized, A, R, Shape: ?Sized>: 'static {}

#[diagnostic::do_not_recommend]
impl<S: ?Sized, A, R, X, F> EffectSignature<S, A, R, X> for F where
    F: AsyncFn(&S, A, EffectId) -> Result<R, X> + 'static
{
}

#[diagnostic::do_not_recommend]
impl<S: ?Sized, A, R, X, F> EffectSignature<S, A, R, [X]> for F where
    F: AsyncFn(&S, A, EffectContext) -> Result<R, X> + 'static
{
}

/// An `async fn(&Shared, A, EffectContext) -> Result<R, X>` whose future is `Send`.
pub trait EffectWithContext<'a, S: ?Sized, A, R, X>: Copy + Send + Sync + 'static {
    /// Calls the function.
    fn run(self, shared: &'a S, args: A, cx: EffectContext) -> BoxFuture<'a, Result<R, X>>;
}

impl<'a, S: ?Sized + 'static, A, R, X, H, F> EffectWithContext<'a, S, A, R, X> for H
where
    H: Fn(&'a S, A, EffectContext) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<R, X>> + Send + 'a,
{
    fn run(self, shared: &'a S, args: A, cx: EffectContext) -> BoxFuture<'a, Result<R, X>> {
        Box::pin(self(shared, args, cx))
    }
}
