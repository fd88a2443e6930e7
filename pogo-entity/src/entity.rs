//! The trait that users implement, and the kind of child that runs it.

use std::{any::TypeId, fmt, sync::Arc, time::Duration};

use pogo_core::{
    id::IdError,
    node::{Consistency, MissingState, StartChildError},
    spec::{ChildSpec, SpecError},
};
use pogo_runtime::{
    Callable, Child, ChildContext, Exit, Supervisor,
    internal::{self, EntitySettings, sharding},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Context, EntityRef, Handlers, Request, Response, Stored, definition::Definition, keys,
    kind::AnyEntity, replacement, run,
};

/// The state of one kind of entity, and the handlers that read and change it.
///
/// The attribute `#[pogo::entity]` implements this trait; see the [module](crate) for an example. Its block can define the constants
/// for timeouts and limits, `alarm` and `configure`. Implement the trait by hand only for a generic type.
///
/// The state is stored as JSON, and may have 1 MiB together with its keys and outbox. The first write starts from `Default`. Give a
/// field that a later release adds the attribute `#[serde(default)]`. An earlier release keeps that field when it writes.
///
/// # Implementing it by hand
/// Each handler is async, and takes exactly one argument and the context. Callers use an [`EntityRef`].
///
/// ```
/// # use pogo_entity::{Context, Entity, EntityRef, Handlers, Json, Reply};
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Register<T>(T);
///
/// impl<T: Json + Default + Sync> Register<T> {
///     async fn set(&mut self, value: T, _: &mut Context<Self>) -> Reply<()> {
///         self.0 = value;
///         Ok(())
///     }
/// }
///
/// impl<T: Json + Default + Sync> Entity for Register<T> {
///     const KIND: &str = "register";
///     type Shared = ();
///
///     fn handlers(on: Handlers<Self>) -> Handlers<Self> {
///         on.write("set", Self::set)
///     }
/// }
///
/// async fn reset(register: &EntityRef<Register<u8>>) -> bool {
///     register.write(Register::set, 0).await.is_ok()
/// }
/// ```
///
/// A request cannot go to another kind of entity:
///
/// ```compile_fail,E0631
/// # use pogo_entity::{Context, Entity, EntityRef, Reply};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Stock;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Cart;
/// # impl Entity for Stock { const KIND: &str = "stock"; type Shared = ();
/// #     fn handlers(on: pogo_entity::Handlers<Self>) -> pogo_entity::Handlers<Self> { on } }
/// # impl Entity for Cart { const KIND: &str = "cart"; type Shared = ();
/// #     fn handlers(on: pogo_entity::Handlers<Self>) -> pogo_entity::Handlers<Self> { on } }
/// # impl Stock { async fn add(&mut self, _: u32, _: &mut Context<Self>) -> Reply<()> { Ok(()) } }
/// fn add(cart: EntityRef<Cart>) {
///     cart.write(Stock::add, 1);
/// }
/// ```
///
/// A handler that takes `&mut self` cannot be a read:
///
/// ```compile_fail,E0631
/// # use pogo_entity::{Context, Entity, Handlers, Reply};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Stock;
/// # impl Stock { async fn add(&mut self, _: u32, _: &mut Context<Self>) -> Reply<()> { Ok(()) } }
/// # impl Entity for Stock { const KIND: &str = "stock"; type Shared = ();
/// fn handlers(on: Handlers<Self>) -> Handlers<Self> {
///     on.read("add", Self::add)
/// }
/// # }
/// ```
pub trait Entity: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the kind. An entity is the child `KIND/name`.
    const KIND: &'static str;

    /// The methods that are not private. The attribute sets this.
    #[doc(hidden)]
    const PUBLIC_METHODS: &'static [crate::untyped::PublicMethod] = &[];

    /// Whether the entity must be linearizable, or may fork to stay available.
    ///
    /// The attribute sets `Available` with the option `available`.
    const CONSISTENCY: Consistency = Consistency::Linearizable;

    /// The names of the fields that this or an earlier release has removed from the state, or from the type of an argument. The
    /// attribute sets this with the option `removed`.
    ///
    /// An unknown field with such a name is ignored, and the next write deletes it. Any other unknown field may belong to a newer
    /// release. It is therefore kept if the state has it, and its request is refused if an argument has it.
    const REMOVED_FIELDS: &'static [&'static str] = &[];

    /// Whether a handler may run again for the same call, if a crash has discarded its first run. Only one run is stored.
    ///
    /// The attribute sets `true`, unless it has the option `no_repeat`.
    ///
    /// Set this if the handlers change other systems only through [`Context::send`] and [`Context::effect`]. A member's crash
    /// then fails no call, and the default timeout includes the time of a failover. Otherwise an interrupted write returns
    /// its stored reply or [`Cause::Interrupted`](crate::Cause::Interrupted).
    const REPEATABLE: bool = false;

    /// Whether the entities are rows in the store, so that an idle one costs the members nothing. The attribute sets this with the
    /// option `sharded`, and describes the consequences.
    const SHARDED: bool = false;

    /// How long a handler may keep running after its call has timed out. It is then cancelled, and none of its changes are stored.
    /// The default is 60 s.
    ///
    /// A [message](Context::send) and a [result](crate::Outgoing::then) each count as a call with a timeout of 10 s.
    const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);

    /// How long the [alarm handler](Self::alarm) may run before it is cancelled and retried. By default it has no limit.
    const ALARM_TIMEOUT: Option<Duration> = None;

    /// How long one attempt of an [effect](Context::effect) may take before it is cancelled and retried. The default is 60 s.
    const EFFECT_TIMEOUT: Duration = Duration::from_secs(60);

    /// How many [effects](Context::effect) of one entity run at once. By default, only their order limits that.
    ///
    /// Only the oldest ones run, and an effect keeps its place through its retries. With 1, each effect therefore begins after
    /// the result of the previous one is stored. The value must not be 0.
    const EFFECT_CONCURRENCY: usize = usize::MAX;

    /// How long an entity stays in memory without a request. The default is 60 s.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

    /// How long an entity always remembers the [key](crate::Call::key) of a write after its latest use. The default is 10 minutes.
    ///
    /// It remembers older keys for up to a day, as long as all its keys fit into 16 KiB, which is room for about 240. A lifetime
    /// below the default is not extended.
    const KEY_LIFETIME: Duration = keys::DEFAULT_LIFETIME;

    /// The most keys that an entity remembers. It refuses a further keyed write until one of them expires.
    ///
    /// Each key adds about 60 bytes and its reply to every write of the entity.
    const MAX_KEYS: usize = 1_000;

    /// What an entity does if the backend has lost its state. See [`Child::on_missing_state`].
    const ON_MISSING_STATE: Option<MissingState> = None;

    /// What all entities of this kind on a member share, such as a database pool. Use `()` for nothing.
    type Shared: Send + Sync + 'static;

    /// Lists the handlers, each with the name that identifies its requests between members.
    fn handlers(on: Handlers<Self>) -> Handlers<Self>;

    /// Handles the [alarm](Context::set_alarm). The alarm is cleared before this runs, so set it again to repeat it.
    ///
    /// The handler starts from stored state, and its changes take effect exactly once. A crash can make it run
    /// again. Requests wait while it runs, so use [`Context::send`] and [`Context::effect`] to reach anything else.
    ///
    /// # Errors
    /// After an error, a panic or a [timeout](Self::ALARM_TIMEOUT), nothing is stored. The entity serves requests and is
    /// unhealthy. The handler is retried after as long as the alarm is overdue, but after at least 1 s and at most 60 s.
    fn alarm(&mut self, _cx: &mut Context<Self>) -> impl Future<Output = Exit> + Send {
        std::future::ready(
            Err("it has set an alarm, but `Entity::alarm` is not implemented".into()),
        )
    }

    /// Sets the labels, placement and exclusivity of an entity that a write creates.
    fn configure(spec: ChildSpec) -> ChildSpec {
        spec
    }

    /// Returns the value to pass to [`Builder::kind`](pogo_runtime::Builder::kind) on each member that runs these
    /// entities. A member that only calls them does not need it.
    fn kind(shared: Self::Shared) -> EntityKind<Self> {
        EntityKind(Definition::new(shared))
    }

    /// Returns a reference to the entity with this name. This creates nothing and involves no I/O.
    ///
    /// # Errors
    /// Returns an error if the name is empty, if the id `KIND/name` exceeds 256 bytes or has a control character, or
    /// if [`configure`](Self::configure) returns an invalid spec.
    fn named<B>(
        member: &Supervisor<B>,
        name: impl fmt::Display,
    ) -> Result<EntityRef<Self>, StartChildError> {
        let spec = ChildSpec::new::<EntityKind<Self>>(name, &())?;
        if spec.id.as_str().strip_prefix(Self::KIND) == Some("/") {
            return Err(SpecError::from(IdError::Empty { what: "the entity's name" }).into());
        }

        let spec = Self::configure(spec);
        if Self::SHARDED {
            sharding::check_spec(EntitySettings::new(Self::CONSISTENCY, Self::configure), &spec)?;
        }
        EntityRef::new(member, spec)
    }
}

