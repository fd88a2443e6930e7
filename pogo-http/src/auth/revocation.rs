//! Ends requests and response streams when the token that authorized them is revoked.

use std::{
    future::pending,
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, Bytes},
    extract::Request,
    middleware::Next,
    response::Response,
};
use futures_util::{FutureExt, future::BoxFuture};
use hyper::body::{Frame, SizeHint};
use tokio::sync::watch;

use super::{
    Access,
    policy::{Client, Policy},
};

/// Handles `request` for as long as its token grants `access`.
///
/// Returns `None` if the token is revoked before the response begins. After that, the body fails,
/// which closes the connection. A client therefore cannot mistake a partial body for a whole one.
pub(super) async fn run_until_revoked(
    mut policy: watch::Receiver<Policy>,
    client: Client,
    access: Access,
    request: Request,
    next: Next,
) -> Option<Response> {
    let mut revoked = async move {
        let is_revoked = |policy: &Policy| policy.access_of(&client) < Some(access);
        let is_final = policy.wait_for(is_revoked).await.is_err();
        if is_final {
            pending::<()>().await;
        }
    }
    .boxed();
    let response = tokio::select! {
        biased;
        () = &mut revoked => return None,
        response = next.run(request) => response,
    };
    Some(response.map(|body| Body::new(RevocableBody { body, revoked })))
}

struct RevocableBody {
    body: Body,
    revoked: BoxFuture<'static, ()>,
}

impl hyper::body::Body for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.poll_unpin(cx).is_ready() {
            *self = Self { body: Body::empty(), revoked: pending().boxed() };
            return Poll::Ready(Some(Err(axum::Error::new("the token was revoked"))));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
