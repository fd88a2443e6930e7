//! Interprets the result of one delivery attempt: a reply, a reason to retry, or an error.

use bytes::Bytes;
use pogo_core::id::{ChildId, FencingToken};

use crate::{
    calls::{directory::Target, error::CallError, request::CallRequest},
    child::reason::shorten,
    error::Stopped,
    messages::response::{Delay, Outcome, Replied, Unread},
};

/// The reason why one delivery attempt returned no reply.
pub(super) enum AttemptError {
    /// The child has not read the request, so it is safe to retry.
    Retry,
    /// The child must be woken first.
    Idle,
    /// Like `Retry`, with the reason that a timeout reports.
    Delayed(Delay),
    Fatal(CallError),
}

impl AttemptError {
    pub(super) const fn needs_wake(&self, target: Target<'_>) -> bool {
        matches!(
            (self, target.spec),
            (Self::Idle, _) | (Self::Fatal(CallError::NotFound { .. }), Some(_))
        )
    }

    /// Returns the error for a request that the child has dropped. `reason` is empty unless its run has panicked.
    pub(super) fn unanswered(id: &ChildId, reason: String) -> Self {
        if reason.is_empty() {
            return Self::lost(id);
        }
        Self::Fatal(CallError::Panicked { id: id.clone(), reason })
    }

    pub(super) fn lost(id: &ChildId) -> Self {
        Self::Fatal(CallError::Lost { id: id.clone() })
    }
}

impl From<Stopped> for AttemptError {
    fn from(stopped: Stopped) -> Self {
        Self::Fatal(stopped.into())
    }
}

/// Converts a response with a JSON body into a typed reply or an error.
pub(super) fn decode_response<E: CallRequest>(
    id: &ChildId,
    call: &E,
    (outcome, body): (Outcome, Bytes),
) -> Result<Replied<E::Reply>, AttemptError> {
    let reply = |reason: String| AttemptError::Fatal(CallError::Reply { id: id.clone(), reason });
    let token = match outcome {
        Outcome::Replied { token } => token.map(FencingToken::new),
        Outcome::Taken => None,
        Outcome::Unread(why) => return Err(rejection(id, call.kind(), why)),
        Outcome::Lost => {
            let panic = shorten(String::from_utf8_lossy(&body).into());
            return Err(AttemptError::unanswered(id, panic));
        }
        Outcome::Unsaid(why) => return Err(reply(why)),
    };

    let read = E::read(&body).map_err(|error| reply(error.to_string()))?;
    Ok(Replied { reply: read, token })
}

pub(super) fn rejection(id: &ChildId, kind: Option<&'static str>, why: Unread) -> AttemptError {
    let id = id.clone();
    AttemptError::Fatal(match why {
        Unread::NotHere | Unread::Expired => return AttemptError::Retry,
        Unread::Delayed(delay) => return AttemptError::Delayed(delay),
        Unread::OtherKind => CallError::OtherKind { id, kind: kind.unwrap_or_default() },
        Unread::Busy => CallError::Busy { id },
        Unread::Paused => CallError::Paused { id },
        Unread::Illegible(reason) => CallError::Illegible { id, reason },
    })
}
