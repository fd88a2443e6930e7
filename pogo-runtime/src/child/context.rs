//! [`ChildContext`], the interface between a running child and its supervisor.

use std::{any::TypeId, fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use pogo_core::{
    id::{ChildId, FencingToken, MemberName, RunId},
    json::fields,
    node::{MemberView, StateUsage, StopReason},
    spec::{AppStatus, AppStatusError, ChildSpec, Shutdown, limits},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    busy::BusyGuard,
    definition::{Callable, Child, Exit},
    fence::{Fence, KILL},
    mailbox::reply::ReplyTo,
    run::Run,
    subtasks::OnFailure,
};
use crate::{
    error::Stopped,
    handle::supervisor::Supervisor,
    messages::{command::Command, stop_deadline::StopDeadline},
};

/// The received state could not be deserialized as this kind's state type.
///
/// Inherited state is retained until an attempt has decoded it and is ready, so a fixed release
/// can still read it.
#[derive(Debug, thiserror::Error)]
#[error(
    "inherited state of {len} bytes does not match this kind's state type (`pogo state ID --set FILE` replaces it)"
)]
pub struct StateError {
    len: usize,
    source: serde_json::Error,
}

/// The error returned by [`ChildContext::hand_over`]. Previously handed-over state is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandOverError {
    /// The serialized state exceeds [`limits::STATE_BYTES`].
    #[error("state is too large: {len} bytes as JSON, at most {max} are allowed")]
    TooLarge {
        /// The size of the state in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The state cannot be serialized as JSON.
    #[error("state cannot be written as JSON")]
    NotJson(#[from] serde_json::Error),
    /// The JSON cannot be deserialized again, for example because a NaN was written as `null`.
    #[error("state could not be read back from its JSON, as happens with NaN and infinite numbers")]
    Unreadable(#[source] serde_json::Error),
}

/// The error returned by [`ChildContext::checkpoint`]. The checkpoint was not stored, unless the error is `Unknown`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "KeepError")]
pub enum CheckpointError {
    /// The state is too large, or cannot be serialized and read back.
    #[error(transparent)]
    State(#[from] HandOverError),
    /// The backend rejected the checkpoint, or this instance has been superseded.
    #[error("the checkpoint was rejected: {reason}")]
    Refused {
        /// The reason for the rejection.
        reason: String,
    },
    /// The checkpoint was not acknowledged, but a later start may inherit it. Do not tell a caller that its change has
    /// failed: end the run, so that the call's outcome is unknown too.
    #[error("the checkpoint may or may not have been stored: {reason}")]
    Unknown {
        /// Why it was not acknowledged.
        reason: String,
    },
}

impl CheckpointError {
    /// Returns whether a later start may inherit the checkpoint despite this error.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }
}

/// A running child's handle to its supervisor. It is cheap to clone.
///
/// `S` is the type of state passed between instances. A state of `()` is never stored.
///
/// | Task | Method |
/// |---|---|
/// | Report that the child has started | [`ready`](Self::ready) |
/// | Wait for a stop request | [`stopping`](Self::stopping) |
/// | Read the state of the previous instance | [`inherited`](Self::inherited) |
/// | Store state that survives a crash | [`checkpoint`](Self::checkpoint) |
/// | Pass state on in a planned move | [`hand_over`](Self::hand_over) |
/// | Handle requests | [`next_request`](Self::next_request) |
/// | Wake up at a given time | [`set_alarm`](Self::set_alarm), [`alarm`](Self::alarm) |
/// | Spawn work that ends with this run | [`spawn`](Self::spawn), [`spawn_blocking`](Self::spawn_blocking) |
/// | Call a client that other code uses too | [`shared`](Self::shared) |
/// | Show an error that the child has handled | [`report_failure`](Self::report_failure) |
/// | Be restarted after a hang | [`watchdog`](Self::watchdog) |
/// | Call or start other children | [`supervisor`](Self::supervisor) |
///
/// # Examples
/// ```
/// use std::time::Duration;
/// # use pogo_runtime::{ChildContext, Exit};
///
/// async fn count_seconds(cx: ChildContext<u64>) -> Exit {
///     let mut count = cx.inherited()?.unwrap_or(0);
///     cx.ready();
///     loop {
///         tokio::select! {
///             _ = cx.stopping() => return Ok(cx.hand_over(&count)?),
///             () = tokio::time::sleep(Duration::from_secs(1)) => count += 1,
///         }
///         if count % 60 == 0 {
///             cx.checkpoint(&count).await?; // A checkpoint also survives a crash.
///         }
///     }
/// }
/// ```
pub struct ChildContext<S = ()> {
    pub(crate) run: Arc<Run>,
    state: PhantomData<fn(S) -> S>,
}

impl<S> ChildContext<S> {
    pub(super) const fn new(run: Arc<Run>) -> Self {
        Self { run, state: PhantomData }
    }
}

/// # Start and stop
impl<S> ChildContext<S> {
    /// Reports that the child is running. Handed-over state is deleted once the child is ready and
    /// [`inherited`](Self::inherited) has decoded it, in either order.
    pub fn ready(&self) {
        self.run.ready(None);
    }

    /// Like [`ready`](Self::ready), but also publishes the child's endpoint. Call it again to
    /// change the endpoint. An endpoint longer than [`limits::ENDPOINT_BYTES`] (2 KiB) is omitted,
    /// and an event reports that.
    pub fn ready_at(&self, url: impl Into<String>) {
        self.run.ready(Some(url.into()));
    }

    /// Gives this run more time to become ready, in addition to the member's
    /// [`start_timeout`](crate::Builder::start_timeout). Has no effect once the run is ready.
    pub fn extend_start_timeout(&self, by: Duration) {
        self.run.extend_start(by);
    }

    /// Waits until the child is asked to stop, and returns the reason. Returns immediately if a
    /// stop was already requested.
    ///
    /// # Cancel safety
    /// This method is cancel safe and can be called repeatedly.
    #[doc(alias("cancelled", "shutdown"))]
    pub async fn stopping(&self) -> StopReason {
        self.run
            .until(|control| {
                control.has_awaited_stop = true;
                control.stop.clone()
            })
            .await
    }

    /// Marks the child as busy, so that it is not moved until the returned guard is dropped.
    ///
    /// Rebalancing waits indefinitely, and a drain waits until its deadline. A worker whose row has changed restarts
    /// after at most an hour. A guard does not delay any other stop, such as a termination or the loss of a lease. If several guards
    /// overlap, the child is busy until the last one is dropped.
    ///
    /// Taking a guard involves no network traffic. On a draining member, a child that is not
    /// already busy gets no guard: the call waits for the stop request instead. Temporary children
    /// are exempt from that, because they never move.
    ///
    /// # Errors
    /// Returns the reason if the child has been asked to stop. Leave the work to its successor.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{ChildContext, Exit};
    ///
    /// # async fn process_batch() {}
    /// async fn work(cx: ChildContext) -> Exit {
    ///     cx.ready();
    ///     while let Ok(_guard) = cx.busy().await {
    ///         process_batch().await;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn busy(&self) -> Result<BusyGuard, StopReason> {
        BusyGuard::acquire(&self.run).await
    }

    /// Marks the child as complete. After this run ends, no member restarts the child, regardless
    /// of the run's result and the restart setting.
    ///
    /// The child's state and alarm are deleted. A later call through [`Supervisor::on_demand`] creates a new child.
    ///
    /// A run ends only the state that it has seen. If another instance has stored a checkpoint or an alarm, for example
    /// during a partition, the child continues from that.
    ///
    /// | Backend and mode | If another instance has stored state or an alarm |
    /// |---|---|
    /// | A store, or quorum mode | The completion is refused like a checkpoint, and the child continues |
    /// | Available mode on gossip or libp2p | The child ends on this side of the partition. When the members reconnect, it continues with the other instance's state, unless that has finished too |
    ///
    /// If the isolated member has created the child again meanwhile, the two histories are a fork. The other state
    /// must arrive before the finished child is collected. A temporary child always ends.
    ///
    /// If a store is restored from a backup, a new member can complete a child from its older state before the holder
    /// has reconnected. The holder then reports the loss of its newer state.
    pub fn finished(&self) {
        self.run.control().finished = true;
    }
}

/// # Identify the child and its member
impl<S> ChildContext<S> {
    /// Returns the child's id.
    pub fn id(&self) -> &ChildId {
        &self.run.start.child
    }

    /// Returns the spec that this run was started with. Its labels and its [grace period](Self::grace_period) may have changed since.
    pub fn spec(&self) -> &ChildSpec {
        &self.run.start.spec
    }

    /// Returns the child's current grace period, which can change without a restart. A run that loses its lease or quorum
    /// may get less time.
    pub fn grace_period(&self) -> Shutdown {
        self.run.shutdown()
    }

    /// Returns the id of this run. It is unique on this member and also appears in events.
    pub fn run(&self) -> RunId {
        self.run.start.run
    }

    /// Returns the attempt number, which is 1 for the first start of this spec on this member.
    pub fn attempt(&self) -> u32 {
        self.run.start.attempt
    }

    /// Returns the name of the member that runs the child.
    pub fn member(&self) -> &MemberName {
        &self.run.member
    }

    /// Returns details of the member that runs the child, including its labels and its advertised
    /// address, if the backend has one.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn member_view(&self) -> Result<MemberView, Stopped> {
        self.supervisor()?.me().await
    }

    /// Returns a handle to the supervisor of this member, for example to call or start other children.
    ///
    /// The handle works from the child's first poll until the member has stopped. Unlike the
    /// application's handles, it does not keep the member alive. It has the same methods and returns
    /// the same [references](crate::ChildRef). To get a `pogo::Supervisor`, write `cx.supervisor()?.into()`.
    ///
    /// # Errors
    /// Returns [`Stopped`] only under a [`ChildRunner`](crate::ChildRunner) that has no supervisor.
    pub fn supervisor(&self) -> Result<Supervisor<()>, Stopped> {
        self.run.supervisor.clone().ok_or(Stopped)
    }
}

/// # Keep state
impl<S: Serialize + DeserializeOwned + 'static> ChildContext<S> {
    /// Returns the state that an earlier instance handed over or checkpointed, if any.
    ///
    /// Every start gets that state, also after a failure or a crash, until a later checkpoint or handover replaces it.
    ///
    /// If the state has fields that `S` does not know, this run's checkpoints and its handover keep them.
    ///
    /// # Errors
    /// Returns [`StateError`] if the state is not a valid `S`. The stored state is unchanged. If the run then fails, the child moves
    /// to another eligible member with that state.
    #[doc(alias("restore", "load"))]
    pub fn inherited(&self) -> Result<Option<S>, StateError> {
        self.decode_inherited(|json, state| self.run.note_unknown_fields(json, state))
    }

    pub(super) fn decode_inherited(
        &self,
        inspect: impl FnOnce(&Bytes, &S),
    ) -> Result<Option<S>, StateError> {
        let json = self.run.inherited_checkpoint();
        let state = json.map(|json| decode(&json).inspect(|it| inspect(&json, it))).transpose();
        if TypeId::of::<S>() != TypeId::of::<()>() {
            self.run.record_read(matches!(state, Ok(Some(_))));
        }
        state.inspect_err(|_| self.run.record_undecodable())
    }

    /// Stores a checkpoint, replacing any earlier checkpoint or handover. Every later start
    /// [inherits](Self::inherited) it, even after a member crash.
    ///
    /// Resolves once the checkpoint is as durable as an accepted start, which takes a round trip. For a quorum child on
    /// gossip or libp2p, a quorum must have it, and the first checkpoint after a start takes three round trips.
    /// Waits while the backend is unavailable. Terminating the child deletes its checkpoints, including those that it
    /// writes while it stops.
    ///
    /// If another instance has stored a newer checkpoint, for example while this member was paused,
    /// this run is stopped with [`StopReason::Superseded`] and the child continues from that checkpoint.
    /// Two kinds of children keep running instead, and their next checkpoint replaces it: start-first children,
    /// and children that call [`absorbed`](Self::absorbed) in available mode on gossip or libp2p.
    ///
    /// With more than 50 voters, only the peers that are linked to this member acknowledge a quorum child's
    /// checkpoint.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Unknown`] if the checkpoint may have been stored. After any other error, the previous
    /// checkpoint is unchanged.
    ///
    /// # Cancel safety
    /// If the future is dropped, the checkpoint may or may not be stored.
    #[doc(alias("keep", "persist", "save"))]
    pub async fn checkpoint(&self, state: &S) -> Result<(), CheckpointError> {
        let Some(state) = self.encode_checkpoint(state)? else { return Ok(()) };
        self.run.checkpoint(state, None).result().await
    }

    /// Sets the state that the next instance inherits after a requested stop. A later call to this
    /// method or to [`checkpoint`](Self::checkpoint) replaces it.
    ///
    /// Like a checkpoint, the state stays stored, so a start after a later failure inherits it again. If it has work that must not
    /// be repeated, such as a buffer, checkpoint a state without that work once it is done.
    ///
    /// The state is stored only when the run ends. If the run ends without a stop request or its member
    /// lost ownership, the state is dropped and [`HandoverLost`](pogo_core::node::Event::HandoverLost) is emitted.
    ///
    /// # Errors
    /// Returns [`HandOverError`] if the state is too large, or cannot be serialized and read back. Earlier state is
    /// unchanged. Returning this error after a stop request does not count as a failure of the child.
    ///
    /// If the run hands over nothing else, a state that is too large stays in this member's memory. A move or an idle
    /// timeout is then undone: the child starts again with that state, and is reported as unhealthy.
    #[doc(alias = "handoff")]
    pub fn hand_over(&self, state: &S) -> Result<(), HandOverError> {
        let Some(state) = self.encode(state).transpose() else { return Ok(()) };
        let fits = state.as_ref().map_or(Ok(()), |json| self.check_size(json));

        let mut control = self.run.control();
        let states = control.states();
        states.handover_failed = state.is_err() || fits.is_err();
        if fits.is_ok() {
            states.checkpoints.hand_over(state?);
        } else {
            states.checkpoints.hand_over_oversized(state?);
        }
        fits
    }

    /// Waits for state handed over by an instance that this one superseded, for example after a
    /// partition heals or during a start-first handover. Each call returns one state, in order of
    /// arrival. State that the child does not read is reported as lost, and retained as a
    /// [fork](Supervisor::child_state).
    ///
    /// # Errors
    /// Returns [`StateError`] if the state cannot be deserialized as `S`. If it came from a start-first
    /// move and the run then fails, the move is undone.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(alias = "merge")]
    pub async fn absorbed(&self) -> Result<S, StateError> {
        self.run.record_merging();
        let state = self.run.until(|control| control.states().absorbed.pop_front()).await;
        let merged = decode(&state).inspect_err(|_| self.run.record_unmerged(state))?;
        self.run.report_usage(StateUsage::Merged);
        Ok(merged)
    }

    pub(super) fn check_size(&self, state: &[u8]) -> Result<(), HandOverError> {
        if state.len() > limits::STATE_BYTES {
            return Err(HandOverError::TooLarge { len: state.len(), max: limits::STATE_BYTES });
        }
        self.run.warn_if_large(state.len());
        Ok(())
    }

    pub(super) fn encode_checkpoint(&self, state: &S) -> Result<Option<Bytes>, HandOverError> {
        let Some(json) = self.encode(state)? else { return Ok(None) };
        self.check_size(&json)?;
        Ok(Some(json))
    }

    /// Serializes a state, and checks that a successor could read it. Returns `None` if `S` is `()`.
    fn encode(&self, state: &S) -> Result<Option<Bytes>, HandOverError> {
        if TypeId::of::<S>() == TypeId::of::<()>() {
            return Ok(None);
        }

        let json = serde_json::to_string(state)?;
        pogo_core::json::decode::<S>(json.as_bytes()).map_err(HandOverError::Unreadable)?;
        Ok(Some(self.run.keep_unknown_fields(json, fields::rewrite::<S>)))
    }
}

