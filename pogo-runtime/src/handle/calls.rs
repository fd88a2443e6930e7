//! [`Calling`], a call that has not been sent yet.

use std::{
    fmt,
    future::{Future, IntoFuture},
    pin::Pin,
    sync::OnceLock,
    time::Duration,
};

use pogo_core::id::BootId;

use crate::{
    calls::{directory::Target, error::CallError, request::Call, router::Router},
    child::definition::Callable,
    messages::response::Replied,
};

/// Timeout of a call unless the caller sets one.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// A call that has not been sent yet. Await it to send the request.
#[must_use = "the request is not sent until this is awaited"]
pub struct Calling<'a, C: Callable> {
    router: &'a Router,
    target: Target<'a>,
    call: Call<'a, C>,
    within: Duration,
}

impl<'a, C: Callable> Calling<'a, C> {
    pub(super) const fn new(
        router: &'a Router,
        target: Target<'a>,
        kind: &'static str,
        request: &'a C::Request,
    ) -> Self {
        Self { router, target, call: Call { kind, request }, within: DEFAULT_TIMEOUT }
    }

    /// Sets the timeout of the call. The child can read the remaining time.
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Sends the request and returns the reply, together with the fencing token if the child is
    /// strict.
    ///
    /// # Errors
    /// Returns [`CallError`] if there is no reply. [`CallError::may_have_run`] tells whether the
    /// child may have executed the request.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the request if the child has not read it yet.
    pub fn replied(self) -> impl Future<Output = Result<Replied<C::Reply>, CallError>> + Send {
        let Self { router, target, call, within } = self;
        async move { router.send(target, &call, within).await }
    }
}

impl<'a, C: Callable> IntoFuture for Calling<'a, C> {
    type Output = Result<C::Reply, CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { router, target, call, within } = self;
        Box::pin(
            async move { router.send(target, &call, within).await.map(|replied| replied.reply) },
        )
    }
}

impl<C: Callable> fmt::Debug for Calling<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calling")
            .field("id", &self.target.id)
            .field("within", &self.within)
            .finish_non_exhaustive()
    }
}

/// Sends a request that the child answers only after an event. Its latency would distort the call metrics.
///
/// # Errors
/// Returns [`CallError`] if there is no reply.
pub async fn long_poll<C: Callable>(call: Calling<'_, C>) -> Result<C::Reply, CallError> {
    let Calling { router, target, call, within } = call;
    let began = tokio::time::Instant::now();
    Ok(router.send_unmeasured(target, &call, began, within).await?.reply)
}

/// Makes a call set `lost_on` to the process that fails or becomes unreachable while it has the request, or to `None` if
/// that process has not named itself.
pub const fn noting_loss<'a, C: Callable>(
    mut call: Calling<'a, C>,
    lost_on: &'a OnceLock<Option<BootId>>,
) -> Calling<'a, C> {
    call.target.lost_on = Some(lost_on);
    call
}
