//! What `pogo-entity` needs of a kind and of a run, besides the API of any other child (R38).

#![expect(clippy::disallowed_types, reason = "the public API takes times")]

use std::time::SystemTime;

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::Guarantee,
    node::{Consistency, EntityMode, StopReason},
    spec::{Args, ChildSpec},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    alarm::change_to,
    checkpoints,
    context::{CheckpointError, ChildContext, HandOverError, StateError},
};
use crate::messages::{notice::Notice, problem::Topic};

/// Takes an entity's checkpoint, if it has one, and a new state. Returns the checkpoint that replaces it, or why there is none.
type StateEdit = fn(Option<&[u8]>, &[u8]) -> Result<Vec<u8>, String>;

/// Returns the name of a kind, and the names under which its turns are counted.
type MetricLabels = fn() -> (&'static str, Vec<&'static str>);

/// The settings of a kind of entity.
#[derive(Debug, Clone, Copy)]
pub struct EntitySettings {
    consistency: Consistency,
    configure: fn(ChildSpec) -> ChildSpec,
    /// The edit for the application's state.
    pub(crate) set_state: Option<StateEdit>,
    /// The edit for an earlier checkpoint.
    pub(crate) restore_state: Option<StateEdit>,
    pub(crate) metric_labels: Option<MetricLabels>,
    pub(crate) is_sharded: bool,
}

impl EntitySettings {
    /// Creates the settings from the items of the trait `Entity`.
    pub const fn new(consistency: Consistency, configure: fn(ChildSpec) -> ChildSpec) -> Self {
        Self {
            consistency,
            configure,
            set_state: None,
            restore_state: None,
            metric_labels: None,
            is_sharded: false,
        }
    }

    /// Lets an operator replace the state with the application's JSON (`set`), or with that of a checkpoint (`restore`).
    #[must_use]
    pub const fn with_state_edits(self, set: StateEdit, restore: StateEdit) -> Self {
        Self { set_state: Some(set), restore_state: Some(restore), ..self }
    }

    /// Makes a member export the metrics of the kind before any of its entities has run.
    #[must_use]
    pub const fn with_metric_labels(self, labels: MetricLabels) -> Self {
        Self { metric_labels: Some(labels), ..self }
    }

    /// Sets whether the kind is sharded.
    #[must_use]
    pub const fn with_sharding(self, is_sharded: bool) -> Self {
        Self { is_sharded, ..self }
    }

    /// Returns the spec with which this release would create the entity `id`.
    pub(crate) fn spec(self, id: ChildId, kind: &Kind) -> Option<ChildSpec> {
        let spec = ChildSpec::of_kind(id, kind.clone(), Args::new(&()).ok()?);
        // The function may parse a name that it does not expect.
        std::panic::catch_unwind(|| (self.configure)(spec)).ok()
    }

    /// Returns the spec of an arbitrary entity.
    pub(super) fn sample(self, kind: &Kind) -> Option<ChildSpec> {
        self.spec(ChildId::new(format!("{kind}/0")).ok()?, kind)
    }

    pub(crate) fn is_gated(self) -> bool {
        self.consistency != Consistency::Available
    }

    /// Returns the mode of the whole kind, from the spec of an arbitrary entity.
    pub(crate) fn mode(self, kind: &Kind) -> EntityMode {
        EntityMode {
            consistency: self.consistency,
            exclusivity: self.sample(kind).and_then(|sample| sample.exclusivity),
        }
    }
}

/// What a [`commit`] stores. An alarm of `None` removes the child's alarm.
#[derive(Debug, Clone, Copy)]
pub enum CommitKind {
    /// Only the state.
    State,
    /// The state and the alarm.
    WithAlarm(Option<SystemTime>),
    /// The state and the alarm, after a change that no client has caused. In available mode it does not count when two
    /// histories are ranked, so the alarms of an isolated member cannot undo a client's write.
    Unranked(Option<SystemTime>),
}

/// Returns the same context with another state type.
pub fn with_state<S, T>(cx: ChildContext<S>) -> ChildContext<T> {
    ChildContext::new(cx.run)
}

/// Like [`inherited`](ChildContext::inherited), for a state that takes care of its own unknown fields.
///
/// # Errors
/// As for [`inherited`](ChildContext::inherited).
pub fn inherited<S: Serialize + DeserializeOwned + 'static>(
    cx: &ChildContext<S>,
) -> Result<Option<S>, StateError> {
    cx.decode_inherited(|_, _| {})
}

/// Like [`checkpoint`](ChildContext::checkpoint), for a state that is known to decode. It is therefore not read back.
///
/// # Errors
/// As for [`checkpoint`](ChildContext::checkpoint).
///
/// # Cancel safety
/// If the future is dropped, the checkpoint may or may not be stored.
pub async fn commit<S: Serialize + DeserializeOwned + 'static>(
    cx: &ChildContext<S>,
    state: &S,
    kind: CommitKind,
) -> Result<(), CheckpointError> {
    let state = Bytes::from(serde_json::to_vec(state).map_err(HandOverError::from)?);
    cx.check_size(&state)?;

    let request = match kind {
        CommitKind::State => cx.run.checkpoint(state, None),
        CommitKind::WithAlarm(alarm) => cx.run.checkpoint(state, Some(change_to(alarm))),
        CommitKind::Unranked(alarm) => cx.run.request_write(|number| {
            Notice::UnrankedCheckpoint(cx.run(), number, state, change_to(alarm))
        }),
    };
    request.result().await
}

/// Returns whether [`confirm`] would succeed without a request to the backend.
pub fn is_confirmed<S>(cx: &ChildContext<S>) -> bool {
    let Some(fence) = &cx.run.fence else {
        // An available child on gossip has nothing to ask.
        let supervisor = cx.run.supervisor.as_ref();
        let backend = supervisor.and_then(|supervisor| supervisor.inner.facts.backend());
        return backend.is_some_and(|backend| backend.compare_and_set == Guarantee::None);
    };

    let mut control = cx.run.control();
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
pub async fn confirm<S>(cx: &ChildContext<S>) -> Result<(), CheckpointError> {
    if is_confirmed(cx) {
        return Ok(());
    }

    let number = cx.run.control().states().checkpoints.begin_confirmation();
    let request = checkpoints::Request { run: &cx.run, number };
    cx.run.notify(Notice::Confirm(cx.run(), number));

    tokio::select! {
        biased;
        () = cx.run.until(|control| is_replaced(control.stop.as_ref()).then_some(())) => {
            Err(CheckpointError::Refused { reason: "this instance has been replaced".to_owned() })
        }
        result = request.result() => result,
    }
}

/// Logs and counts a message that has failed, and that has no result handler.
pub fn report_dead_letter<S>(cx: &ChildContext<S>, reason: String) {
    cx.run.report(Topic::DeadLetter, 1, reason);
}

/// Logs and counts the failure of a handler like that of a task.
pub fn report_failed_handler<S>(cx: &ChildContext<S>, reason: String) {
    cx.run.report(Topic::TaskFailed, 1, reason);
}

/// Returns whether a run that stops for this reason may already have a successor.
const fn is_replaced(reason: Option<&StopReason>) -> bool {
    matches!(
        reason,
        Some(StopReason::OwnershipLost | StopReason::Superseded | StopReason::Terminated)
    )
}
