//! Sends the response to a JSON request, whose caller may be on any member.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::messages::response::Outcome;

/// Sends exactly one response to a JSON request. If dropped unused, it responds with
/// [`Outcome::Lost`].
pub(crate) struct Responder(Option<Destination>);

enum Destination {
    /// A remote caller's connection and request number.
    Remote(Arc<dyn RemoteCaller>, u64),
    /// A local caller that sent raw JSON.
    Local(oneshot::Sender<(Outcome, Bytes)>),
}

/// The connection over which another member has sent requests, each with its own number.
pub(crate) trait RemoteCaller: Send + Sync {
    /// Sends the response to a request, unless it was already answered or cancelled.
    fn answer(&self, number: u64, outcome: Outcome, body: &[u8]);

    /// Responds to a request that its run has dropped, with the run's panic if that is the cause.
    fn answer_lost(self: Arc<Self>, number: u64);

    /// Returns true if the caller is still waiting for this request's response.
    fn is_open(&self, number: u64) -> bool;
}

impl Responder {
    /// Returns a responder that discards the response, for casts.
    pub(crate) const fn discard() -> Self {
        Self(None)
    }

    pub(crate) const fn remote(caller: Arc<dyn RemoteCaller>, number: u64) -> Self {
        Self(Some(Destination::Remote(caller, number)))
    }

    pub(crate) const fn local(caller: oneshot::Sender<(Outcome, Bytes)>) -> Self {
        Self(Some(Destination::Local(caller)))
    }

    pub(super) const fn is_cast(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn is_wanted(&self) -> bool {
        match &self.0 {
            None => false,
            Some(Destination::Remote(caller, number)) => caller.is_open(*number),
            Some(Destination::Local(caller)) => !caller.is_closed(),
        }
    }

    pub(super) fn answer(mut self, outcome: Outcome, body: &[u8]) {
        match self.0.take() {
            None => {}
            Some(Destination::Remote(caller, number)) => caller.answer(number, outcome, body),
            Some(Destination::Local(caller)) => {
                drop(caller.send((outcome, Bytes::copy_from_slice(body))));
            }
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // A local caller looks for the cause itself, once its channel has closed.
        if let Some(Destination::Remote(caller, number)) = self.0.take() {
            caller.answer_lost(number);
        }
    }
}
