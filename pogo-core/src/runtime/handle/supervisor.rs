//! The application's handle to a supervisor.

use std::{fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration};

use tokio::sync::{mpsc, oneshot};

use super::{batch, declared::DeclaredSet, entity_support::SharedFacts, events::Events};
use crate::{
    LOG,
    id::{ChildId, MemberName},
    node::{
        DrainReport, Drained, MemberView, Reply, Request, RequestError, StartChildError, StartMode,
        Started, Terminated,
    },
    runtime::{
        calls::router::Router,
        child::kinds::Kinds,
        error::Stopped,
        messages::command::{Command, ask},
        metrics::Metrics,
        primitives::{
            clock::{MemberClock, SystemClock},
            fifo_watch,
        },
    },
    spec::ChildSpec,
    time::Clock,
};

/// How a batch of starts handles the failure of one spec.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Batch {
    /// Each spec succeeds or fails independently.
    #[default]
    EachAlone,
    /// All specs are checked first, and none is started if one is invalid or conflicts.
    ///
    /// This is not a transaction. After a backend failure or a concurrent start, the children
    /// already written are terminated again. They may have run, so their result is
    /// [`RequestError::Unknown`].
    AllOrNothing,
}

/// The result of a drain request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DrainOutcome {
    /// This member has drained and left.
    Drained(Drained),
    /// The request is stored, and the other member drains asynchronously.
    Asked,
}

/// A handle to a cluster member that keeps children running. It is cheap to clone.
///
/// Dropping the last handle shuts the supervisor down in the background. Call
/// [`drain_and_shutdown`](Self::drain_and_shutdown) to leave gracefully. Handles from
/// [`ChildContext::supervisor`](crate::runtime::ChildContext::supervisor) do not count.
///
/// No method blocks. If a future is dropped after it has submitted its request, the request still
/// takes effect.
///
/// | Task | Method |
/// |---|---|
/// | Run a fixed list of children | [`Builder::declare`](crate::runtime::Builder::declare) |
/// | Run one child per key, from its first call | [`on_demand`](Self::on_demand) |
/// | Start, change or stop one child at run time | [`start_child`](Self::start_child), [`start_or_replace`](Self::start_or_replace), [`terminate_child`](Self::terminate_child) |
/// | Follow a list that changes at run time | [`apply_set`](Self::apply_set) |
/// | Send a request to a child | [`call`](Self::call) |
/// | Inspect children | [`lookup`](Self::lookup), [`which_children`](Self::which_children), [`watch`](Self::watch) |
/// | Wait for SIGTERM, Ctrl-C or an operator's drain | [`shutdown_requested`](Self::shutdown_requested) |
/// | Leave the cluster | [`drain_and_shutdown`](Self::drain_and_shutdown) |
///
/// # Examples
///
/// ```
/// # use pogo_core::{runtime::Supervisor, spec::ChildSpec};
/// # async fn example<B>(supervisor: Supervisor<B>, spec: ChildSpec) {
/// match supervisor.start_child(spec).await {
///     Ok(_) => println!("the cluster has stored the spec"),
///     Err(error) if error.may_have_applied() => println!("the child may run: {error}"),
///     Err(error) => println!("nothing was changed: {error}"),
/// }
/// supervisor.shutdown().await;
/// # }
/// ```
pub struct Supervisor<B> {
    pub(in crate::runtime) inner: Arc<Inner>,
    backends: PhantomData<fn() -> B>,
}

#[derive(Debug, Clone)]
pub(in crate::runtime) struct Inner {
    pub(in crate::runtime) commands: mpsc::UnboundedSender<Command>,
    /// Whether the node is ready. The channel closes when the driver thread exits.
    pub(in crate::runtime) ready: fifo_watch::Receiver<bool>,
    pub(in crate::runtime) kinds: Kinds,
    pub(in crate::runtime) router: Arc<Router>,
    /// The clock of a manually driven member, or `None` for the system's.
    pub(in crate::runtime) clock: Option<MemberClock>,
    pub(in crate::runtime) drain_timeout: Duration,
    pub(in crate::runtime) declared: Vec<Arc<DeclaredSet>>,
    pub(in crate::runtime) facts: Arc<SharedFacts>,
    /// In the application's handles, the handle that children get. Only the former keep the member alive.
    pub(in crate::runtime) detached: Option<Arc<Self>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.detached.is_some() {
            // Sending fails only if the driver has already exited.
            drop(self.commands.send(Command::Shutdown));
        }
    }
}

