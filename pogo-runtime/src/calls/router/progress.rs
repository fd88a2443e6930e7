//! Records how far a call has got, so that a timeout can name its cause.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Status},
};

use super::lock;
use crate::{
    calls::{directory::UNCONFIRMED, error::CallError},
    host::trials::QUARANTINE_REASON,
    messages::response::Delay,
};

/// The progress of a call, used to choose its error if it times out.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// True if the child may have read the request.
    may_be_delivered: AtomicBool,
    /// True if the call has had to wake or create the child.
    needs_start: AtomicBool,
    /// The error that prevented delivery in the latest attempt.
    last_error: Mutex<Option<CallError>>,
    /// The child's latest failure during the call, unless it has been running since.
    failure: Mutex<Option<CallError>>,
    /// Why the child has not started, or why it is not listed.
    wait_reason: Mutex<Option<String>>,
}

impl Progress {
    pub(super) fn set_may_be_delivered(&self, may_be_delivered: bool) {
        self.may_be_delivered.store(may_be_delivered, Ordering::Relaxed);
    }

    pub(super) fn set_last_error(&self, error: Option<CallError>) {
        *lock(&self.last_error) = error;
    }

    pub(super) fn set_wait_reason(&self, reason: String) {
        *lock(&self.wait_reason) = Some(reason);
    }

    /// Remembers why the sharded entity `id` has not started.
    pub(super) fn note_delay(&self, id: &ChildId, delay: Delay) {
        let (reason, is_quarantined) = match delay {
            Delay::Waiting(reason) => return self.set_wait_reason(reason),
            Delay::Failing(reason) => (reason, false),
            Delay::Quarantined => (QUARANTINE_REASON.to_owned(), true),
        };
        *lock(&self.failure) = Some(CallError::Failing { id: id.clone(), reason, is_quarantined });
    }

    pub(super) fn note_wake(&self) {
        self.needs_start.store(true, Ordering::Relaxed);
    }

    /// Names a degraded backend as the reason for a missing start, unless the call has another reason to wait.
    pub(super) fn note_degradation(&self, reason: Option<&str>) {
        if let Some(reason) = reason.filter(|_| self.needs_start.load(Ordering::Relaxed)) {
            lock(&self.wait_reason)
                .get_or_insert_with(|| format!("it cannot be started: {reason}"));
        }
    }

    /// Records that the child's absence is being checked, unless the call already has a reason to wait.
    pub(super) fn note_unlisted(&self) {
        lock(&self.wait_reason).get_or_insert_with(|| UNCONFIRMED.to_owned());
    }

    /// Remembers why the child is not running. A child that keeps failing is also seen as starting or idle.
    pub(crate) fn note_status(&self, child: Option<&ChildInfo>) {
        let Some(child @ ChildInfo { id, status, .. }) = child else { return };
        *lock(&self.wait_reason) = child.wait_reason();
        if let Status::Backoff { last } | Status::Quarantined { last } = status {
            let is_quarantined = matches!(status, Status::Quarantined { .. });
            let error = CallError::Failing { id: id.clone(), reason: last.clone(), is_quarantined };
            *lock(&self.failure) = Some(error);
        } else if *status == Status::Running {
            *lock(&self.failure) = None;
        }
    }

    /// Returns the error for a call that has timed out.
    pub(crate) fn timed_out(self, id: &ChildId, within: Duration) -> CallError {
        let may_have_run = self.may_be_delivered.into_inner();
        let last_error = self.last_error.into_inner().unwrap_or_else(PoisonError::into_inner);
        let timeout = || CallError::Timeout { id: id.clone(), within, may_have_run };
        let failure = self.failure.into_inner().unwrap_or_else(PoisonError::into_inner);
        let reason = self.wait_reason.into_inner().unwrap_or_else(PoisonError::into_inner);
        let waiting = reason.map(|reason| CallError::Waiting { id: id.clone(), within, reason });

        last_error.or(failure).or(waiting).filter(|_| !may_have_run).unwrap_or_else(timeout)
    }
}
