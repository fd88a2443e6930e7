//! What `pogo-entity` needs of a supervisor, besides the API of any other child (R38).

#![expect(clippy::disallowed_types, reason = "the public API returns times")]

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use super::{
    CheckpointError, ChildContext, Stopped, Supervisor, alarm::system_time, checkpoints,
    problem_log::Topic, run::Notice,
};
use crate::{
    LOG,
    id::{BootId, ChildId, Kind},
    membership::{Capabilities, Guarantee},
    node::{Consistency, EntityMode, Feature, Inspect, StopReason, grace},
    spec::{Args, ChildSpec, Shutdown},
};

/// The settings of a kind of entity.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct EntitySettings {
    consistency: Consistency,
    configure: fn(ChildSpec) -> ChildSpec,
}

impl EntitySettings {
    /// Creates the settings from the items of the trait `Entity`.
    pub const fn new(consistency: Consistency, configure: fn(ChildSpec) -> ChildSpec) -> Self {
        Self { consistency, configure }
    }

    /// Returns the spec with which this release would create the entity `id`.
    pub(super) fn spec(self, id: ChildId, kind: &Kind) -> Option<ChildSpec> {
        let spec = ChildSpec::of_kind(id, kind.clone(), Args::new(&()).ok()?);
        // The function may parse a name that it does not expect.
        std::panic::catch_unwind(|| (self.configure)(spec)).ok()
    }

    /// Returns the mode of the whole kind, from the spec of an arbitrary entity.
    pub(super) fn mode(self, kind: &Kind) -> EntityMode {
        let sample = ChildId::new(format!("{kind}/0")).ok().and_then(|id| self.spec(id, kind));
        EntityMode {
            consistency: self.consistency,
            exclusivity: sample.and_then(|it| it.exclusivity),
        }
    }
}

/// The facts about a member that every request to an entity needs, so that it need not ask the driver.
#[derive(Debug, Default)]
pub(super) struct SharedFacts {
    joined: OnceLock<(BootId, Capabilities)>,
    /// One bit for each feature that no live member lacks.
    features: AtomicU64,
    /// The older member because of which this non-voter has left.
    pub(super) miscounting_member: OnceLock<crate::id::MemberName>,
    has_logged_forks: OnceLock<()>,
    extensions: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

impl SharedFacts {
    /// Updates the facts after a member has changed.
    pub(super) fn refresh(&self, node: Inspect<'_>) {
        let Some((me, backend)) = node.me().zip(node.capabilities()) else { return };
        self.joined.get_or_init(|| (me.boot, backend.clone()));
        let common = node.common_features().map(Feature::bit).sum();
        self.features.store(common, Ordering::Relaxed);
        if self.has_logged_forks.get().is_none()
            && let Some(notice) = node.fork_notice()
        {
            self.has_logged_forks.get_or_init(|| tracing::warn!(target: LOG, "{notice}"));
        }
    }

    fn backend(&self) -> Option<&Capabilities> {
        self.joined.get().map(|(_, backend)| backend)
    }
}

impl<B> Supervisor<B> {
    /// Returns a notice for operators if a partition could fork entities whose code does not accept that.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    #[doc(hidden)]
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub async fn fork_notice(&self) -> Result<Option<String>, Stopped> {
        self.read(move |node| node.fork_notice()).await
    }

    /// Returns whether no live member is known to lack `feature`. Returns `false` until this member has read the cluster's records.
    #[doc(hidden)]
    pub fn all_support(&self, feature: Feature) -> bool {
        self.inner.facts.features.load(Ordering::Relaxed) & feature.bit() != 0
    }

    /// Returns the id of this process, or `None` before its first join.
    #[doc(hidden)]
    pub fn boot(&self) -> Option<BootId> {
        self.inner.facts.joined.get().map(|(boot, _)| *boot)
    }

    /// Returns an upper bound on the time from a member's crash until its children can start elsewhere, in any mode and with
    /// the default grace period. Returns zero before the first join.
    #[doc(hidden)]
    pub fn failover_time(&self) -> Duration {
        let of = |it: &Capabilities| it.detection * 2 + grace(Shutdown::default()) + it.view_settle;
        self.inner.facts.backend().map(of).unwrap_or_default()
    }

    /// Returns the member's wall clock time, which is virtual in a simulated cluster.
    #[doc(hidden)]
    #[expect(clippy::disallowed_methods, reason = "the driver is where time comes from")]
    pub fn now(&self) -> SystemTime {
        self.inner.clock.as_ref().map_or_else(SystemTime::now, |it| system_time(it.0.now().wall))
    }

    /// Returns a timer on the clock that calls use for their timeouts.
    #[doc(hidden)]
    pub fn sleep(&self, time: Duration) -> tokio::time::Sleep {
        self.inner.router.timer.sleep(time)
    }

    /// Returns a handle that does not keep the member alive.
    #[doc(hidden)]
    pub fn detached(&self) -> Supervisor<()> {
        Supervisor::new(Arc::clone(self.inner.detached.as_ref().unwrap_or(&self.inner)))
    }

    /// Returns this member's value of the type `T`, which all its handles share.
    #[doc(hidden)]
    pub fn extension<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut all = self.inner.facts.extensions.lock().unwrap_or_else(PoisonError::into_inner);
        let value = all.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        Arc::clone(value).downcast().unwrap_or_default()
    }
}

impl<S> ChildContext<S> {
    /// Returns whether [`confirm`](Self::confirm) would succeed without a request to the backend.
    #[doc(hidden)]
    pub fn is_confirmed(&self) -> bool {
        let Some(fence) = &self.run.fence else {
            // An available child on gossip has nothing to ask.
            let backend = self.run.supervisor.as_ref().and_then(|it| it.inner.facts.backend());
            return backend.is_some_and(|it| it.compare_and_set == Guarantee::None);
        };
        let mut control = self.run.control();
        !is_replaced(control.stop.as_ref())
            && control.states().checkpoints.is_confirmed
            && !fence.is_past()
    }

    /// Waits until the run's stored state is known to have been the latest at some time after the first poll.
    ///
    /// A strict or quorum run needs the backend for this only once. On gossip and libp2p, an available run gets no guarantee.
    ///
    /// # Errors
    /// Returns an error if another instance may have replaced this one. The state is unchanged in any case.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn confirm(&self) -> Result<(), CheckpointError> {
        if self.is_confirmed() {
            return Ok(());
        }
        let number = self.run.control().states().checkpoints.begin_confirmation();
        let request = checkpoints::Request { run: &self.run, number };
        self.run.notify(Notice::Confirm(self.run(), number));
        tokio::select! {
            biased;
            () = self.run.until(|it| is_replaced(it.stop.as_ref()).then_some(())) => {
                Err(CheckpointError::Refused { reason: "this instance has been replaced".to_owned() })
            }
            result = request.result() => result,
        }
    }

    /// Logs and counts a message that has failed, and whose result no handler receives.
    #[doc(hidden)]
    pub fn report_dead_letter(&self, reason: String) {
        self.run.report(Topic::DeadLetter, 1, reason);
    }

    /// Logs and counts the failure of a handler like that of a task.
    #[doc(hidden)]
    pub fn report_failed_handler(&self, reason: String) {
        self.run.report(Topic::TaskFailed, 1, reason);
    }
}

/// Returns whether a run that stops for this reason may already have a successor.
const fn is_replaced(reason: Option<&StopReason>) -> bool {
    matches!(
        reason,
        Some(StopReason::OwnershipLost | StopReason::Superseded | StopReason::Terminated)
    )
}
