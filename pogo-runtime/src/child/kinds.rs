//! The type-erased registry of child kinds.

use std::{
    any::TypeId,
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::{Future, poll_fn},
    marker::PhantomData,
    pin::pin,
    sync::Arc,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::Kind,
    node::{AllowList, EntityMode, MissingState, StartChildError},
    shard,
    spec::{Args, ChildSpec},
};
use serde::de::DeserializeOwned;

use super::{
    context::ChildContext,
    definition::{Child, Exit},
    entity_support::EntitySettings,
    reason::error_text,
    run::Run,
    sharding::ShardKind,
};
use crate::host::HostConfig;

/// The type-erased implementation of a child kind.
pub(crate) trait Runnable: Send + Sync {
    /// Checks that the arguments can be deserialized.
    fn check(&self, args: &Args) -> Result<(), String>;

    /// Checks everything that this member can check without starting the child.
    fn accepts(&self, args: &Args) -> Result<(), String> {
        self.check(args)
    }

    /// Returns the allow-list of children that this member runs, or `None` if it runs all.
    fn allow_list(&self) -> Option<AllowList>;

    /// Returns whether the kind has a state type.
    fn has_state(&self) -> bool;

    /// Returns what a child does if its checkpoint is missing, or `None` for the default of its mode.
    fn on_missing_state(&self) -> Option<MissingState> {
        None
    }

    fn entity_settings(&self) -> Option<EntitySettings> {
        None
    }

    /// Checks that a run could inherit `state`, if its type is known.
    fn check_state(&self, _state: &[u8]) -> Result<(), serde_json::Error> {
        Ok(())
    }

    /// Returns a copy whose runs must call `ready` themselves, or `None` if they already must.
    fn without_automatic_readiness(&self) -> Option<Arc<dyn Runnable>> {
        None
    }

    /// Creates the future for one run. The outer `Err` means that the run could not be started.
    fn start(&self, run: Arc<Run>) -> BoxFuture<'static, Result<Exit, String>>;
}

/// The child kinds registered with one supervisor.
#[derive(Clone, Default)]
pub(crate) struct Kinds {
    code: BTreeMap<Kind, Arc<dyn Runnable>>,
    /// The settings for the sharded kinds.
    pub(crate) host: HostConfig,
    /// The kinds whose runs get a thread and runtime of their own.
    pub(crate) isolated: BTreeSet<Kind>,
    /// The kinds that have a runtime for what their runs spawn, unless they are isolated.
    pub(crate) jobs: BTreeSet<Kind>,
}

impl Kinds {
    /// Registers a kind. Returns `false` if it replaced one with the same name.
    pub(crate) fn add(&mut self, kind: Kind, code: Arc<dyn Runnable>) -> bool {
        if code.entity_settings().is_some_and(|settings| settings.is_sharded) {
            self.add_shards(&kind);
        }
        self.code.insert(kind, code).is_none()
    }

    /// Registers the kind of the shards of the entities `kind`.
    pub(crate) fn add_shards(&mut self, kind: &Kind) {
        if let Ok(shards) = shard::shard_kind(kind.as_str()) {
            self.code.insert(shards, Arc::new(ShardKind));
        }
    }

    pub(crate) fn sharded(&self) -> impl Iterator<Item = (&Kind, EntitySettings)> {
        self.names().filter_map(|shards| {
            let (kind, code) = self.code.get_key_value(shard::entity_kind(shards)?)?;
            Some((kind, code.entity_settings()?))
        })
    }

    pub(crate) fn is_unsharded_entity(&self, kind: &Kind) -> bool {
        let settings = self.code.get(kind).and_then(|code| code.entity_settings());
        settings.is_some_and(|settings| !settings.is_sharded)
    }

    pub(crate) fn code(&self, kind: &Kind) -> Option<Arc<dyn Runnable>> {
        self.code.get(kind).cloned()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Kind> {
        self.code.keys()
    }

    /// Returns whether any kind stores state, as entities and scheduled jobs do.
    pub(crate) fn have_state(&self) -> bool {
        self.code.values().any(|code| code.has_state())
    }

    /// Returns the allow-lists of the kinds that have one (R28).
    pub(crate) fn allow_lists(&self) -> BTreeMap<Kind, AllowList> {
        self.code
            .iter()
            .filter_map(|(kind, code)| Some((kind.clone(), code.allow_list()?)))
            .collect()
    }

    /// Returns the settings of the kinds that override what happens if a checkpoint is missing (R9).
    pub(crate) fn missing_state(&self) -> BTreeMap<Kind, MissingState> {
        self.code
            .iter()
            .filter_map(|(kind, code)| Some((kind.clone(), code.on_missing_state()?)))
            .collect()
    }

    /// Returns the modes of the kinds that are entities (R38).
    pub(crate) fn entities(&self) -> BTreeMap<Kind, EntityMode> {
        self.code
            .iter()
            .filter_map(|(kind, code)| Some((kind.clone(), code.entity_settings()?.mode(kind))))
            .collect()
    }

    /// Returns the name and the handlers of each kind of entity.
    pub(crate) fn metric_labels(&self) -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
        self.code.values().filter_map(|code| Some(code.entity_settings()?.metric_labels?()))
    }