/// # Detect lost state
impl<S> ChildContext<S> {
    /// Returns whether this run lacks the latest state that the child stored, for example because a store has lost
    /// data. [`inherited`](Self::inherited) then returns an older checkpoint or `None`, although the child is not new.
    pub fn has_lost_state(&self) -> bool {
        self.run.control().has_lost_state
    }
}

/// # Publish status and health
impl<S> ChildContext<S> {
    /// Publishes an application-defined status, replacing the previous one. Every member shows it
    /// as [`ChildInfo::app_status`].
    ///
    /// The status is any JSON value within [`limits::FINDING_BYTES`] (1 KiB) and
    /// [`limits::FINDING_DEPTH`]. It is sent to all members, so publish changes rather than every
    /// measurement.
    ///
    /// # Errors
    /// Returns [`AppStatusError`] if the value exceeds a limit or cannot be serialized. The previous
    /// status is unchanged.
    ///
    /// [`ChildInfo::app_status`]: pogo_core::node::ChildInfo::app_status
    #[doc(alias("tell", "publish"))]
    pub fn set_status(&self, status: &impl Serialize) -> Result<(), AppStatusError> {
        self.run.found(AppStatus::new(status)?);
        Ok(())
    }

    /// Reports that the child needs attention, for example because its database is unreachable.
    /// Every member shows `reason`, truncated to 256 bytes, as [`ChildInfo::unhealthy`].
    ///
    /// An unhealthy child keeps running and receiving calls. To be restarted, return an error
    /// instead. The report lasts until [`set_healthy`](Self::set_healthy) or the end of this run.
    /// Each new reason is sent to all members, so leave out values that change constantly.
    ///
    /// [`ChildInfo::unhealthy`]: pogo_core::node::ChildInfo::unhealthy
    pub fn set_unhealthy(&self, reason: impl Into<String>) {
        let reason = Some(reason.into()).filter(|reason| !reason.trim().is_empty());
        self.run.report_health(Some(reason.unwrap_or_else(|| "no reason given".to_owned())));
    }

