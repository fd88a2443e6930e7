//! Classifies relay failures and decides which of them deserve a warning.

use std::{
    error::Error,
    io, iter,
    mem::{Discriminant, discriminant},
    time::Duration,
};

use libp2p::{
    core::upgrade::NegotiationError, relay::outbound::hop::ReserveError, swarm::DialError,
};
use tokio::time::Instant;

use super::dials::{root, why};

/// How long a relay may be unavailable without a warning at first, because members start together.
const STARTUP_GRACE: Duration = Duration::from_secs(5);
/// How long a working relay may become unavailable without a warning, so that it can restart.
const RESTART_GRACE: Duration = Duration::from_secs(30);

/// The reason why a configured relay cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum RelayError {
    #[error("its name does not resolve: {0}")]
    Unresolved(String),
    #[error("it is unreachable: {0}")]
    Unreachable(String),
    #[error("authentication failed: {0}")]
    Rejected(String),
    #[error("that member is not a relay; add `relay=serve` to its URL")]
    NotServing,
    #[error("it refused a reservation: {0}")]
    Refused(String),
    #[error("the address leads to this member; use `relay=serve` to make this member a relay")]
    OwnAddress,
    #[error("another `relay` address leads to the same member; remove one of them")]
    Duplicate,
}

impl RelayError {
    pub(super) fn of_dial(error: &DialError) -> Self {
        // The swarm filters out its own addresses, so a self-dial can fail with `NoAddresses`.
        if matches!(error, DialError::LocalPeerId { .. } | DialError::NoAddresses) {
            Self::OwnAddress
        } else if matches!(error, DialError::WrongPeerId { .. }) {
            Self::Rejected(why(error))
        } else {
            Self::Unreachable(why(error))
        }
    }

    /// Classifies the end of a reservation. There is no `error` if its connection closed.
    pub(super) fn of_reservation(error: Option<io::Error>) -> Self {
        let Some(error) = error else {
            return Self::Unreachable("the connection closed".to_owned());
        };
        let mut causes = iter::successors(error.source(), |&cause| cause.source());

        // Protocols are negotiated lazily, so an unsupported one fails on the first read.
        let mut wrapped =
            causes.clone().filter_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref());
        if wrapped.any(|inner| matches!(inner.downcast_ref(), Some(NegotiationError::Failed))) {
            return Self::NotServing;
        }

        match causes.find_map(<dyn Error>::downcast_ref::<ReserveError>) {
            Some(ReserveError::Unsupported) => Self::NotServing,
            Some(ReserveError::Io(_) | ReserveError::Protocol(_)) | None => {
                Self::Unreachable(root(&error))
            }
            Some(_) => Self::Refused(root(&error)),
        }
    }
}

/// The warnings for one relay since it last worked.
#[derive(Debug)]
pub(super) struct Warnings {
    /// The end of the grace period for transient errors, or `None` while the relay works.
    quiet_until: Option<Instant>,
    pub(super) logged: Vec<Discriminant<RelayError>>,
}

impl Warnings {
    pub(super) fn new(now: Instant) -> Self {
        Self { quiet_until: Some(now + STARTUP_GRACE), logged: Vec::new() }
    }

    /// Records that the relay works.
    pub(super) fn reset(&mut self) {
        self.quiet_until = None;
        self.logged.clear();
    }

    /// Records a failure and returns whether to warn about it.
    pub(super) fn record(&mut self, error: &RelayError, now: Instant) -> bool {
        let quiet_until = *self.quiet_until.get_or_insert(now + RESTART_GRACE);

        let is_transient = matches!(error, RelayError::Unresolved(_) | RelayError::Unreachable(_));
        let is_due = if is_transient {
            now >= quiet_until && self.logged.is_empty()
        } else {
            !self.logged.contains(&discriminant(error))
        };

        if is_due {
            self.logged.push(discriminant(error));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lasting_error_is_logged_once_and_a_restart_is_not() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let down = RelayError::Unreachable(String::new());
        let mut warnings = Warnings::new(began);
        assert_eq!([0, 7, 15].map(|it| warnings.record(&down, at(it))), [false, true, false]);
        assert_eq!(
            [20, 50].map(|it| warnings.record(&RelayError::NotServing, at(it))),
            [true, false]
        );
        warnings.reset();
        assert_eq!([100, 120, 131].map(|it| warnings.record(&down, at(it))), [false, false, true]);
    }
}
