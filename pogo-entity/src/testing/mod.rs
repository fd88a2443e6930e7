//! Tests the methods of an entity without a cluster.
//!
//! The methods are ordinary ones, so a test calls them directly, and passes a [`TestContext`] as their context:
//!
//! ```
//! # mod pogo { pub use {pogo_entity as entity, pogo_macros::entity}; }
//! use std::time::Duration;
//!
//! use pogo::entity::{Context, testing::TestContext};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Session;
//!
//! #[pogo::entity(kind = "session")]
//! impl Session {
//!     fn touch(&mut self, cx: &mut Context<Self>) {
//!         cx.set_alarm(Duration::from_secs(60));
//!     }
//!
//!     fn alarm(&mut self, cx: &mut Context<Self>) {
//!         cx.delete();
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> anyhow::Result<()> {
//! let mut session = Session;
//! let mut cx = TestContext::named("ada", ())?;
//! session.touch(&mut cx);
//! assert_eq!(cx.alarm_time(), Some(cx.now() + Duration::from_secs(60)));
//! cx.run_alarm(&mut session).await?;
//! assert!(cx.is_deleted());
//! # Ok(())
//! # }
//! ```
//!
//! A write behaves as on a member. If it returns `Err`, its changes are discarded. Otherwise the state passes through JSON, and the
//! test panics if a member would refuse to store it. The attribute does that for each method that takes a context. Call any other
//! method, and the handlers of a hand-written entity, through [`TestContext::write`].
//!
//! No timeout or limit of the outbox applies. Use the simulator to test those, and faults.

pub(crate) mod turn;

use std::{
    fmt,
    future::pending,
    marker::PhantomData,
    mem,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pogo_core::id::ChildId;
use pogo_runtime::{ChildError, ChildKinds, ChildRunner, Exit, Supervisor};
use serde_json::value::RawValue;
use tokio::runtime::{Builder, Handle};

use self::turn::TestTurn;
use crate::{
    Context, EffectContext, EffectId, Entity, IntoMessage, Json, Response,
    context::{Changes, Host, Scope},
    definition::Definition,
    json::{self, canonical, round_trip},
    kind::Kind,
    outbox::{Item, Target},
    protocol::channel::UniqueId,
    time::Time,
    wire::VALUE_BYTES,
};

/// The start of the year 2030.
const START: Duration = Duration::from_hours(21_915 * 24);

/// An error of a [`TestContext`], or of a handler or effect that it has run.
///
/// It implements [`Error`](std::error::Error), so `?` converts it to `anyhow::Error` as well as to a [`ChildError`].
#[derive(thiserror::Error)]
#[error(transparent)]
pub struct TestError(#[from] ChildError);

impl TestError {
    /// Returns the original error, for example to downcast the error of an alarm handler.
    pub fn into_inner(self) -> ChildError {
        self.0
    }
}

impl fmt::Debug for TestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// A [`Context`] for tests, to which it dereferences. See the [module](self) for an example.
///
/// Its clock begins at the start of 2030, and moves only if the test says so. Its [supervisor](Context::supervisor) has stopped:
/// it creates references for messages, but awaiting a call returns an error.
///
/// `X` is the error type of its methods: [`TestError`] after [`named`](Self::named), and [`ChildError`] after [`new`](Self::new).
pub struct TestContext<E: Entity, X = ChildError> {
    cx: Context<E>,
    /// The number of items that have been taken from the outbox.
    items: u128,
    error: PhantomData<fn() -> X>,
}

impl<E: Entity> TestContext<E> {
    /// Creates the context of the entity `name`, with the kind's [shared value](Entity::Shared). This needs no async runtime.
    ///
    /// # Errors
    /// Returns an error if [`Entity::named`] refuses the name.
    pub fn named(
        name: impl fmt::Display,
        shared: E::Shared,
    ) -> Result<TestContext<E, TestError>, TestError> {
        Ok(TestContext::create(name, shared)?)
    }

    /// Like [`named`](Self::named), but all errors are boxed. `?` cannot convert those to `anyhow::Error`.
    ///
    /// # Errors
    /// Returns an error if [`Entity::named`] refuses the name.
    pub fn new(name: impl fmt::Display, shared: E::Shared) -> Result<Self, ChildError> {
        Self::create(name, shared)
    }
}

impl<E: Entity, X: From<ChildError>> TestContext<E, X> {
    fn create(name: impl fmt::Display, shared: E::Shared) -> Result<Self, ChildError> {
        let supervisor = stopped_supervisor()?;
        let id = E::named(&supervisor, name)?.id().clone();
        let host = Host::Test { id, now: UNIX_EPOCH + START, is_in_turn: Arc::default() };
        let scope = Scope { host, supervisor, changes: Changes::default() };
        let cx = Context { scope, definition: Definition::new(shared) };
        Ok(Self { cx, items: 0, error: PhantomData })
    }

    /// Sets the time. This does not run an alarm that becomes due.
    pub const fn set_now(&mut self, time: SystemTime) {
        if let Host::Test { now, .. } = &mut self.cx.scope.host {
            *now = time;
        }
    }

    /// Lets `time` pass, as [`set_now`](Self::set_now) does.
    pub fn advance(&mut self, time: Duration) {
        self.set_now(self.now() + time);
    }

    /// Returns whether a method has called [`Context::delete`].
    pub const fn is_deleted(&self) -> bool {
        self.cx.scope.changes.is_deleted
    }

    /// Runs a write as a member would. Use it for a method that takes no context, or for a hand-written handler.
    ///
    /// For example, write `cx.write(&mut stock, async |stock, _| stock.take(3)).await`.
    ///
    /// # Errors
    /// Returns the error of `method`, whose changes are then discarded.
    ///
    /// # Panics
    /// Panics if a member would refuse to store the state.
    pub async fn write<R, Rejection>(
        &mut self,
        state: &mut E,
        method: impl AsyncFnOnce(&mut E, &mut Context<E>) -> Result<R, Rejection>,
    ) -> Result<R, Rejection> {
        let turn = TestTurn::begin_mut(state, &mut self.cx);
        let result = method(state, &mut self.cx).await;

        if let Some(turn) = turn {
            turn.end_mut(state, &mut self.cx, result.is_err());
        }
        result
    }

    /// Advances the time until the alarm is due, clears the alarm, and runs its handler.
    ///
    /// # Errors
    /// Returns the handler's error, and the alarm then stays set. Also returns an error if no alarm is set. A deleted entity has no
    /// alarm.
    pub async fn run_alarm(&mut self, state: &mut E) -> Result<(), X> {
        let alarm = self.alarm_time().filter(|_| !self.is_deleted());
        let due = alarm.ok_or_else(|| ChildError::from("no alarm is set"))?;

        self.set_now(self.now().max(due));
        let turn = TestTurn::begin_mut(state, &mut self.cx);
        self.cancel_alarm();
        let result = state.alarm(&mut self.cx).await;

        if let Some(turn) = turn {
            turn.end_mut(state, &mut self.cx, result.is_err());
        }
        Ok(result?)
    }

    /// Removes and returns the messages and effects that methods have added, oldest first.
    ///
    /// # Errors
    /// Returns an error if an item is invalid, such as a message with a key. In a cluster, that fails its method.
    pub fn take_outbox(&mut self) -> Result<Vec<OutboxItem<X>>, X> {
        let mut items = Vec::new();
        for outgoing in mem::take(&mut self.cx.scope.changes.outgoing) {
            let (to, item) = outgoing.map_err(|failure| ChildError::from(failure.reason))?;
            self.items += 1;
            items.push(OutboxItem { to, item, id: UniqueId(self.items), error: PhantomData });
        }
        Ok(items)
    }

    /// Makes one attempt of an effect, and returns the value in its `Ok`. Its [age](EffectContext::age) follows this clock.
    ///
    /// # Errors
    /// Returns an error if the effect fails, if its result is not an `R`, or if the item is a message.
    pub async fn run_effect<R: Json>(&self, effect: &OutboxItem<X>) -> Result<R, X> {
        Ok(self.attempt_effect(effect).await?)
    }

    async fn attempt_effect<R: Json>(&self, effect: &OutboxItem<X>) -> Result<R, ChildError> {
        let OutboxItem { to, item, id, .. } = effect;
        let now = Time::from(self.now());
        let cx = EffectContext {
            id: EffectId(*id),
            kind: E::KIND,
            entity: self.id().clone(),
            supervisor: self.supervisor().clone(),
            age: now.since(item.since.unwrap_or(now)),
        };

        let kind = &self.cx.definition;
        let index = kind.table().effect(&item.name).filter(|_| to.runs_effect());
        let attempt = index.and_then(|index| kind.run_effect(index, &item.args, cx));
        let result = attempt.ok_or("the item is not an effect of this kind")?.await;
        Ok(json::decode(&result.map_err(|failure| failure.reason)?)?)
    }

    /// Runs the [result handler](crate::Outgoing::then) of an item, with its value and with `result`.
    ///
    /// The result of a message is a [`Delivery`](crate::Delivery), and that of an effect is the value in its `Ok`.
    ///
    /// # Errors
    /// Returns an error if the item has no result handler, or if that takes another type.
    pub async fn handle_result<T: Json>(
        &mut self,
        state: &mut E,
        item: &OutboxItem<X>,
        result: T,
    ) -> Result<(), X> {
        Ok(self.run_result_handler(state, &item.item, result).await?)
    }

    async fn run_result_handler<T: Json>(&mut self, state: &mut E, item: &Item, result: T) -> Exit {
        let then = item.then.as_ref().ok_or("the item has no result handler")?;
        let kind = Arc::clone(&self.cx.definition);
        let handler = kind.table().handler(&then.name).ok_or("the item is of another kind")?;
        let code = kind.handlers.methods.get(handler.index).ok_or("the handler has no code")?;

        let (result, _) =
            round_trip(&result, "the result", VALUE_BYTES).map_err(|failure| failure.reason)?;
        let args = then.arguments(&result, handler.parameters())?;
        let arguments = handler.arguments(&args).map_err(|failure| failure.reason)?;

        let turn = TestTurn::begin_mut(state, &mut self.cx);
        let response = code(state, arguments.ignoring(E::REMOVED_FIELDS), &mut self.cx).await;
        let failure = match response {
            Ok(Response::Ok(_)) => None,
            Ok(other) => Some(other.into_failure()),
            Err(failure) => Some(failure),
        };

        if let Some(turn) = turn {
            turn.end_mut(state, &mut self.cx, failure.is_some());
        }
        failure.map_or(Ok(()), |failure| Err(failure.reason.into()))
    }
}

impl<E: Entity, X> Deref for TestContext<E, X> {
    type Target = Context<E>;

    fn deref(&self) -> &Context<E> {
        &self.cx
    }
}

impl<E: Entity, X> DerefMut for TestContext<E, X> {
    fn deref_mut(&mut self) -> &mut Context<E> {
        &mut self.cx
    }
}

impl<E: Entity, X> fmt::Debug for TestContext<E, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestContext").field("id", self.id()).finish_non_exhaustive()
    }
}

/// A message or an effect that a method has added to the outbox of a [`TestContext`]. `X` is that context's error type.
pub struct OutboxItem<X = ChildError> {
    to: Target,
    item: Item,
    id: UniqueId,
    error: PhantomData<fn() -> X>,
}

impl<X> OutboxItem<X> {
    /// Returns the receiver of a message, or `None` for an effect.
    pub const fn receiver(&self) -> Option<&ChildId> {
        self.to.receiver()
    }

    /// Returns the name of the receiver's handler, or of the effect.
    pub fn name(&self) -> &str {
        &self.item.name
    }

    /// Decodes the argument of an effect, or the arguments of a message. Several required arguments are a tuple.
    ///
    /// # Errors
    /// Returns an error if they have another type.
    pub fn args<A: Json>(&self) -> Result<A, X>
    where
        X: From<ChildError>,
    {
        Ok(json::decode(&self.item.args).map_err(ChildError::from)?)
    }

    /// Returns whether this is a message with the receiver, the handler and the arguments of `call`, such as `bob.credit(5)`.
    ///
    /// Arguments are compared as JSON, so two equal `HashSet`s can differ.
    pub fn is_message<'a, T: Entity, R, Rejection>(
        &self,
        call: impl IntoMessage<'a, T, R, Rejection>,
    ) -> bool {
        let json = |args: &RawValue| canonical(args).unwrap_or_else(|_| args.get().to_owned());
        call.into().raw.into_message().is_ok_and(|(to, item)| {
            matches!(to, Target::Entity { id, .. } if Some(&id) == self.receiver())
                && item.name == self.item.name
                && json(&item.args) == json(&self.item.args)
        })
    }
}

impl<X> Clone for OutboxItem<X> {
    fn clone(&self) -> Self {
        Self { to: self.to.clone(), item: self.item.clone(), id: self.id, error: PhantomData }
    }
}

impl<X> fmt::Debug for OutboxItem<X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutboxItem")
            .field("receiver", &self.receiver())
            .field("name", &self.name())
            .field("args", &format_args!("{}", self.item.args))
            .finish_non_exhaustive()
    }
}

/// Returns the handle of a member that has never joined a cluster.
fn stopped_supervisor() -> Result<Supervisor<()>, ChildError> {
    let runtime = match Handle::try_current() {
        Ok(current) => current,
        Err(_) => Builder::new_current_thread().enable_time().build()?.handle().clone(),
    };

    let runner = ChildRunner::new(ChildKinds::default(), runtime);
    let (_, driver) = runner.with_supervisor(|_| Box::pin(pending()));
    Ok(driver.supervisor())
}