/// The kind of child that runs the entities `E`. [`Entity::kind`] creates it.
pub struct EntityKind<E: Entity>(Arc<Definition<E>>);

impl<E: Entity> Child for EntityKind<E> {
    const KIND: &'static str = E::KIND;
    type Args = ();
    type State = Stored<E>;

    fn on_missing_state(&self) -> Option<MissingState> {
        E::ON_MISSING_STATE
    }

    fn entity_settings(&self) -> Option<EntitySettings> {
        let settings = EntitySettings::new(E::CONSISTENCY, E::configure)
            .with_state_edits(replacement::set::<E>, replacement::restore::<E>);
        let labels = || (E::KIND, Handlers::<E>::of_entity().table.labels());
        Some(settings.with_sharding(E::SHARDED).with_metric_labels(labels))
    }

    fn run(&self, (): (), cx: ChildContext<Stored<E>>) -> impl Future<Output = Exit> + Send {
        let inherited = internal::inherited(&cx).map(|stored| stored.map(Stored::erase));
        run::start(Arc::<Definition<E>>::clone(&self.0), internal::with_state(cx), inherited)
    }
}

impl<E: Entity> Callable for EntityKind<E> {
    type Request = Request;
    type Reply = Response;

    fn protocol() -> TypeId {
        AnyEntity::protocol()
    }
}

impl<E: Entity> fmt::Debug for EntityKind<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntityKind").field(&E::KIND).finish()
    }
}
