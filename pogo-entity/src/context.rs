//! What a handler can see and change besides the state.

use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, SystemTime},
};

use pogo_core::id::{ChildId, FencingToken};
use pogo_runtime::Supervisor;

use crate::{
    Entity,
    definition::Definition,
    error::Failure,
    kind::EntityChild,
    outbox::{Item, Target},
    time::Time,
};

/// The context of a handler. Its changes are stored together with the state, or not at all.
pub struct Context<E: Entity> {
    pub(crate) scope: Scope,
    pub(crate) definition: Arc<Definition<E>>,
}

/// The part of a [`Context`] that does not depend on the entity's type.
pub(crate) struct Scope {
    pub(crate) host: Host,
    pub(crate) supervisor: Supervisor<()>,
    pub(crate) changes: Changes,
}

/// What runs a handler.
pub(crate) enum Host {
    Child(EntityChild),
    /// A [`TestContext`](crate::testing::TestContext).
    Test {
        id: ChildId,
        now: SystemTime,
        /// Whether a write is running.
        is_in_turn: Arc<AtomicBool>,
    },
}

impl Host {
    fn id(&self) -> &ChildId {
        match self {
            Self::Child(child) => child.id(),
            Self::Test { id, .. } => id,
        }
    }

    fn now(&self) -> SystemTime {
        match self {
            Self::Child(child) => child.now(),
            Self::Test { now, .. } => *now,
        }
    }

    const fn child(&self) -> Option<&EntityChild> {
        if let Self::Child(child) = self { Some(child) } else { None }
    }
}

/// What a turn changes besides the state.
#[derive(Default)]
pub(crate) struct Changes {
    /// The items that the turn adds to the outbox. An invalid one fails the turn.
    pub(crate) outgoing: Vec<Result<(Target, Item), Failure>>,
    pub(crate) alarm: Option<Time>,
    pub(crate) is_deleted: bool,
}

impl<E: Entity> Context<E> {
    /// Returns the name that was passed to [`Entity::named`].
    pub fn name(&self) -> &str {
        name_in(self.id(), E::KIND)
    }

    /// Returns the id of the entity's child, which is `KIND/name`.
    pub fn id(&self) -> &ChildId {
        self.scope.host.id()
    }

    /// Returns the value that was passed to [`Entity::kind`] on this member.
    pub fn shared(&self) -> &E::Shared {
        &self.definition.shared
    }

    /// Returns this member, for example to pass it to [`Entity::named`].
    ///
    /// Use [`send`](Self::send) to change another entity. A handler can await a read, and a write only if that has a key. If two
    /// entities call each other from their handlers at the same time, both calls time out.
    pub const fn supervisor(&self) -> &Supervisor<()> {
        &self.scope.supervisor
    }

    /// Returns the time on the clock that alarms use. In a simulated cluster, that is the virtual time.
    pub fn now(&self) -> SystemTime {
        self.scope.host.now()
    }

    /// Returns the fencing token of a strict entity, or `None` in other modes.
    pub fn token(&self) -> Option<FencingToken> {
        self.scope.host.child()?.token()
    }

    /// Returns whether the entity was loaded without its latest state, because the backend has lost that.
    pub fn has_lost_state(&self) -> bool {
        self.scope.host.child().is_some_and(EntityChild::has_lost_state)
    }

    /// Returns the due time of the alarm, or `None` if none is set.
    pub fn alarm_time(&self) -> Option<SystemTime> {
        self.scope.changes.alarm.map(SystemTime::from)
    }

    /// Makes [`Entity::alarm`] run after `delay`, even if the entity is idle by then. This replaces any earlier alarm.
    ///
    /// Postponing the alarm costs nothing extra, so a handler can do that on every request.
    pub fn set_alarm(&mut self, delay: Duration) {
        self.scope.changes.alarm = Some(Time::from(self.now()).after(delay));
    }

    /// Like [`set_alarm`](Self::set_alarm), but with a time. An alarm in the past is due at once.
    pub fn set_alarm_at(&mut self, time: SystemTime) {
        self.scope.changes.alarm = Some(time.into());
    }

    /// Removes the alarm.
    pub const fn cancel_alarm(&mut self) {
        self.scope.changes.alarm = None;
    }

    /// Deletes the state and the alarm if the handler succeeds. Reads then report the entity as missing, and the next write
    /// starts from the default state. Keys last until they expire, and the outbox is still delivered.
    pub const fn delete(&mut self) {
        self.scope.changes.is_deleted = true;
    }
}

/// Returns the part of an entity's id after its kind.
pub(crate) fn name_in<'a>(id: &'a ChildId, kind: &str) -> &'a str {
    let id = id.as_str();
    id.strip_prefix(kind).and_then(|rest| rest.strip_prefix('/')).unwrap_or(id)
}

impl<E: Entity> fmt::Debug for Context<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("id", self.id()).finish_non_exhaustive()
    }
}