    /// Clears the report of [`set_unhealthy`](Self::set_unhealthy). Every run starts healthy.
    pub fn set_healthy(&self) {
        self.run.report_health(None);
    }
}

/// # Spawn subtasks
impl<S> ChildContext<S> {
    /// Spawns a task that is aborted when this run ends. The run counts as exited only after the
    /// task has been dropped. Does nothing if the run has already ended.
    ///
    /// If the task panics, that is logged and counted, and the child keeps running. Use
    /// [`spawn_linked`](Self::spawn_linked) for a task that the child cannot do without.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.run.spawn(task.map(Ok), OnFailure::Report);
    }

    /// Like [`spawn`](Self::spawn), but the run fails if the task returns an error or panics. The
    /// child's future is then dropped, and its restart setting applies.
    ///
    /// If the task returns `Ok`, the child keeps running. Return `Ok` if the child has closed a channel
    /// to the task, because an error can still fail a run that is just returning.
    ///
    /// After a stop request, a failure is only logged and counted, so that the child can hand over.
    #[doc(alias = "spawn_link")]
    pub fn spawn_linked(&self, task: impl Future<Output = Exit> + Send + 'static) {
        self.run.spawn(task, OnFailure::FailRun);
    }
}

/// # Fence a strict or quorum child
impl<S> ChildContext<S> {
    /// Returns the fencing token of a strict child, or `None` in other modes. Resources that the
    /// child writes to must reject tokens lower than the highest they have seen.
    ///
    /// A restart on the same member can keep the token, so it does not fence a request that the previous run has left in flight.
    #[doc(alias = "fencing_token")]
    pub fn token(&self) -> Option<FencingToken> {
        self.run.start.token
    }

