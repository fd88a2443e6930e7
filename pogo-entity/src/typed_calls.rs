//! The requests that the methods of a typed reference return. They own everything that they need.

use std::{
    fmt,
    marker::PhantomData,
    pin::Pin,
    task::{self, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;

use crate::{Call, Entity, EntityError, Json, Response, Watch, call::decode, reference::RawCall};

/// A call of a method that takes `&mut self`. Await it to get the reply `R`, or an [`EntityError`] with the method's error `X`.
///
/// The write creates the entity if necessary, and resolves once the change is stored. It is applied at most once. If a crash
/// hides its outcome, the call asks for that until its timeout. In a method of an entity, pass the call to
/// [`Context::send`](crate::Context::send) instead of awaiting it.
///
/// # Cancel safety
/// If the future is dropped, the write may or may not be applied.
#[must_use = "the request is not sent until this is awaited, or passed to `Context::send`"]
pub struct WriteCall<E: Entity, R, X>(Lazy, Types<E, R, X>);

/// A call of a method that takes `&self`. Await it to get the reply `R`, or [watch](Self::watch) it.
///
/// The error is [`EntityError::Missing`] if the entity does not exist, and [`EntityError::Rejected`] with the method's error `X`.
///
/// # Cancel safety
/// The future is cancel safe, because a read changes nothing.
#[must_use = "the request is not sent until this is awaited"]
pub struct ReadCall<E: Entity, R, X>(Lazy, Types<E, R, X>);

type Types<E, R, X> = PhantomData<fn() -> (E, R, X)>;

/// A call that is sent when it is first polled.
struct Lazy {
    call: RawCall,
    sent: Option<BoxFuture<'static, Response>>,
}

impl Lazy {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Response> {
        self.sent.get_or_insert_with(|| self.call.clone().send()).as_mut().poll(cx)
    }
}

impl fmt::Debug for Lazy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("id", self.call.entity.id()).finish_non_exhaustive()
    }
}

impl<E: Entity, R, X> WriteCall<E, R, X> {
    pub(crate) const fn new(call: RawCall) -> Self {
        Self(Lazy { call, sent: None }, PhantomData)
    }
}

impl<E: Entity, R: Json, X: Json> WriteCall<E, R, X> {
    /// Sets an idempotency key of 1 to 256 bytes, such as an order number. It makes the write safe to repeat in
    /// another call, for example after the caller itself has crashed.
    ///
    /// A successful write stores its key and its reply for [10 minutes to a day](Entity::KEY_LIFETIME). A repetition in that time returns
    /// the same reply, runs no method and renews the lifetime. A different request returns [`EntityError::KeyUsed`]. A write
    /// that fails does not use up its key.
    pub fn key(mut self, key: impl fmt::Display) -> Self {
        self.0.call.set_key(key.to_string());
        self
    }

    /// Sets the timeout, which includes the time to wake or move the entity.
    ///
    /// The default is 5 s plus the backend's longest failover, or only 5 s for a `no_repeat` kind.
    pub fn within(mut self, timeout: Duration) -> Self {
        self.0.call.within = Some(timeout);
        self
    }
}

impl<E: Entity, R, X> ReadCall<E, R, X> {
    pub(crate) const fn new(call: RawCall) -> Self {
        Self(Lazy { call, sent: None }, PhantomData)
    }
}

impl<E: Entity, R: Json, X: Json> ReadCall<E, R, X> {
    /// Returns a stream of this read's current result, and then of each changed one.
    pub fn watch(self) -> Watch<R, X> {
        Watch::new(self.0.call)
    }

    /// Lets the read return an outdated value instead of waiting for the backend.
    ///
    /// It sees the state that the instance has last stored. It still needs a running instance that this member can reach.
    pub fn stale(mut self) -> Self {
        self.0.call.allow_stale();
        self
    }

    /// Sets the timeout, as for a [write](WriteCall::within).
    pub fn within(mut self, timeout: Duration) -> Self {
        self.0.call.within = Some(timeout);
        self
    }
}

impl<E: Entity, R: Json, X: Json> Future for WriteCall<E, R, X> {
    type Output = Result<R, EntityError<X>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx).map(|response| decode(response, self.0.call.is_write))
    }
}

impl<E: Entity, R: Json, X: Json> Future for ReadCall<E, R, X> {
    type Output = Result<R, EntityError<X>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx).map(|response| decode(response, self.0.call.is_write))
    }
}

impl<E: Entity, R, X> From<WriteCall<E, R, X>> for Call<'_, E, R, X> {
    fn from(write: WriteCall<E, R, X>) -> Self {
        Self::new(write.0.call)
    }
}

impl<E: Entity, R, X> From<ReadCall<E, R, X>> for Call<'_, E, R, X> {
    fn from(read: ReadCall<E, R, X>) -> Self {
        Self::new(read.0.call)
    }
}

impl<E: Entity, R, X> fmt::Debug for WriteCall<E, R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<E: Entity, R, X> fmt::Debug for ReadCall<E, R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
