//! Calls, pauses and inspects the workers of a job.

use std::{collections::BTreeMap, fmt, marker::PhantomData, time::Duration};

use pogo_core::{id::IdError, node::RequestError};
use pogo_runtime::{
    LookupError, PollError, ReplyTo,
    internal::{self, Protocol},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    CallError, ChildContext, ChildId, ChildInfo, ChildRef,
    backend::SupervisorOver,
    call_all::{CallAllError, CallingAll},
};

/// The same as for any other call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of a job that has a worker for each row, with the type `Q` of their requests and `R` of their replies.
///
/// Define it as a constant, so that the workers and their callers agree on those types. Both default to `()`.
///
/// # Examples
/// ```
/// use pogo::prelude::*;
///
/// const SHOUTERS: Workers<String, String> = Workers::named("shouter");
///
/// async fn shout(customer: String, cx: ChildContext) -> Exit {
///     while let Some((text, reply)) = SHOUTERS.next_request(&cx).await {
///         reply.send(format!("{customer}: {}", text.to_uppercase()));
///     }
///     Ok(())
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Exit {
/// let job = Job::for_each(SHOUTERS, ["acme".to_owned()]);
/// let member = Supervisor::builder("shop").backend("memory://").job(job, shout).start().await?;
///
/// let worker = SHOUTERS.get(&member, "acme")?;
/// member.wait_running(worker.id(), std::time::Duration::from_secs(5)).await?;
/// assert_eq!(worker.call(&"hello".to_owned()).await?, "acme: HELLO");
/// # Ok(())
/// # }
/// ```
pub struct Workers<Q = (), R = ()> {
    name: &'static str,
    timeout: Duration,
    types: PhantomData<fn(Q) -> R>,
}

impl<Q, R> Workers<Q, R> {
    /// Refers to the workers of the job `name`. Pass the result to the job's declaration in place of that name.
    pub const fn named(name: &'static str) -> Self {
        Self { name, timeout: DEFAULT_TIMEOUT, types: PhantomData }
    }

    /// Sets the timeout of each call. The default is 5 s.
    #[must_use]
    pub const fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Runs the job's query now, instead of at the next interval. Call it after you have committed a change to a row.
    ///
    /// When this returns, the workers of new rows can be called. The worker of a changed row may still wait for its turn to restart.
    ///
    /// # Errors
    /// Returns [`PollError`] if the poll is not confirmed within a minute. The next regular poll applies the change anyway.
    ///
    /// # Cancel safety
    /// The poll may still happen if the future is dropped.
    pub async fn poll_now<B>(self, member: &SupervisorOver<B>) -> Result<(), PollError> {
        internal::poll_now(&member.over(), self.name).await
    }
}

impl<Q, R> Workers<Q, R>
where
    Q: Serialize + DeserializeOwned + Clone + Send + Sync + 'static,
    R: Serialize + DeserializeOwned + Send + 'static,
{
    /// Returns a reference to the worker of the row with this key, on whichever member it runs. The worker need not exist.
    ///
    /// # Errors
    /// Returns [`IdError`] if the key is too long or has a control character.
    pub fn get<B>(
        self,
        member: &SupervisorOver<B>,
        key: impl fmt::Display,
    ) -> Result<Worker<Q, R>, IdError> {
        let member = member.over();
        let id = format!("{}/{key}", self.name).parse()?;

        let child = internal::reference_to(&member, id, self.name);
        Ok(Worker { member, child, timeout: self.timeout })
    }

    /// Sends `request` to every worker, and returns each result by the worker's id. It has the rules of
    /// [`SupervisorExt::call_all`](crate::SupervisorExt::call_all), so a paused or hanging worker fails only its own call.
    ///
    /// # Errors
    /// Returns [`CallAllError`] if this member cannot list the workers. None was called.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the requests that have not been read.
    pub async fn call_all<B>(
        self,
        member: &SupervisorOver<B>,
        request: &Q,
    ) -> Result<BTreeMap<ChildId, Result<R, CallError>>, CallAllError> {
        CallingAll::<Protocol<Q, R>>::new(member.over(), self.name, request)
            .within(self.timeout)
            .await
    }

    /// Waits for the next call to the worker that has this context. Returns `None` once the worker must stop.
    ///
    /// It has the rules of [`ChildContext::next_request`].
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next_request<S>(self, cx: &ChildContext<S>) -> Option<(Q, ReplyTo<R>)> {
        let cx: ChildContext = internal::with_state(cx.clone());
        cx.next_request::<Protocol<Q, R>>().await
    }
}

impl<Q, R> AsRef<str> for Workers<Q, R> {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl<Q, R> Clone for Workers<Q, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, R> Copy for Workers<Q, R> {}

impl<Q, R> fmt::Debug for Workers<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Workers").field(&self.name).finish()
    }
}

/// A reference to one worker, from [`Workers::get`]. It stays valid while the worker moves or restarts.
pub struct Worker<Q = (), R = ()> {
    member: SupervisorOver<()>,
    child: ChildRef<Protocol<Q, R>>,
    timeout: Duration,
}

impl<Q, R> Worker<Q, R>
where
    Q: Serialize + DeserializeOwned + Clone + Send + Sync + 'static,
    R: Serialize + DeserializeOwned + Send + 'static,
{
    /// Returns the worker's id, which the supervisor's methods take.
    pub const fn id(&self) -> &ChildId {
        self.child.id()
    }

    /// Sends a request, and waits for the reply. It has the rules of [`ChildRef::call`].
    ///
    /// # Errors
    /// Returns [`CallError`] if there is no reply.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the request if the worker has not read it yet.
    pub async fn call(&self, request: &Q) -> Result<R, CallError> {
        self.child.call(request).within(self.timeout).await
    }

    /// Stops the worker until it is resumed. Returns whether it exists.
    ///
    /// The pause survives deploys and changes of the row. If the row disappears, the pause is kept for as long as the worker's state.
    ///
    /// # Errors
    /// Returns [`RequestError`] if the pause is not confirmed.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn pause(&self) -> Result<bool, RequestError> {
        self.member.pause_child(self.id()).await
    }

    /// Ends a pause. Returns whether the worker exists.
    ///
    /// # Errors
    /// Returns [`RequestError`] if the change is not confirmed.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn resume(&self) -> Result<bool, RequestError> {
        self.member.resume_child(self.id()).await
    }

    /// Returns the worker's status and its [last failure](ChildInfo::last_failure), or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns [`LookupError`] if this member cannot tell.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn info(&self) -> Result<Option<ChildInfo>, LookupError> {
        self.member.lookup(self.id()).await
    }
}

impl<Q, R> fmt::Debug for Worker<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.child).finish()
    }
}