    /// Returns how long a strict child may keep running if its member's lease is not renewed, or
    /// `None` in other modes.
    ///
    /// When this reaches zero, the child's future is dropped without being polled again. Code
    /// between two await points cannot be interrupted, so protect it with the fencing token.
    pub fn valid_for(&self) -> Option<Duration> {
        self.run.lease_fence().map(Fence::valid_for)
    }

    /// Returns the time left for a strict or quorum child without another renewal, or `None` if it has no deadline.
    ///
    /// The supervisor enforces this deadline itself, but only while its process runs. If the child controls an external
    /// process, pass the deadline to a watchdog there, and refresh it well before it expires.
    ///
    /// # Errors
    /// [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stop_deadline(&self) -> Result<Option<StopDeadline>, Stopped> {
        let supervisor = self.run.supervisor.as_ref().ok_or(Stopped)?;
        let spec = Arc::clone(&self.run.start.spec);
        let response = supervisor.inner.ask(|reply| Command::StopDeadline(spec, reply));
        let Some(StopDeadline { stop_in, kill_in }) = response.await? else { return Ok(None) };

        // The driver may have rejoined. A strict run is bound to the lease of the session that it started in.
        let limit = self.valid_for().map_or(Duration::MAX, |left| left.saturating_sub(KILL));
        Ok(Some(StopDeadline { stop_in: stop_in.min(limit), kill_in: kill_in.min(limit) }))
    }
}

