//! Calls for a manually driven node, such as a member of a simulated cluster.

use std::{fmt::Debug, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, MemberName},
    node::{ChildInfo, Event},
};
use tokio::{runtime::Handle, sync::watch};

use crate::{
    calls::{
        directory::{ChildStatus, Directory},
        error::CallError,
        local_runs::LocalRuns,
        request::Call,
        router::Router,
        timer::CallTimer,
    },
    child::definition::Callable,
    error::Stopped,
    messages::command::PendingStream,
};

/// Provides a manually driven member with child locations and connections to other members.
pub trait ClusterView: Debug + Send + Sync + 'static {
    /// Subscribes to a child's status as this member sees it.
    fn watch(&self, child: &ChildId) -> watch::Receiver<Option<ChildInfo>>;

    /// Opens a stream to another member.
    fn open(&self, to: &MemberName) -> PendingStream;
}

/// Calls children on behalf of a manually driven member. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Asker(Arc<Router>);

impl Asker {
    /// Creates a caller whose timeouts use the clock of `runtime`.
    pub(super) fn new(local_runs: Arc<LocalRuns>, view: impl ClusterView, runtime: Handle) -> Self {
        let timer = CallTimer::by(runtime.clone());
        Self(Arc::new(Router::new(local_runs, Box::new(ViewDirectory(view)), timer, runtime)))
    }

    pub(super) const fn sharing(router: Arc<Router>) -> Self {
        Self(router)
    }

    /// Passes on an event of the member's node.
    ///
    /// With these events, a call to a failed member returns [`CallError::Lost`] as soon as the child runs elsewhere.
    /// Without them, it waits for a response, a broken connection or its timeout.
    pub fn observe(&self, event: &Event) {
        self.0.observe(event);
    }

    /// Calls a child like [`ChildRef::call`](crate::ChildRef::call).
    ///
    /// # Errors
    /// Returns [`CallError`] if there is no reply. [`CallError::may_have_run`] tells whether the
    /// child may have executed the request.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the request if the child has not read it yet.
    pub async fn call<C: Callable>(
        &self,
        id: &ChildId,
        request: &C::Request,
        within: Duration,
    ) -> Result<C::Reply, CallError> {
        let call = Call::<C> { kind: C::KIND, request };
        self.0.send(id.into(), &call, within).await.map(|replied| replied.reply)
    }
}

#[derive(Debug)]
struct ViewDirectory<L>(L);

impl<L: ClusterView> Directory for ViewDirectory<L> {
    fn watch(&self, child: &ChildId) -> BoxFuture<'static, Result<ChildStatus, Stopped>> {
        let status = self.0.watch(child).into();
        Box::pin(async { Ok(status) })
    }

    fn connect(
        &self,
        member: &MemberName,
    ) -> BoxFuture<'static, Result<Option<PendingStream>, Stopped>> {
        let connect = self.0.open(member);
        Box::pin(async { Ok(Some(connect)) })
    }
}
