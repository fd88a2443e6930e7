//! What `pogo-entity` needs of a supervisor, besides the API of any other child (R38).

#![expect(clippy::disallowed_types, reason = "the public API returns times")]

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError, atomic::AtomicU64},
    time::{Duration, SystemTime},
};

use pogo_core::{
    id::{BootId, ChildId},
    membership::Capabilities,
    node::{Inspect, grace},
    spec::Shutdown,
};
use tokio_util::sync::CancellationToken;

use super::{start_state::StartState, supervisor::Supervisor};
use crate::{
    LOG,
    child::alarm::system_time,
    metrics::{
        entities::{EntityMeters, RunMeter, activity::KindActivity},
        schedules::ScheduleMeter,
    },
};

/// The facts about a member that every request to an entity needs, so that it need not ask the driver.
#[derive(Debug, Default)]
pub(crate) struct SharedFacts {
    joined: OnceLock<(BootId, Capabilities)>,
    pub(crate) start: StartState,
    /// Cancelled once the application has begun to shut down, which can be long before the member drains.
    pub(super) shutdown: CancellationToken,
    has_logged_forks: OnceLock<()>,
    /// The number of holds that this member has requested (R41).
    pub(crate) holds: AtomicU64,
    pub(super) meters: EntityMeters,
    pub(crate) schedules: ScheduleMeter,
    extensions: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

impl SharedFacts {
    /// Updates the facts after a member has changed.
    pub(crate) fn refresh(&self, node: Inspect<'_>) {
        let Some((me, backend)) = node.me().zip(node.capabilities()) else { return };
        self.joined.get_or_init(|| (me.boot, backend.clone()));

        if self.has_logged_forks.get().is_none()
            && let Some(notice) = node.fork_notice()
        {
            self.has_logged_forks.get_or_init(|| tracing::warn!(target: LOG, "{notice}"));
        }
    }

    /// Sets the facts of a member that starts before its join, so that its requests need not wait for them.
    pub(crate) fn anticipate(&self, boot: BootId, backend: Capabilities) {
        self.joined.get_or_init(|| (boot, backend));
    }

    pub(crate) fn backend(&self) -> Option<&Capabilities> {
        self.joined.get().map(|(_, backend)| backend)
    }
}

/// Returns the id of this process, or `None` before its first join.
pub fn boot<B>(member: &Supervisor<B>) -> Option<BootId> {
    member.inner.facts.joined.get().map(|(boot, _)| *boot)
}

/// Returns an upper bound on the time from a member's crash until its children can start elsewhere, in any mode and with
/// the default grace period. Returns zero before the first join.
pub fn failover_time<B>(member: &Supervisor<B>) -> Duration {
    let of = |backend: &Capabilities| {
        backend.preset_detection() * 2 + grace(Shutdown::default()) + backend.view_settle
    };
    member.inner.facts.backend().map_or_default(of)
}

/// Returns the member's wall clock time, which is virtual in a simulated cluster.
#[expect(clippy::disallowed_methods, reason = "the driver is where time comes from")]
pub fn now<B>(member: &Supervisor<B>) -> SystemTime {
    let manual_clock = member.inner.clock.as_ref();
    manual_clock.map_or_else(SystemTime::now, |clock| system_time(clock.0.now().wall))
}

/// Returns a timer on the clock that calls use for their timeouts.
pub fn sleep<B>(member: &Supervisor<B>, time: Duration) -> tokio::time::Sleep {
    member.inner.router.timer.sleep(time)
}

/// Returns the meter for a new run of the entity `id`. All runs of a kind must list the same `handlers`.
pub fn meter_entity<B>(
    member: &Supervisor<B>,
    kind: &'static str,
    handlers: impl Iterator<Item = &'static str>,
    id: ChildId,
) -> RunMeter {
    let wall = now(member).duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    member.inner.facts.meters.begin_run(kind, handlers, id, wall)
}

/// Returns the recent activity of each kind of entity that has run on this member.
pub fn entity_activity<B>(member: &Supervisor<B>) -> BTreeMap<String, KindActivity> {
    member.inner.facts.meters.activity(tokio::time::Instant::now())
}

/// Returns a handle that does not keep the member alive.
pub fn detached<B>(member: &Supervisor<B>) -> Supervisor<()> {
    Supervisor::new(Arc::clone(member.inner.detached.as_ref().unwrap_or(&member.inner)))
}

/// Returns this member's value of the type `T`, which all its handles share.
pub fn extension<B, T: Default + Send + Sync + 'static>(member: &Supervisor<B>) -> Arc<T> {
    let mut all = member.inner.facts.extensions.lock().unwrap_or_else(PoisonError::into_inner);
    let value = all.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
    Arc::clone(value).downcast().unwrap_or_default()
}
