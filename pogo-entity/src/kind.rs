//! A kind of entity without its type.
//!
//! The runner, the relay and the callers use only these items, so they are compiled once. [`Definition`](crate::definition::Definition)
//! implements the traits for each type.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{
    json::fields::{Rewrite, rewrite},
    spec::ChildSpec,
};
use pogo_runtime::{Callable, Child, ChildContext, Exit};
use serde_json::value::RawValue;

use crate::{
    Consistency, EffectContext, Entity, Request, Response,
    arguments::Arguments,
    context::{Changes, Scope},
    error::Failure,
    json::Raw,
    stored::Contents,
    table::Table,
    warnings::Warnings,
};

/// The context of an entity's child.
pub(crate) type EntityChild = ChildContext<Contents>;

/// The items of [`Entity`] that do not depend on the state.
pub(crate) struct Settings {
    pub(crate) kind: &'static str,
    pub(crate) consistency: Consistency,
    pub(crate) is_repeatable: bool,
    pub(crate) is_sharded: bool,
    pub(crate) handler_timeout: Duration,
    pub(crate) alarm_timeout: Option<Duration>,
    pub(crate) effect_timeout: Duration,
    pub(crate) effect_concurrency: usize,
    pub(crate) idle_timeout: Duration,
    pub(crate) key_lifetime: Duration,
    pub(crate) max_keys: usize,
    pub(crate) removed_fields: &'static [&'static str],
    pub(crate) rewrite: Rewrite,
    pub(crate) configure: fn(ChildSpec) -> ChildSpec,
}

impl Settings {
    pub(crate) const fn of<E: Entity>() -> &'static Self {
        const {
            assert!(E::EFFECT_CONCURRENCY > 0, "`EFFECT_CONCURRENCY` must be at least 1");
            &Self {
                kind: E::KIND,
                consistency: E::CONSISTENCY,
                is_repeatable: E::REPEATABLE,
                is_sharded: E::SHARDED,
                handler_timeout: E::HANDLER_TIMEOUT,
                alarm_timeout: E::ALARM_TIMEOUT,
                effect_timeout: E::EFFECT_TIMEOUT,
                effect_concurrency: E::EFFECT_CONCURRENCY,
                idle_timeout: E::IDLE_TIMEOUT,
                key_lifetime: E::KEY_LIFETIME,
                max_keys: E::MAX_KEYS,
                removed_fields: E::REMOVED_FIELDS,
                rewrite: rewrite::<E>,
                configure: E::configure,
            }
        }
    }
}

/// The code and the shared value of a kind on one member.
pub(crate) trait Kind: Send + Sync {
    fn settings(&self) -> &'static Settings;

    fn table(&self) -> &Table;

    fn warnings(&self) -> &Warnings;

    /// Decodes a state, or creates the default one. This runs the application's code, so it may panic.
    fn load(
        self: Arc<Self>,
        json: Option<&RawValue>,
        scope: Scope,
    ) -> Result<Box<dyn Instance>, Failure>;

    /// Makes one attempt of the effect at `index` in the table. Returns `None` if there is no such effect.
    fn run_effect<'a>(
        &'a self,
        index: usize,
        args: &'a RawValue,
        cx: EffectContext,
    ) -> Option<BoxFuture<'a, Result<Raw, Failure>>>;
}

/// A decoded state, with the context of its handlers.
pub(crate) trait Instance: Send + Sync {
    fn changes(&mut self) -> &mut Changes;

    /// Runs the handler at `index` in the table. Returns `None` if there is no such handler.
    fn call<'a>(&'a mut self, index: usize, arguments: Arguments<'a>) -> Option<Responding<'a>>;

    fn alarm(&mut self) -> BoxFuture<'_, Exit>;

    /// Returns the JSON of the state, and replaces the state with what is read back from that.
    fn round_trip(&mut self) -> Result<Raw, Failure>;
}

/// A running handler.
pub(crate) type Responding<'a> = BoxFuture<'a, Result<Response, Failure>>;

/// Stands for any entity in the types of calls and mailboxes. It is never registered.
pub(crate) enum AnyEntity {}

impl Child for AnyEntity {
    const KIND: &'static str = "entity";
    type Args = ();
    type State = Contents;

    async fn run(&self, (): (), _cx: EntityChild) -> Exit {
        match *self {}
    }
}

impl Callable for AnyEntity {
    type Request = Request;
    type Reply = Response;
}
