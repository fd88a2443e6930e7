//! The application's handle to a supervisor.

use std::{fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration};

use pogo_backend::{Backends, SystemClock};
use pogo_core::{
    id::Scope,
    node::{Reply, Request, RequestError},
    time::Clock,
};
use pogo_membership_memory::MemoryOnly;
use tokio::sync::{mpsc, oneshot};

use super::{
    declared::DeclaredSet,
    entity_support::SharedFacts,
    process_exit::{DriverThread, PanicDetector, log_in_drop},
};
use crate::{
    LOG,
    calls::{homes::Homes, router::Router},
    child::kinds::Kinds,
    error::Stopped,
    messages::command::{Command, ask},
    primitives::{clock::MemberClock, fifo_watch},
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

/// A handle to a cluster member that keeps children running. It is cheap to clone.
///
/// Dropping the last handle shuts the supervisor down in the background, with a warning. Call
/// [`leave`](Self::leave) to move its children first. Handles from
/// [`ChildContext::supervisor`](crate::ChildContext::supervisor) do not count.
///
/// If `main` then returns, even with an error, the process waits less than 2 s for the member to leave. It does not wait
/// after a panic, or if a handle is still alive, as in a `static`. The other members then detect a crash.
///
/// No method blocks. If a future is dropped after it has submitted its request, the request still
/// takes effect.
///
/// | Task | Method |
/// |---|---|
/// | Run a fixed list of children | [`Builder::tasks`](crate::Builder::tasks) for a function, [`Builder::declare`](crate::Builder::declare) for specs |
/// | Run until SIGTERM, Ctrl-C or an operator's drain | [`run_until_shutdown`](Self::run_until_shutdown) |
/// | Leave the cluster now | [`leave`](Self::leave) |
/// | Start, change or stop one child at run time | [`start_child`](Self::start_child), [`start_or_replace`](Self::start_or_replace), [`terminate_child`](Self::terminate_child) |
/// | Follow a list that changes at run time | [`apply_set`](Self::apply_set) |
/// | Call a child | [`child_ref`](Self::child_ref) |
/// | Create one child per key, with its first call | [`on_demand`](Self::on_demand) |
/// | Inspect children | [`lookup`](Self::lookup), [`which_children`](Self::which_children), [`watch`](Self::watch) |
/// | Manage members | [`members`](Self::members), [`cordon`](Self::cordon), [`drain`](Self::drain) |
/// | Monitor the cluster | [`events`](Self::events), [`metrics`](Self::metrics) |
/// | Back up the cluster | [`save_snapshot`](Self::save_snapshot), [`restore_snapshot`](Self::restore_snapshot) |
///
/// # Examples
///
/// ```
/// # use pogo_runtime::Supervisor;
/// # use pogo_core::spec::ChildSpec;
/// # async fn example<B>(supervisor: Supervisor<B>, spec: ChildSpec) {
/// match supervisor.start_child(spec).await {
///     Ok(_) => println!("the cluster has stored the spec"),
///     Err(error) if error.may_have_applied() => println!("the child may run: {error}"),
///     Err(error) => println!("nothing was changed: {error}"),
/// }
/// supervisor.leave().await;
/// # }
/// ```
pub struct Supervisor<B> {
    pub(crate) inner: Arc<Inner>,
    backends: PhantomData<fn() -> B>,
    _panic_detector: PanicDetector,
}

#[derive(Debug, Clone)]
pub(crate) struct Inner {
    pub(crate) commands: mpsc::UnboundedSender<Command>,
    /// Whether the node is ready. The channel closes when the driver thread exits.
    pub(crate) ready: fifo_watch::Receiver<bool>,
    pub(crate) kinds: Kinds,
    pub(crate) router: Arc<Router>,
    /// The children's runtime.
    pub(crate) runtime: tokio::runtime::Handle,
    /// The clock of a manually driven member, or `None` for the system's.
    pub(crate) clock: Option<MemberClock>,
    /// `None` for a manually driven member.
    pub(crate) scope: Option<Scope>,
    pub(crate) drain_timeout: Duration,
    pub(crate) declared: Vec<Arc<DeclaredSet>>,
    pub(crate) facts: Arc<SharedFacts>,
    /// The thread for which the exit of the process waits, once the application has dropped its handles.
    pub(crate) awaited_driver: Option<DriverThread>,
    /// In the application's handles, the handle that children get. Only the former keep the member alive.
    pub(crate) detached: Option<Arc<Self>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.detached.is_none() {
            return;
        }

        let was_running = self.commands.send(Command::Shutdown).is_ok();
        if let Some(driver) = self.awaited_driver.take() {
            driver.await_at_exit();
        }

        if was_running && self.kinds.names().next().is_some() {
            let scope = self.scope.clone();
            log_in_drop(move || {
                tracing::warn!(
                    target: LOG,
                    scope = scope.as_ref().map(Scope::as_str),
                    "the last `Supervisor` handle was dropped, so this member stops its children; keep the handle, and await \
                     `run_until_shutdown`, `leave` or `shutdown`"
                );
            });
        }
    }
}

/// # Convert a handle
impl<B> Supervisor<B> {
    pub(crate) const fn new(inner: Arc<Inner>) -> Self {
        Self { inner, backends: PhantomData, _panic_detector: PanicDetector }
    }

    /// Returns the member's clock, which is virtual in a simulated cluster. Its monotonic time has no fixed origin.
    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        match &self.inner.clock {
            Some(MemberClock(clock)) => Arc::clone(clock),
            None => Arc::new(SystemClock::start_now()),
        }
    }

    pub(crate) fn homes(&self) -> &Homes {
        &self.inner.router.local_runs.homes
    }

    /// Returns a handle to the same supervisor with another `Backends` type, which only the builder
    /// uses.
    pub fn over<C>(&self) -> Supervisor<C> {
        Supervisor::new(Arc::clone(&self.inner))
    }
}

/// The backends to whose [`Supervisor`] a child's handle converts with `into`. For others, use [`Supervisor::over`].
///
/// The conversion cannot require only [`Backends`]. That trait is in another crate, so the compiler assumes that `()` may implement it.
pub trait ApplicationBackends: Backends {}

impl ApplicationBackends for MemoryOnly {}

/// Converts a child's handle to the application's type. The result does not keep the member alive either.
impl<B: ApplicationBackends> From<Supervisor<()>> for Supervisor<B> {
    fn from(handle: Supervisor<()>) -> Self {
        Self::new(handle.inner)
    }
}

impl Inner {
    /// Sends a request to the node and waits for its reply.
    pub(crate) async fn request(&self, request: Request) -> Result<Reply, RequestError> {
        self.ask(|reply| Command::Client(request, reply))
            .await
            .map_err(|Stopped| RequestError::Stopping)
    }

    /// Sends a command to the driver and waits for its response.
    pub(crate) fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> impl Future<Output = Result<T, Stopped>> {
        ask(&self.commands, command)
    }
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
