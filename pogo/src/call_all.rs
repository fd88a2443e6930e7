//! Calls every child of a kind.

use std::{collections::BTreeMap, fmt, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use pogo_runtime::internal::reference_to;
use tokio::time::timeout;

use crate::{CallError, Callable, ChildId, Listing, Stopped, backend::SupervisorOver};

/// The same as for a single call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_CONCURRENCY: usize = 64;

/// Adds [`call_all`](Self::call_all) to the supervisor. `pogo::prelude` imports it.
pub trait SupervisorExt {
    /// Sends `request` to every child of the kind `C` in the cluster, and returns each child's result by its id.
    ///
    /// The children are those that this member lists when the call begins. Each gets one [call](crate::ChildRef::call),
    /// and a failure affects no other child. At most 64 calls are in progress at once, and each has 5 s from its own
    /// start. In the worst case, the whole call therefore takes 5 s for every 64 children. [`CallingAll`] changes both limits.
    ///
    /// | Child | Result |
    /// |---|---|
    /// | Starts, restarts or moves | The call waits for it. If it does not run in time, the error has the cause |
    /// | Is idle | The call wakes it |
    /// | Is paused | [`CallError::Paused`], at once |
    /// | Hangs, or never reads its mailbox | [`CallError::Timeout`] |
    /// | Is deleted meanwhile | [`CallError::NotFound`] |
    ///
    /// The children must be registered as the type `C`. For workers that are functions, use [`Workers::call_all`](crate::Workers::call_all).
    ///
    /// The calls are not atomic, and Pogo does not store the request. A child that starts later does not receive it, so let
    /// a worker also load its settings when it starts.
    ///
    /// # Errors
    /// Returns [`CallAllError`] if this member cannot list the children. No child was called.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the requests that have not been read. Other children may have executed theirs.
    ///
    /// # Examples
    /// ```
    /// use pogo::prelude::*;
    ///
    /// # async fn example<Worker: Callable<Request = (), Reply = u64>>(member: Supervisor) -> Exit {
    /// for (id, result) in member.call_all::<Worker>(&()).await? {
    ///     match result {
    ///         Ok(offset) => println!("{id} is at {offset}"),
    ///         Err(error) => println!("{error}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("multi_call", "broadcast", "scatter_gather"))]
    fn call_all<'a, C: Callable>(&self, request: &'a C::Request) -> CallingAll<'a, C>;
}

impl<B> SupervisorExt for SupervisorOver<B> {
    fn call_all<'a, C: Callable>(&self, request: &'a C::Request) -> CallingAll<'a, C> {
        CallingAll::new(self.over(), C::KIND, request)
    }
}

/// The reason why [`call_all`](SupervisorExt::call_all) has called no child.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallAllError {
    /// The calling supervisor has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// This member is not [ready](crate::Supervisor::ready), so its list of children may be incomplete.
    #[error(
        "this member is still joining the cluster after {within:?}, so no child was called: retry once it is ready"
    )]
    #[non_exhaustive]
    NotReady {
        /// How long the call has waited.
        within: Duration,
    },
}

/// A [call to every child of a kind](SupervisorExt::call_all) that has not been sent yet. Await it to send the requests.
#[must_use = "no request is sent until this is awaited"]
pub struct CallingAll<'a, C: Callable> {
    member: SupervisorOver<()>,
    kind: &'static str,
    request: &'a C::Request,
    within: Duration,
    concurrency: usize,
}

impl<'a, C: Callable> CallingAll<'a, C> {
    pub(crate) const fn new(
        member: SupervisorOver<()>,
        kind: &'static str,
        request: &'a C::Request,
    ) -> Self {
        Self { member, kind, request, within: DEFAULT_TIMEOUT, concurrency: DEFAULT_CONCURRENCY }
    }

    /// Sets the timeout of each child's call. It also limits the wait for this member to become ready.
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Sets the maximum number of calls in progress. Zero counts as one.
    pub fn concurrency(mut self, limit: usize) -> Self {
        self.concurrency = limit.max(1);
        self
    }

    async fn list_children(&self) -> Result<Vec<ChildId>, CallAllError> {
        let within = self.within;
        let ready = timeout(within, self.member.ready()).await;
        ready.map_err(|_elapsed| CallAllError::NotReady { within })??;

        let children = self.member.which_children(Listing::Global).await?;
        let of_kind = children.into_iter().filter(|child| child.kind.as_str() == self.kind);
        Ok(of_kind.map(|child| child.id).collect())
    }

    async fn call_child(&self, id: ChildId) -> (ChildId, Result<C::Reply, CallError>) {
        let child = reference_to::<C>(&self.member, id.clone(), self.kind);
        (id, child.call(self.request).within(self.within).await)
    }
}

impl<'a, C: Callable> IntoFuture for CallingAll<'a, C> {
    type Output = Result<BTreeMap<ChildId, Result<C::Reply, CallError>>, CallAllError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let ids = self.list_children().await?;
            let calls = stream::iter(ids).map(|id| self.call_child(id));
            Ok(calls.buffer_unordered(self.concurrency).collect().await)
        }
        .boxed()
    }
}

impl<C: Callable> fmt::Debug for CallingAll<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallingAll")
            .field("kind", &self.kind)
            .field("within", &self.within)
            .field("concurrency", &self.concurrency)
            .finish_non_exhaustive()
    }
}
