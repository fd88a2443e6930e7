//! Watching a read (R40).
//!
//! A member has one [`feed`] for each watched read, however many streams it serves. The feed asks the entity's [`waiters`] to
//! report the next change, and then repeats the read. Values therefore have the guarantees of ordinary reads.

mod feed;
pub(crate) mod waiters;

use std::{
    fmt,
    pin::Pin,
    task::{self, Poll},
};

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};

use self::feed::Subscription;
use crate::{EntityError, Json, Never, Response, call::decode, error::Failure, reference::RawCall};

/// The results of a read: the current one, and then each one that differs. [`ReadCall::watch`](crate::ReadCall::watch) creates it.
///
/// It implements `futures::Stream`, and also has its own [`next`](Self::next).
///
/// * Every value comes from stored state. An older value never follows a newer one, unless the kind is `available` or the
///   backend loses data.
/// * A slow reader skips to the latest value.
/// * An error is an item like any other, and the stream continues. It is [`EntityError::Missing`] until the entity is created.
/// * The stream waits silently while the entity moves, is unreachable or cannot start. It ends when this member stops.
/// * If two members fail during one read, the item has the cause `Crashed`. The read is repeated after 16 s, and each further
///   such pause is four times as long.
/// * If the request itself is invalid, that error is the only item.
/// * The read is repeated when the stored state or alarm changes, and not when time passes.
/// * A watched entity stays in memory, and delays no drain.
///
/// If the entity is paused, the stream returns one error with the cause `Paused`, and the current result after the
/// resume. Results are compared as JSON, so a `HashSet` can repeat. A member makes two calls for each change, however
/// many of its streams watch the same read with the same arguments.
#[must_use = "nothing is read until this is polled"]
pub struct Watch<R, X = Never> {
    responses: BoxStream<'static, Response>,
    decode: fn(Response) -> Result<R, EntityError<X>>,
}

impl<R: Json, X: Json> Watch<R, X> {
    pub(crate) fn new(call: RawCall) -> Self {
        Self { responses: responses(call), decode: |response| decode(response, false) }
    }

    /// Waits for the next result. Returns `None` at the end of the stream.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<R, EntityError<X>>> {
        self.responses.next().await.map(self.decode)
    }
}

fn responses(RawCall { entity, request, is_write, .. }: RawCall) -> BoxStream<'static, Response> {
    let request =
        if is_write { Err(Failure::misuse("only a read can be watched")) } else { request };

    let responses = stream::once(async move {
        match request.and_then(|request| entity.refuse_own_handler().map(|()| request)) {
            Ok(mut request) => {
                // A stale read could return an older value after a newer one.
                request.stale = false;
                stream::unfold(Subscription::new(entity, request), next).left_stream()
            }
            Err(failure) => stream::iter([Response::NotApplied(failure)]).right_stream(),
        }
    });
    responses.flatten().fuse().boxed()
}

async fn next(mut subscription: Subscription) -> Option<(Response, Subscription)> {
    Some((subscription.next().await?, subscription))
}

impl<R, X> Stream for Watch<R, X> {
    type Item = Result<R, EntityError<X>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.as_mut().poll_next(cx).map(|next| next.map(self.decode))
    }
}

impl<R, X> fmt::Debug for Watch<R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