impl<B> Supervisor<B> {
    pub(in crate::runtime) const fn new(inner: Arc<Inner>) -> Self {
        Self { inner, backends: PhantomData }
    }

    /// Returns the member's clock, which is virtual in a simulated cluster. Its monotonic time has no fixed origin.
    pub(in crate::runtime) fn clock(&self) -> Arc<dyn Clock> {
        match &self.inner.clock {
            Some(MemberClock(clock)) => Arc::clone(clock),
            None => Arc::new(SystemClock::start_now()),
        }
    }

    /// Returns a handle to the same supervisor with another `Backends` type, which only the builder
    /// uses.
    pub fn over<C>(&self) -> Supervisor<C> {
        Supervisor::new(Arc::clone(&self.inner))
    }

    /// Waits until this member has read the cluster's records, has seen `min_members`, and views
    /// have settled once.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn ready(&self) -> Result<(), Stopped> {
        let mut ready = self.inner.ready.clone();
        ready.wait_for(|ready| *ready).await.map_err(|_closed| Stopped)
    }

    /// Starts a child on some member of the cluster.
    ///
    /// For children that every member requests at start-up, prefer [`Builder::declare`](crate::runtime::Builder::declare),
    /// which survives a change of their arguments.
    ///
    /// Returns once the backend has stored or replicated the spec. Use
    /// [`wait_running`](Self::wait_running) to wait until the child runs.
    ///
    /// # Errors
    /// Returns `Conflict` if the id exists with a different spec. Nothing was changed unless
    /// [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_child(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::Start).await
    }

    /// Validates a spec locally without starting it. The arguments are checked only if this member
    /// offers the kind.
    ///
    /// # Errors
    /// Returns the validation error that [`start_child`](Self::start_child) would return.
    pub fn check(&self, spec: &ChildSpec) -> Result<(), StartChildError> {
        self.inner.kinds.check(spec)
    }

    /// Starts many children and returns one result per spec, in order.
    ///
    /// This is [`start_child`](Self::start_child) for a batch. To keep a group equal to a list, prefer
    /// [`apply_set`](Self::apply_set).
    ///
    /// # Errors
    /// Each spec can fail as in [`start_child`](Self::start_child). The second spec with the same
    /// id fails with `Duplicate`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_children(
        &self,
        specs: impl IntoIterator<Item = ChildSpec>,
        batch: Batch,
    ) -> Vec<Result<Started, StartChildError>> {
        batch::start(&self.inner, specs.into_iter().collect(), StartMode::Start, batch).await
    }

    /// Starts a child, or replaces its spec if it exists.
    ///
    /// Use it to change one child at run time. At start-up, prefer [`Builder::declare`](crate::runtime::Builder::declare):
    /// otherwise an old member that restarts during a deploy undoes the change.
    ///
    /// This counts as an explicit start, so it also brings back a terminated child.
    ///
    /// # Errors
    /// Fails if the spec is invalid or the backend does not acknowledge it. Nothing was changed
    /// unless [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_or_replace(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::StartOrReplace).await
    }

    /// Starts or replaces many children independently. Returns one result per spec, in order.
    ///
    /// Prefer [`apply_set`](Self::apply_set), which also stops the children that are no longer listed.
    ///
    /// # Errors
    /// Each spec can fail as in [`start_or_replace`](Self::start_or_replace). The second spec with
    /// the same id fails with `Duplicate`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_or_replace_children(
        &self,
        specs: impl IntoIterator<Item = ChildSpec>,
    ) -> Vec<Result<Started, StartChildError>> {
        let specs = specs.into_iter().collect();
        batch::start(&self.inner, specs, StartMode::StartOrReplace, Batch::EachAlone).await
    }

    /// Replaces the spec of an existing child. Its state is handed over if the kind is unchanged. A
    /// concurrent termination wins. A change to labels alone does not restart the child.
    ///
    /// Prefer [`start_or_replace`](Self::start_or_replace), unless a missing child must stay missing.
    ///
    /// # Errors
    /// Returns `NotFound` if the child does not exist. Nothing was changed unless
    /// [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn replace_child(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::Replace).await
    }

    /// Terminates a child, on whichever member it runs. Only an explicit start brings it back.
    ///
    /// Returns once the backend has stored or replicated the termination. Use
    /// [`wait_gone`](Self::wait_gone) to wait until the child has exited.
    ///
    /// Terminating one of the [`failed_children`](Self::failed_children) removes it from that list.
    /// A finished job from [`apply`](Self::apply) is forgotten, so the next list runs it again.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn terminate_child(&self, id: &ChildId) -> Result<Terminated, RequestError> {
        let reply = self.inner.request(Request::Terminate(id.clone())).await?;
        let Reply::Terminated(result) = reply else { return Err(unexpected(&reply)) };
        result
    }

    /// Terminates many children independently. Returns one result per id, in order.
    ///
    /// # Errors
    /// Each termination can fail as in [`terminate_child`](Self::terminate_child).
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn terminate_children(
        &self,
        ids: impl IntoIterator<Item = ChildId>,
    ) -> Vec<Result<Terminated, RequestError>> {
        batch::terminate(&self.inner, ids.into_iter().collect()).await
    }

    /// Restarts a child on its current member, and ends any backoff or quarantine. Returns whether
    /// the child exists. A concurrent termination wins. A finished job from [`apply`](Self::apply) runs again.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn restart_child(&self, id: &ChildId) -> Result<bool, RequestError> {
        let reply = self.inner.request(Request::Restart(id.clone())).await?;
        let Reply::Restarted(result) = reply else { return Err(unexpected(&reply)) };
        result
    }

    /// Returns this member as others see it. That includes any suffix added to its name, and its
    /// advertised address if the backend has one.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn me(&self) -> Result<MemberView, Stopped> {
        // The member list includes the local member from its join until it stops.
        self.inner
            .ask(Command::Members)
            .await?
            .into_iter()
            .find(|member| member.is_me)
            .ok_or(Stopped)
    }

    /// Returns a snapshot of this member's metrics.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn metrics(&self) -> Result<Metrics, Stopped> {
        self.inner.ask(Command::Metrics).await
    }

    /// Returns a stream of events that begins with a snapshot.
    pub fn events(&self) -> Events {
        Events::new(self.inner.commands.downgrade())
    }

    /// Stops placing new children on a member. Its current children keep running.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn cordon(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Cordon(member.clone())).await?)
    }

    /// Undoes [`cordon`](Self::cordon). Also ends a member's probation, and readmits a member that
    /// returned after [`forget`](Self::forget).
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn uncordon(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Uncordon(member.clone())).await?)
    }

    /// Returns a timeout for [`drain`](Self::drain) that suits the backend: 30 s with the `wan`
    /// preset of gossip and libp2p, and 10 s with the other presets and built-in backends.
    pub fn drain_timeout(&self) -> Duration {
        self.inner.drain_timeout
    }

    /// Stops counting a failed member towards quorums, so that another machine can take its place.
    ///
    /// If a member with this name returns, it is cordoned and part of no quorum until
    /// [`uncordon`](Self::uncordon) readmits it. The request is idempotent.
    ///
    /// If the unreachable members are enough for a quorum, first make sure that they are shut
    /// down. Behind a partition they would not learn of the request, and children would run twice.
    ///
    /// # Errors
    /// Returns a [`RequestError`], for example if the member is live or unknown, or if another
    /// member needs an upgrade. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn forget(&self, member: &MemberName) -> Result<(), RequestError> {
        of_member(self.inner.request(Request::Forget(member.clone())).await?)
    }

    /// Moves a member's children elsewhere within the given time, and makes the member leave.
    ///
    /// Use it for another member. To make this member leave, prefer [`drain_and_shutdown`](Self::drain_and_shutdown).
    ///
    /// For the local member, returns when its children are ready elsewhere or the time is over. For another member,
    /// returns once the request is stored; [`last_drain`](Self::last_drain) has the result once it has left.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn drain(
        &self,
        member: &MemberName,
        within: Duration,
    ) -> Result<DrainOutcome, RequestError> {
        let report = self.drain_with_report(member, within).await?;
        Ok(report.map_or(DrainOutcome::Asked, |report| DrainOutcome::Drained(report.children)))
    }

    /// Like [`drain`](Self::drain), but also lists the children that are not ready elsewhere, lost their state or
    /// were stopped although it was not safe. Returns `None` if `member` is another member, whose drain continues
    /// in the background.
    ///
    /// Prefer [`drain_and_shutdown`](Self::drain_and_shutdown), which returns the same report.
    ///
    /// # Errors
    /// Returns the same errors as [`drain`](Self::drain).
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the drain.
    pub async fn drain_with_report(
        &self,
        member: &MemberName,
        within: Duration,
    ) -> Result<Option<DrainReport>, RequestError> {
        let request = Request::Drain { member: member.clone(), deadline: within };
        let reply = self.inner.request(request).await?;
        if let Reply::DrainReport(report) = reply {
            return Ok(Some(*report));
        }
        of_member(reply).map(|()| None)
    }

    /// Moves this member's children elsewhere, leaves the cluster and waits until the supervisor has
    /// exited. Call it after [`shutdown_requested`](Self::shutdown_requested).
    ///
    /// Children that have not moved after `within` are stopped, with their grace period.
    /// [`drain_timeout`](Self::drain_timeout) is a suitable value. If a drain is already in progress,
    /// this method waits for it.
    ///
    /// Returns `None` if there was no drain, because the member had already stopped or had been
    /// evicted. The supervisor has exited in either case.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel a drain that has begun.
    #[doc(alias("leave", "graceful_shutdown"))]
    pub async fn drain_and_shutdown(&self, within: Duration) -> Option<DrainReport> {
        let report = match self.me().await {
            Ok(me) => self.drain_with_report(&me.id.name, within).await.ok().flatten(),
            Err(Stopped) => None,
        };
        self.shutdown().await;
        report
    }

    /// Returns a future that resolves when the supervisor has exited for any reason, for example
    /// because an operator drained this member. The future does not keep the member alive.
    ///
    /// # Cancel safety
    /// The future is cancel safe.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<B> {
        let mut ready = self.inner.ready.clone();
        async move { while ready.changed().await.is_ok() {} }
    }

    /// Stops the local children, leaves the cluster and waits until the supervisor has exited.
    /// Other members take over the children. Further calls wait for the same shutdown.
    ///
    /// In a service, prefer [`drain_and_shutdown`](Self::drain_and_shutdown), which moves the children before it
    /// leaves.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the shutdown.
    pub async fn shutdown(&self) {
        // Sending fails only if the driver has already exited.
        drop(self.inner.commands.send(Command::Shutdown));
        self.stopped().await;
    }

    async fn start_one(
        &self,
        spec: ChildSpec,
        mode: StartMode,
    ) -> Result<Started, StartChildError> {
        self.inner.kinds.check(&spec)?;
        let request = Request::Start { specs: vec![spec], mode, all_or_nothing: false };
        let reply = self.inner.request(request).await?;
        let Reply::Started(results) = reply else { return Err(unexpected(&reply).into()) };
        results.into_iter().next().unwrap_or_else(|| Err(RequestError::Stopping.into()))
    }
}

impl Inner {
    /// Sends a request to the node and waits for its reply.
    pub(in crate::runtime) async fn request(
        &self,
        request: Request,
    ) -> Result<Reply, RequestError> {
        self.ask(|reply| Command::Client(request, reply))
            .await
            .map_err(|Stopped| RequestError::Stopping)
    }

    /// Sends a command to the driver and waits for its response.
    pub(in crate::runtime) fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> impl Future<Output = Result<T, Stopped>> {
        ask(&self.commands, command)
    }
}

fn of_member(reply: Reply) -> Result<(), RequestError> {
    let Reply::Member(result) = reply else { return Err(unexpected(&reply)) };
    result
}

/// Logs a reply that does not match its request type, which would be a bug in the node.
pub(super) fn unexpected(reply: &Reply) -> RequestError {
    debug_assert!(false, "unexpected reply type: {reply:?}");
    tracing::error!(target: LOG, ?reply, "the reply does not match its request type");
    RequestError::Stopping
}

impl<B> Clone for Supervisor<B> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.inner))
    }
}

impl<B> fmt::Debug for Supervisor<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").field("kinds", &self.inner.kinds).finish_non_exhaustive()
    }
}
