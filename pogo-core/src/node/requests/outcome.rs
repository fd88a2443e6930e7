//! Distinguishes "not applied" from "outcome unknown" (R3).
//!
//! Once a write may have reached the backend, its change can only succeed or fail with
//! [`RequestError::Unknown`]. This is tracked per change, because a batch is written in parts.

use std::time::Duration;

use super::in_flight::OpenChange;
use crate::{
    id::RequestId,
    membership::MembershipError,
    node::{Node, Reply, RequestError, send_queue::Purpose},
};

const BACKEND: &str = "the backend";

impl Node {
    /// Records a write attempt that was not acknowledged. `error` is `None` if the backend named no cause.
    pub(in crate::node) fn note_change_failure(
        &mut self,
        purpose: &Purpose,
        error: Option<&MembershipError>,
    ) {
        let is_ambiguous = !matches!(error, Some(MembershipError::Unavailable { .. }));
        if let Purpose::Change(id) = purpose {
            if let Some(open) = self.current(id) {
                open.may_have_applied |= is_ambiguous;
            }
            if let Some(error) = error {
                self.note_request_failure(id.request, error);
            }
        } else if let Purpose::MemberChange(request) = purpose
            && let Some(change) = self.requests.members.get_mut(request)
        {
            change.may_have_applied |= is_ambiguous;
            change.failure = error.cloned().or_else(|| change.failure.take());
        }
    }

    /// Records the backend error to report if the request times out.
    pub(in crate::node) fn note_request_failure(
        &mut self,
        request: RequestId,
        error: &MembershipError,
    ) {
        if let Some(open) = self.requests.open.get_mut(&request) {
            open.failure = Some(error.clone());
        }
    }

    /// Returns whether an earlier attempt of a client's change may have been applied.
    pub(in crate::node) fn may_have_run(&self, purpose: &Purpose) -> bool {
        if let Purpose::Change(id) = purpose {
            return self
                .first_change(&id.child)
                .is_some_and(|it| it.id == *id && it.may_have_applied);
        }
        let Purpose::MemberChange(request) = purpose else { return false };
        self.requests.members.get(request).is_some_and(|it| it.may_have_applied)
    }

    /// Drops the unsent writes of a request, and marks those in flight as possibly applied.
    pub(super) fn abandon_writes(&mut self, request: RequestId) {
        for purpose in self.send_queue.forget_request(request) {
            self.note_change_failure(&purpose, None);
        }
    }

    /// Returns `reply`, or an unknown outcome if it refuses a change that may have been applied.
    pub(super) fn unknown_if_written(&self, open: &OpenChange, reply: Reply) -> Reply {
        let Some(refusal) = open.may_have_applied.then(|| refusal_in(&reply)).flatten() else {
            return reply;
        };
        let since = self.requests.open.get(&open.id.request).map_or(self.now.mono, |it| it.since);
        open.change.failed(unconfirmed(self.now.mono.since(since), &refusal))
    }
}

fn refusal_in(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Started(results) => results.first()?.as_ref().err().map(ToString::to_string),
        Reply::Terminated(Err(error)) | Reply::Exists(Err(error)) => Some(error.to_string()),
        Reply::Exists(Ok(false)) => Some("the child no longer exists".to_owned()),
        Reply::Terminated(Ok(_))
        | Reply::Exists(Ok(true))
        | Reply::TerminatedMany(_)
        | Reply::Member(_)
        | Reply::Drained(_)
        | Reply::DrainReport(_) => None,
    }
}

/// Returns the error for a change that may have been applied.
pub(super) const fn unknown(waited: Duration, reason: String) -> RequestError {
    RequestError::Unknown {
        waited,
        source: MembershipError::Ambiguous { backend: BACKEND, reason },
    }
}

/// Returns the error for an unacknowledged write that cannot be retried because of `obstacle`.
pub(super) fn unconfirmed(waited: Duration, obstacle: &str) -> RequestError {
    unknown(waited, format!("the write was sent but cannot be confirmed ({obstacle})"))
}

/// Returns the error for a change that timed out. `failure` is the last backend error of its request.
pub(super) fn timed_out(
    may_have_applied: bool,
    failure: Option<MembershipError>,
    waited: Duration,
) -> RequestError {
    match failure {
        Some(source) if may_have_applied => RequestError::Unknown { waited, source },
        None if may_have_applied => unknown(waited, "the write was not acknowledged".to_owned()),
        Some(source) => RequestError::Unavailable { waited, source },
        None => {
            let reason =
                "this member is disconnected, or is waiting for earlier requests".to_owned();
            let source = MembershipError::Unavailable { backend: BACKEND, reason };
            RequestError::Unavailable { waited, source }
        }
    }
}