/// # Handle requests
impl<S> ChildContext<S> {
    /// Waits for the next [call](crate::ChildRef::call) or cast, and returns the request and a reply handle.
    /// Returns `None` once the child has been asked to stop and has finished its mailbox.
    ///
    /// Requests are queued in order. If this run ends, unread requests whose callers are waiting
    /// for a reply go to the child's next run. Unread casts are dropped.
    ///
    /// After a stop request, the mailbox is closed, and this method returns the requests that are already
    /// in it. New requests wait for the child's next run, including those that the child sends to itself.
    ///
    /// It returns `None` early in two cases, and the remaining casts are logged and counted as dropped:
    ///
    /// * The next request would probably extend into the last quarter of the grace period, which is
    ///   reserved for the handover.
    /// * The reason is [`StopReason::OwnershipLost`] or [`StopReason::Superseded`].
    ///
    /// A request that makes the child fail costs one restart. If the run has served a request before, the restart has
    /// the shortest delay and the failure does not lead towards quarantine.
    ///
    /// A child is unhealthy if a caller gives up while the child has not looked for its next request for 4 s. This
    /// reveals a handler that hangs, and two children that wait for each other. The child is not restarted, and is
    /// healthy again once it reads its mailbox. Move long work to a task, together with the reply handle.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{Callable, ChildContext, Exit};
    ///
    /// async fn add<C>(cx: ChildContext<u64>) -> Exit
    /// where
    ///     C: Callable<State = u64, Request = u64, Reply = u64>,
    /// {
    ///     let mut sum = cx.inherited()?.unwrap_or(0);
    ///     cx.ready();
    ///     while let Some((number, reply)) = cx.next_request::<C>().await {
    ///         sum += number;
    ///         reply.send(sum);
    ///     }
    ///     Ok(cx.hand_over(&sum)?)
    /// }
    /// ```
    #[doc(alias("called", "recv", "handle_call"))]
    pub async fn next_request<C: Callable<State = S>>(
        &self,
    ) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        self.count_as_callable::<C>();
        self.run.mailbox.next_until_stopped::<C>(&self.run).await
    }

    /// Records that this member needs a port for calls while the run exists (R29).
    fn count_as_callable<C: Child>(&self) {
        // The agent's monitors publish their results as a status, so they are complete without calls.
        if C::KIND != "service_monitor"
            && let Some(supervisor) = &self.run.supervisor
        {
            let callable_runs = &supervisor.inner.router.local_runs.callable_runs;
            self.run.mailbox.callable.get_or_init(|| Arc::clone(callable_runs));
        }
    }
}

fn decode<S: DeserializeOwned>(state: &Bytes) -> Result<S, StateError> {
    pogo_core::json::decode(state).map_err(|source| StateError { len: state.len(), source })
}

impl<S> Clone for ChildContext<S> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.run))
    }
}

impl<S> fmt::Debug for ChildContext<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildContext")
            .field("id", self.id())
            .field("member", self.member())
            .field("attempt", &self.attempt())
            .finish_non_exhaustive()
    }
}