    /// Validates a spec locally, including its arguments if the kind is registered here (R26).
    pub(crate) fn check(&self, spec: &ChildSpec) -> Result<(), StartChildError> {
        spec.validate()?;
        let code = self.code.get(&spec.kind);
        code.map_or(Ok(()), |code| code.check(&spec.args))
            .map_err(|reason| StartChildError::Args { kind: spec.kind.clone(), reason })
    }
}

impl fmt::Debug for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

/// Adapts a [`Child`] implementation to [`Runnable`].
pub(crate) struct Typed<C>(Arc<C>);

impl<C: Child> Typed<C> {
    pub(crate) fn erase(child: C) -> Arc<dyn Runnable> {
        Arc::new(Self(Arc::new(child)))
    }
}

impl<C: Child> Runnable for Typed<C> {
    fn check(&self, args: &Args) -> Result<(), String> {
        check::<C::Args>(args)
    }

    fn accepts(&self, args: &Args) -> Result<(), String> {
        self.0.accepts(&decode(args)?).map_err(|refusal| error_text(&*refusal))
    }

    fn allow_list(&self) -> Option<AllowList> {
        self.0.allow_list()
    }

    fn has_state(&self) -> bool {
        is_state::<C::State>()
    }

    fn on_missing_state(&self) -> Option<MissingState> {
        self.0.on_missing_state()
    }

    fn entity_settings(&self) -> Option<EntitySettings> {
        self.0.entity_settings()
    }

    fn check_state(&self, state: &[u8]) -> Result<(), serde_json::Error> {
        pogo_core::json::decode::<C::State>(state).map(drop)
    }

    fn start(&self, run: Arc<Run>) -> BoxFuture<'static, Result<Exit, String>> {
        let child = Arc::clone(&self.0);
        Box::pin(async move {
            // Without this block, the future would reserve space for the arguments twice.
            let running = {
                let args = decode::<C::Args>(&run.start.spec.args)?;
                child.accepts(&args).map_err(|refusal| error_text(&*refusal))?;
                child.run(args, ChildContext::new(run))
            };
            Ok(running.await)
        })
    }
}

/// Adapts a closure to [`Runnable`].
pub(crate) struct Closure<F, A, S> {
    code: Arc<F>,
    /// Whether a run becomes ready without a call of `ready`.
    is_ready_when_polled: bool,
    types: PhantomData<fn(A, S)>,
}

impl<F, A, S, Fut> Closure<F, A, S>
where
    F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Exit> + Send + 'static,
    A: DeserializeOwned + Send + 'static,
    S: 'static,
{
    pub(crate) fn erase(code: F) -> Arc<dyn Runnable> {
        Arc::new(Self { code: Arc::new(code), is_ready_when_polled: true, types: PhantomData })
    }
}

impl<F, A, S, Fut> Runnable for Closure<F, A, S>
where
    F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Exit> + Send + 'static,
    A: DeserializeOwned + Send + 'static,
    S: 'static,
{
    fn check(&self, args: &Args) -> Result<(), String> {
        check::<A>(args)
    }

    fn allow_list(&self) -> Option<AllowList> {
        None
    }

    fn has_state(&self) -> bool {
        is_state::<S>()
    }

    fn without_automatic_readiness(&self) -> Option<Arc<dyn Runnable>> {
        let code = Arc::clone(&self.code);
        Some(Arc::new(Self { code, is_ready_when_polled: false, types: PhantomData }))
    }

    fn start(&self, run: Arc<Run>) -> BoxFuture<'static, Result<Exit, String>> {
        let code = Arc::clone(&self.code);
        let mut becomes_ready = self.is_ready_when_polled;
        Box::pin(async move {
            let args = decode::<A>(&run.start.spec.args)?;
            let mut future = pin!(code(args, ChildContext::new(Arc::clone(&run))));

            let end = poll_fn(|task| {
                let poll = future.as_mut().poll(task);
                // A closure child is ready after its first poll (R10), unless it already finished.
                if poll.is_pending() && std::mem::take(&mut becomes_ready) {
                    run.ready(None);
                }
                poll
            });
            Ok(end.await)
        })
    }
}

fn is_state<S: 'static>() -> bool {
    TypeId::of::<S>() != TypeId::of::<()>()
}

/// Checks arguments for the caller that has supplied them, so the error may quote them.
fn check<A: DeserializeOwned>(args: &Args) -> Result<(), String> {
    args.decode::<A>().map(drop).map_err(|error| error.to_string())
}

fn decode<A: DeserializeOwned>(args: &Args) -> Result<A, String> {
    pogo_core::json::decode(args.as_json().as_bytes()).map_err(|error| error.to_string())
}
