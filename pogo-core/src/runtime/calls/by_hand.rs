//! Calls for a manually driven node, such as a member of a simulated cluster.

use std::{fmt::Debug, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::watch};

use super::{
    CallError, Callable,
    desk::{Desk, Directory, Way},
    errand::Call,
    here::Here,
    patience::Patience,
};
use crate::{
    id::{ChildId, MemberName},
    node::{ChildInfo, Event},
    runtime::error::Stopped,
};

/// Provides a manually driven member with child locations and connections to other members.
pub trait Lookout: Debug + Send + Sync + 'static {
    /// Subscribes to a child's status as this member sees it.
    fn watch(&self, child: &ChildId) -> watch::Receiver<Option<ChildInfo>>;

    /// Opens a stream to another member.
    fn open(&self, to: &MemberName) -> Way;
}

/// Calls children on behalf of a manually driven member. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Asker(Arc<Desk>);

impl Asker {
    /// Creates a caller whose timeouts use the clock of `runtime`.
    pub(in crate::runtime) fn new(here: Arc<Here>, lookout: impl Lookout, runtime: Handle) -> Self {
        let patience = Patience::by(runtime.clone());
        Self(Arc::new(Desk::new(here, Box::new(Seen(lookout)), patience, runtime)))
    }

    /// Passes on an event of the member's node.
    ///
    /// With these events, a call to a failed member returns [`CallError::Lost`] as soon as the child runs elsewhere.
    /// Without them, it waits for a response, a broken connection or its timeout.
    pub fn observe(&self, event: &Event) {
        self.0.observe(event);
    }

    /// Calls a child like [`Supervisor::call`](crate::runtime::Supervisor::call).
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
        self.0.ask(id, &Call::<C>(request), within).await.map(|replied| replied.reply)
    }
}

#[derive(Debug)]
struct Seen<L>(L);

impl<L: Lookout> Directory for Seen<L> {
    fn watch(
        &self,
        child: &ChildId,
    ) -> BoxFuture<'static, Result<watch::Receiver<Option<ChildInfo>>, Stopped>> {
        let sight = self.0.watch(child);
        Box::pin(async { Ok(sight) })
    }

    fn way(&self, member: &MemberName) -> BoxFuture<'static, Result<Option<Way>, Stopped>> {
        let way = self.0.open(member);
        Box::pin(async { Ok(Some(way)) })
    }
}
